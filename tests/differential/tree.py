"""Typed SQL trees that render for Coffer and for MariaDB."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace


class Kind(enum.Enum):
    """A family of types. The value is its letter in the patterns of grammar.py."""

    BOOLEAN = "b"
    INTEGER = "i"
    DECIMAL = "n"
    DOUBLE = "f"
    TEXT = "s"
    DATE = "d"
    DATETIME = "t"
    BINARY = "x"


@dataclass(frozen=True, eq=False)
class Node:
    """A format string and its arguments. A node that occurs twice in a tree is shrunk in both places at once."""

    pattern: str
    children: tuple[Node, ...] = ()
    kind: Kind | None = None
    # The pattern for MariaDB, if it differs.
    mariadb: str | None = None
    # False if MariaDB lacks the construct or gives it another meaning.
    portable: bool = True
    # Replacements for the shrinker to try. They must keep the result deterministic.
    simpler: tuple[Node, ...] = ()

    def __str__(self) -> str:
        return self.pattern.format(*self.children)

    def for_mariadb(self) -> str:
        return (self.mariadb or self.pattern).format(*(child.for_mariadb() for child in self.children))

    def walk(self) -> Iterator[Node]:
        yield self
        for child in self.children:
            yield from child.walk()

    def substitute(self, done: dict[Node, Node]) -> Node:
        """Apply the replacements in `done`, and record each rebuilt node there so that shared nodes stay shared."""
        if self not in done:
            children = tuple(child.substitute(done) for child in self.children)
            if children == self.children:
                return self
            done[self] = replace(self, children=children, simpler=tuple(done.get(node, node) for node in self.simpler))
        return done[self]


EMPTY = Node("")


def joined(nodes: Iterable[Node], separator: str = ", ") -> Node:
    children = tuple(nodes)
    return Node(separator.join(["{}"] * len(children)), children)


def optional(pattern: str, *children: Node, mariadb: str | None = None) -> Node:
    return Node(pattern, children, mariadb=mariadb, simpler=(EMPTY,))


def select_list(items: Iterable[Node]) -> Node:
    return joined(Node(f"{{}} AS c{at}", (item,)) for at, item in enumerate(items))


def kind_of(node: Node) -> Kind:
    assert node.kind, f"{node} is not an expression"
    return node.kind
