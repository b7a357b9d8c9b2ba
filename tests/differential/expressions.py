"""Random expressions of a given kind."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from random import Random

import grammar
from datatypes import TYPICAL, literal, null
from grammar import COMPARISONS, OPAQUE, Form
from tree import Kind, Node, joined, kind_of

NUMBERS = (Kind.INTEGER, Kind.DECIMAL, Kind.DOUBLE)
# A kind that may stand in for another, which forces an implicit conversion.
NARROWER = {Kind.DECIMAL: Kind.INTEGER, Kind.DATETIME: Kind.DATE}


@dataclass(frozen=True)
class Scope:
    """What an expression may refer to."""

    columns: Sequence[Node]
    outer: Sequence[Node] = ()
    # Aggregates and window functions, which subqueries do not see.
    computed: Sequence[Node] = ()
    # Levels of subqueries that may still be nested.
    nesting: int = 0
    # Whether Coffer lets subqueries in this position use `columns`.
    correlates: bool = True
    # Earlier expressions. Repeating them provokes rewrites.
    seen: list[Node] = field(default_factory=list, init=False)


class Expressions(ABC):
    """Generates the expressions of one statement."""

    def __init__(self, random: Random, writes: bool) -> None:
        self.random = random
        self.portable = self.chance(0.8)
        self.subqueries_left = random.choice([0, 0, 1, 1, 1, 2, 3])
        # An invalid CAST fails a statement that writes.
        self.cast = "TRY_CAST(" if self.chance(0.6 if writes else 0.1) else "CAST("

    @abstractmethod
    def subquery(self, kind: Kind, scope: Scope) -> Node: ...

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def kind(self, scope: Scope) -> Kind:
        return kind_of(self.random.choice([*scope.columns, *scope.computed]))

    def constant(self, kind: Kind) -> Node:
        if self.chance(0.08):
            return null(kind)
        return literal(kind, TYPICAL[kind].value(self.random))

    def column(self, kind: Kind, scope: Scope) -> Node:
        """A column of this kind, or a constant if there is none."""
        pool = scope.outer if scope.outer and self.chance(0.15) else [*scope.columns, *scope.computed]
        matching = [column for column in pool if column.kind == kind]
        return self.random.choice(matching) if matching else self.constant(kind)

    def expression(self, kind: Kind, scope: Scope, depth: int) -> Node:
        if scope.nesting and self.subqueries_left and self.chance(0.35 if kind == Kind.BOOLEAN else 0.12):
            self.subqueries_left -= 1
            return self.subquery(kind, scope)
        if self.chance(0.1) and (earlier := [node for node in scope.seen if node.kind == kind]):
            return self.random.choice(earlier)
        if kind in NARROWER and self.chance(0.12):
            return self.expression(NARROWER[kind], scope, depth)
        if kind == Kind.BOOLEAN and depth >= 0 and self.chance(0.9):
            node = self._predicate(scope, depth)
        elif depth <= 0 or self.chance(0.25):
            node = self.constant(kind) if self.chance(0.12) else self.column(kind, scope)
        elif kind in NUMBERS and self.chance(0.15):
            node = self.apply(grammar.IDENTITIES, kind, scope, depth - 1)
        else:
            node = self.apply(grammar.CONDITIONALS if self.chance(0.25) else grammar.FUNCTIONS[kind], kind, scope, depth - 1)
        scope.seen.append(node)
        return node

    def condition(self, scope: Scope, depth: int) -> Node:
        return self.expression(Kind.BOOLEAN, scope, depth)

    def mixed_list(self, left: Node) -> Node:
        """Texts and numbers in one list. If all were compared as numbers, `code IN ('a', 1)` would match 'b' too."""
        kinds = [Kind.TEXT, self.random.choice([Kind.INTEGER, Kind.INTEGER, Kind.DECIMAL])]
        kinds += self.random.choices(kinds, k=self.random.choice([0, 0, 1, 3]))
        self.random.shuffle(kinds)
        return self._in_list(left, [self.constant(kind) for kind in kinds])

    def sort_key(self, scope: Scope) -> Node:
        """An expression for GROUP BY or ORDER BY, where a literal would be a position."""
        node = self.expression(self.kind(scope), scope, 1)
        return node if any(part in scope.columns for part in node.walk()) else self.random.choice(scope.columns)

    def apply(self, forms: Sequence[Form], kind: Kind, scope: Scope, depth: int) -> Node:
        form = self.random.choice([form for form in forms if form.portable or not self.portable])
        variables = {"=": kind, "?": self.kind(scope)}
        kinds = [variables.get(letter) or Kind(letter) for letter in form.arguments]
        arguments = tuple(
            self.constant(each) if at and each != Kind.BOOLEAN and self.chance(0.4) else self.expression(each, scope, depth)
            for at, each in enumerate(kinds)
        )
        simpler = tuple(argument for argument in arguments if argument.kind == kind)
        return Node(form.pattern.replace("CAST(", self.cast), arguments, kind, form.mariadb or form.pattern, form.portable, simpler)

    def aggregate(self, kind: Kind, scope: Scope, distinct: bool = True) -> Node:
        forms = [*grammar.MIN_MAX, *grammar.AGGREGATES.get(kind, []), *(grammar.DISTINCT_AGGREGATES.get(kind, []) if distinct else [])]
        # An aggregate of outer columns alone would belong to the outer query.
        return replace(self.apply(forms, kind, replace(scope, outer=()), self.random.randint(0, 1)), simpler=())

    def window(self, kind: Kind, scope: Scope, identity: Sequence[Node]) -> Node:
        """Functions that tell peers apart are used only if `identity` makes the order total."""
        pick, local = self.random.choice, Scope(scope.columns)
        partition = [pick(scope.columns)] if self.chance(0.6) else []
        key = pick(scope.columns)
        order = f"ORDER BY {key}{pick(['', ' DESC'])}"
        frames = ["", order, f"{order} RANGE BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING"]
        ranks = ["rank()", "dense_rank()"]
        if identity:
            order += "".join(f", {column}" for column in identity)
            frames += [f"{order} ROWS BETWEEN {pick(['1', 'UNBOUNDED'])} PRECEDING AND {end}" for end in ("CURRENT ROW", "1 FOLLOWING")]
            ranks += ["row_number()", "row_number()", "ntile(3)"]
        if kind == Kind.INTEGER and self.chance(0.4):
            call = Node(pick(ranks))
        elif identity and self.chance(0.4):
            call = Node(pick(["lag({})", "lead({}, 2)", "first_value({})", "last_value({})"]), (self.column(kind, local),))
        else:
            call, order = replace(self.aggregate(kind, local, distinct=False), kind=None), pick(frames)
        over = "".join(f"PARTITION BY {column} " for column in partition) + order
        return Node(f"{{}} OVER ({over.strip()})", (call,), kind, portable=all(column.portable for column in (key, *partition)))

    def _predicate(self, scope: Scope, depth: int) -> Node:
        if depth > 0 and self.chance(0.55):
            return self.apply(grammar.CONDITIONALS if self.chance(0.15) else grammar.CONNECTIVES, Kind.BOOLEAN, scope, depth - 1)
        if self.chance(0.15):
            return self.apply(grammar.FUNCTIONS[Kind.BOOLEAN], Kind.BOOLEAN, scope, depth - 1)
        if self.chance(0.06):
            return self.mixed_list(self.expression(self.random.choice([Kind.TEXT, Kind.TEXT, Kind.INTEGER]), scope, depth - 1))
        make = self.random.choices([self._comparison, self._tests_of_one_value, self._tuples, self._match], [10, 4, 2, 1])[0]
        return make(scope, depth)

    def _operand(self, kind: Kind, scope: Scope, depth: int) -> Node:
        """The right side of a comparison, which may be a literal of another type."""
        if self.chance(0.4):
            return self.expression(kind, scope, depth - 1)
        if self.chance(0.06):
            return null(kind, typed=False)
        if kind in NUMBERS and self.chance(0.25):
            return self.constant(self.random.choice([Kind.INTEGER, Kind.INTEGER, Kind.DECIMAL]))
        if kind in (Kind.DATE, Kind.DATETIME) and self.chance(0.4):
            text = TYPICAL[self.random.choice([Kind.DATE, Kind.DATETIME])].value(self.random)
            return Node(text, mariadb=f"CAST({text} AS DATETIME(6))")
        return self.constant(kind)

    def _comparison(self, scope: Scope, depth: int) -> Node:
        kind = self.kind(scope)
        sides = (self.expression(kind, scope, depth - (kind == Kind.BOOLEAN)), self._operand(kind, scope, depth))
        return Node(f"({{}} {self.random.choice([*COMPARISONS, '<=>'])} {{}})", sides[::-1] if self.chance(0.2) else sides, Kind.BOOLEAN)

    def _tests_of_one_value(self, scope: Scope, depth: int) -> Node:
        """IN lists and comparisons with one left side, which an optimizer may merge."""
        kind, constant = self.kind(scope), self.chance(0.25)
        left = self.constant(kind) if constant else self.expression(kind, scope, depth - 1)

        def test() -> Node:
            count = self.random.choice([1, 2, 2, 3, 5])
            items = [self.column(kind, scope) if constant else self._operand(kind, scope, 0) for _ in range(count)]
            if self.chance(0.25):
                return Node(f"({{}} {self.random.choice(COMPARISONS)} {{}})", (left, items[0]), Kind.BOOLEAN)
            return self._in_list(left, items)

        if self.chance(0.4):
            return test()
        both = (test(), test())
        return Node(f"({{}} {self.random.choice(['AND', 'OR'])} {{}})", both, Kind.BOOLEAN, simpler=both)

    def _in_list(self, left: Node, items: Sequence[Node]) -> Node:
        """MariaDB gets the definition of IN, so that it converts each item separately."""
        places = [f"{{{at + 1}}}" for at in range(len(items))]
        definition = " OR ".join(f"{{0}} = {place}" for place in places)
        operator, mariadb = self.random.choice([("IN", f"({definition})"), ("NOT IN", f"(1 - ({definition}))")])
        # A list that starts with a subquery is read as IN (subquery).
        if items[0].kind and str(items[0]).lstrip("(").startswith("SELECT"):
            places[0] = "coalesce({1})"
        return Node(f"({{0}} {operator} ({', '.join(places)}))", (left, *items), Kind.BOOLEAN, mariadb)

    def _tuples(self, scope: Scope, depth: int) -> Node:
        kinds = [self.kind(scope) for _ in range(self.random.choice([2, 2, 3]))]
        left = Node("({})", (joined(self.expression(kind, scope, depth - 1) for kind in kinds),))

        def row() -> Node:
            return Node("({})", (joined(self._operand(kind, scope, 0) for kind in kinds),))

        if self.chance(0.4):
            test = self._in_list(left, [row() for _ in range(self.random.randint(1, 3))])
        else:
            test = Node(f"({{}} {self.random.choice([*COMPARISONS, '<=>'])} {{}})", (left, row()), Kind.BOOLEAN)
        # MariaDB may assume that a comparison of tuples is never NULL, and miscompares those with an aggregate.
        portable = not any(node in scope.computed for node in test.walk())
        return replace(test, mariadb=OPAQUE.format(test.mariadb or test.pattern), portable=portable)

    def _match(self, scope: Scope, depth: int) -> Node:
        operator, patterns = self.random.choice([("LIKE", grammar.LIKE_PATTERNS), ("REGEXP", grammar.REGEXP_PATTERNS)])
        pattern = f"({{}} {self.random.choice(['', 'NOT '])}{operator} '{self.random.choice(patterns)}')"
        return Node(pattern, (self.expression(Kind.TEXT, scope, depth),), Kind.BOOLEAN)
