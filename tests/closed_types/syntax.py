"""Splits Rust and protobuf source into tokens, nested by their brackets."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

TOKEN = re.compile(
    r"""(?P<comment>//[^\n]*|/\*.*?\*/)
    | [bc]?r(?P<fence>\#*)".*?"(?P=fence)
    | "(?:[^"\\]|\\.)*"
    | '(?:[^'\\]|\\.[^']*)'
    | '?\w+ | :: | -> | \S""",
    re.VERBOSE | re.DOTALL,
)
BRACKETS = {"(": ")", "[": "]", "{": "}"}


@dataclass
class Group:
    opening: str
    tokens: list["Token"] = field(default_factory=list)


Token = str | Group


def parse(source: str) -> list[Token]:
    stack = [Group("")]
    for match in TOKEN.finditer(source):
        token = match[0]
        if token in BRACKETS:
            group = Group(token)
            stack[-1].tokens.append(group)
            stack.append(group)
        elif token in BRACKETS.values():
            if BRACKETS.get(stack.pop().opening) != token:
                raise ValueError(f"unbalanced {token}")
        elif not match["comment"]:
            stack[-1].tokens.append(token)
    if len(stack) > 1:
        raise ValueError(f"unbalanced {stack[-1].opening}")
    return stack[0].tokens


def inside(token: Token, opening: str) -> list[Token] | None:
    """The contents of a group with this bracket."""
    return token.tokens if isinstance(token, Group) and token.opening == opening else None


def items(tokens: list[Token]) -> Iterator[list[Token]]:
    """Declarations, which end with a semicolon (left out) or with braces."""
    item: list[Token] = []
    for token in tokens:
        if token != ";":
            item.append(token)
        if item and (token == ";" or inside(token, "{") is not None):
            yield item
            item = []


def split_at_commas(tokens: list[Token]) -> list[list[Token]]:
    parts: list[list[Token]] = [[]]
    depth = 0
    for token in tokens:
        # After `=` comes a discriminant, in which `<` is an operator.
        if "=" not in parts[-1] or depth:
            depth += (token == "<") - (token == ">")
        if token == "," and not depth:
            parts.append([])
        else:
            parts[-1].append(token)
    return [part for part in parts if part]


def text(tokens: list[Token]) -> str:
    """Tokens with uniform spacing, and without trailing commas."""
    words = [t if isinstance(t, str) else t.opening + text(t.tokens) + BRACKETS[t.opening] for t in tokens]
    return re.sub(r"(?<=[<&:]) | (?=[<>,;:(])", "", " ".join(words)).replace(",>", ">").removesuffix(",")
