"""Random queries and subqueries whose results are deterministic."""

import itertools
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random

from expressions import Expressions, Scope
from grammar import COMPARISONS, OPAQUE
from tables import Table
from tree import EMPTY, Kind, Node, joined, kind_of, optional, select_list

KINDS = [*Kind, *[Kind.INTEGER] * 9, *[Kind.DECIMAL] * 3, Kind.TEXT, Kind.TEXT, Kind.BOOLEAN, Kind.BOOLEAN]


@dataclass(frozen=True)
class Source:
    """What follows FROM."""

    node: Node
    columns: Sequence[Node]
    # Columns that tell all rows apart, if any do.
    identity: Sequence[Node] = ()


@dataclass(frozen=True)
class Request:
    """The columns that a query must return, and its surroundings."""

    kinds: Sequence[Kind]
    outer: Sequence[Node] = ()
    nesting: int = 2
    # Whether Coffer needs the outer columns to be in equalities in WHERE.
    equalities: bool = False


def derived(node: Node, alias: str, kinds: Sequence[Kind]) -> Source:
    return Source(node, [Node(f"{alias}.c{at}", kind=kind) for at, kind in enumerate(kinds)])


def mentions(query: Node, words: str) -> bool:
    return re.search(rf"\b({words})\b", str(query)) is not None


class Queries(Expressions):
    """Generates the queries of one statement."""

    def __init__(self, random: Random, tables: Sequence[Table], writes: bool = False) -> None:
        super().__init__(random, writes)
        self.tables = tables
        self.aliases = (f"r{number}" for number in itertools.count())
        # Joins, derived tables and set operations that may still be added. This bounds the rows and the planning time.
        self.relations_left = random.choice([0, 1, 1, 2, 3])
        # A few statements may have the subqueries that Coffer refuses, which must not give wrong rows either.
        self.unrestricted = self.chance(0.06)
        self.common: dict[str, Sequence[Kind]] = {}

    def kinds(self) -> list[Kind]:
        return self.random.choices(KINDS, k=self.random.randint(1, 3))

    def scan(self, table: Table, alias: str) -> Source:
        columns = [
            Node(column.type.access.format(f"{alias}.{column.name}"), kind=column.type.kind, portable=bool(column.type.mariadb))
            for column in table.columns
            if column.type.mariadb or not self.portable
        ]
        unique = table.model != "DUPLICATE" and not table.columns[0].nullable
        return Source(Node(f"{table.name} {alias}"), columns, columns[: table.keys] if unique else ())

    def source(self, nesting: int) -> Source:
        left = self._relation(nesting)
        while self._add_relation(0.35):
            join = self.random.choice(["JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "CROSS JOIN"])
            lateral = not self.portable and join != "RIGHT JOIN" and self.chance(0.3)
            right = self._lateral(left) if lateral else self._relation(nesting)
            on = EMPTY if join == "CROSS JOIN" else Node(" ON {}", (self._on(left, right, nesting, inner=join == "JOIN"),))
            node = Node(f"{{}} {join} {{}}{{}}", (left.node, right.node, on), simpler=(left.node, right.node))
            identity = [*left.identity, *right.identity] if left.identity and right.identity else []
            left = Source(node, [*left.columns, *right.columns], identity)
        return left

    def with_clause(self) -> Node:
        if not self._add_relation(0.12):
            return EMPTY
        query, self.common["w"] = self._derived_query(1)
        return optional("WITH w AS ({}) ", query)

    def query(self, request: Request) -> Node:
        if self._add_relation(0.12):
            operator = self.random.choice(["UNION", "UNION ALL", "UNION ALL", "INTERSECT", "EXCEPT"])
            if not self.unrestricted and (request.equalities or "UNION" not in operator):
                request = replace(request, outer=())
            sides = (self._select(request), self._select(request))
            return Node(f"{{}} {operator} {{}}", sides, simpler=sides)
        return self._select(request)

    def ordered(self, request: Request, limit: str) -> Node:
        """Sorts by every output column, so that only equal rows tie."""
        request, count = replace(request, equalities=True), len(request.kinds)
        order = ", ".join(f"{at + 1}{self.random.choice(['', ' DESC'])}" for at in self.random.sample(range(count), count))
        if self.chance(0.6):
            return Node(f"{{}} ORDER BY {order}{limit}", (self.query(request),))
        body, scope = self._from_where(self.source(request.nesting), request)
        key = optional(self.random.choice(["{}, ", "{} DESC, "]), self.sort_key(replace(scope, outer=(), correlates=False)))
        return Node(f"SELECT {{}} {{}} ORDER BY {{}}{order}{limit}", (self._items(request, scope), body, key))

    def limit(self, counts: Sequence[int] = (0, 1, 1, 2, 2, 3, 5)) -> str:
        return f" LIMIT {self.random.choice(counts)}{self.random.choice(['', '', ' OFFSET 1', ' OFFSET 2'])}"

    def subquery(self, kind: Kind, scope: Scope) -> Node:
        if not self.unrestricted:
            scope = replace(scope, outer=())
        outer = [*scope.columns, *scope.outer] if (scope.correlates or self.unrestricted) and self.chance(0.7) else []
        request = Request([kind], outer, scope.nesting - 1)
        if kind != Kind.BOOLEAN:
            return Node("({})", (self._single_row(request),), kind, OPAQUE.format("({})"))
        if self.chance(0.3):
            return self._exists(replace(request, kinds=[Kind.INTEGER]))
        return self._quantified(request, scope)

    def _single_row(self, request: Request) -> Node:
        if self.chance(0.3):
            query = self.ordered(request, self.limit([1]))
            # MariaDB can give the wrong value for a scalar set operation with LIMIT.
            return replace(query, portable=not mentions(query, "UNION|INTERSECT|EXCEPT"))
        if self.chance(0.75):
            return self._grouped(request, keys=0)
        source = self.source(request.nesting)
        scope = Scope(source.columns, request.outer, nesting=request.nesting)
        keys = source.identity if source.identity and self.chance(0.5) else [self.random.choice(source.columns)]
        lookup = joined((Node("{} = {}", (key, self.column(kind_of(key), Scope(request.outer)))) for key in keys), " AND ")
        body = Node("FROM {} WHERE {}", (source.node, Node("{}", (lookup,), mariadb=OPAQUE)))
        if keys is source.identity:
            return Node("SELECT {} {}", (self._items(request, scope), body))
        return Node("SELECT {} {} GROUP BY {}", (self.aggregate(request.kinds[0], scope), body, keys[0]))

    def _exists(self, request: Request) -> Node:
        if self.chance(0.8):
            return Node(self.random.choice(["(EXISTS ({}))", "(NOT EXISTS ({}))"]), (self.query(request),), Kind.BOOLEAN)
        query = self.query(replace(request, equalities=True))
        # In EXISTS, MariaDB drops DISTINCT and GROUP BY, even if an OFFSET counts their rows.
        portable = not mentions(query, "SELECT DISTINCT|GROUP|UNION|INTERSECT|EXCEPT")
        return Node(f"(EXISTS ({{}}{self.limit([1, 2])}))", (query,), Kind.BOOLEAN, portable=portable)

    def _quantified(self, request: Request, scope: Scope) -> Node:
        pick = self.random.choice
        operator = pick(["IN", "NOT IN"]) if self.chance(0.65) else f"{pick(COMPARISONS)} {pick(['ANY', 'ALL'])}"
        kinds = [self.kind(scope) for _ in range(2 if self.unrestricted and "IN" in operator and self.chance(0.2) else 1)]
        request = replace(request, kinds=kinds)
        left = Node("({})" if len(kinds) > 1 else "{}", (joined(self.expression(kind, scope, 0) for kind in kinds),))
        query = self.ordered(request, self.limit()) if self.chance(0.12) else self.query(request)
        # MariaDB moves the comparison into the subquery. That fails with LIMIT and windows, and confuses NULL with false
        # for INTERSECT, EXCEPT and computed dates. A derived table prevents it, but cannot be correlated.
        if any(node in request.outer for node in query.walk()):
            dates = Kind.DATE in kinds or Kind.DATETIME in kinds
            portable = not mentions(query, "LIMIT|OVER|INTERSECT|EXCEPT" + ("|min|max|GROUP|UNION" if dates else ""))
        else:
            query, portable = Node("{}", (query,), mariadb=f"SELECT * FROM ({{}}) q WHERE {OPAQUE.format(1)}"), True
        # It also miscompares a left side that has an aggregate or a subquery.
        portable &= not mentions(left, "SELECT") and not any(node in scope.computed for node in left.walk())
        pattern = f"({{}} {operator} ({{}}))"
        return Node(pattern, (left, query), Kind.BOOLEAN, OPAQUE.format(pattern), portable)

    def _add_relation(self, probability: float) -> bool:
        added = self.relations_left > 0 and self.chance(probability)
        self.relations_left -= added
        return added

    def _relation(self, nesting: int) -> Source:
        alias = next(self.aliases)
        if self.common and self.chance(0.6):
            name, kinds = self.random.choice(list(self.common.items()))
            node = Node(f"{name} {alias}")
        elif self._add_relation(0.25):
            query, kinds = self._derived_query(nesting)
            node = Node(f"({{}}) {alias}", (query,))
        else:
            return self.scan(self.random.choices(self.tables, [4, 4, 3, 1])[0], alias)
        return derived(node, alias, kinds)

    def _lateral(self, left: Source) -> Source:
        alias, request = next(self.aliases), Request([Kind.INTEGER, *self.kinds()], left.columns, nesting=0, equalities=True)
        return derived(Node(f"LATERAL ({{}}) {alias}", (self.query(request),), portable=False), alias, request.kinds)

    def _derived_query(self, nesting: int) -> tuple[Node, Sequence[Kind]]:
        if self.chance(0.35):
            return self.random.choice([self._rollup, self._full_join, self._semi_join])(nesting)
        request = Request([Kind.INTEGER, *self.kinds()], nesting=nesting)
        return self.ordered(request, self.limit()) if self.chance(0.25) else self.query(request), request.kinds

    def _rollup(self, nesting: int) -> tuple[Node, Sequence[Kind]]:
        """MariaDB gets a union of the levels, because its ROLLUP has no total for an empty input."""
        body, scope = self._from_where(self.source(nesting), Request([], nesting=nesting))
        items = (*self.random.sample(scope.columns, 2), self.aggregate(Kind.INTEGER, scope))
        start = "SELECT {0} AS c0, {1} AS c1, {2} AS c2 {3} GROUP BY "
        levels = [start + "{0}, {1}", "SELECT {0}, NULL, {2} {3} GROUP BY {0}", "SELECT NULL, NULL, {2} {3}"]
        grouping = self.random.choice(["{0}, {1} WITH ROLLUP", "ROLLUP ({0}, {1})", "CUBE ({0}, {1})"])
        if grouping.startswith("CUBE"):
            levels.append("SELECT NULL, {1}, {2} {3} GROUP BY {1}")
        # Without a kind, the aggregate is not shrunk to a constant, which would change the last level.
        children = (*items[:2], replace(items[2], kind=None), body)
        return Node(start + grouping, children, mariadb=" UNION ALL ".join(levels)), [kind_of(item) for item in items]

    def _full_join(self, nesting: int) -> tuple[Node, Sequence[Kind]]:
        left, right = self._relation(nesting), self._relation(nesting)
        items = [*self.random.sample(left.columns, 2), *self.random.sample(right.columns, 2)]
        unmatched = "SELECT NULL, NULL, {4} FROM {2} WHERE NOT EXISTS (SELECT 1 FROM {1} WHERE {3})"
        children = (select_list(items), left.node, right.node, self._on(left, right, nesting), joined(items[2:]))
        mariadb = "SELECT {0} FROM {1} LEFT JOIN {2} ON {3} UNION ALL " + unmatched
        return Node("SELECT {} FROM {} FULL JOIN {} ON {}", children, mariadb=mariadb), [kind_of(item) for item in items]

    def _semi_join(self, nesting: int) -> tuple[Node, Sequence[Kind]]:
        kept, other = self._relation(nesting), self._relation(nesting)
        items = self.random.sample(kept.columns, 2)
        join, test = self.random.choice([("SEMI", "EXISTS"), ("ANTI", "NOT EXISTS")])
        sides = self.random.choice([f"{{1}} LEFT {join} JOIN {{2}}", f"{{2}} RIGHT {join} JOIN {{1}}"])
        children = (select_list(items), kept.node, other.node, self._on(kept, other, nesting))
        mariadb = f"SELECT {{}} FROM {{}} WHERE {test} (SELECT 1 FROM {{}} WHERE {{}})"
        return Node(f"SELECT {{0}} FROM {sides} ON {{3}}", children, mariadb=mariadb), [kind_of(item) for item in items]

    def _link(self, columns: Sequence[Node], others: Sequence[Node], scope: Scope) -> Node:
        """A condition that relates two sets of columns."""
        pairs = [(one, other) for one in columns for other in others if one.kind == other.kind]
        if not pairs or self.chance(0.1):
            return self.condition(scope, 1)
        operator = "=" if self.chance(0.55) else self.random.choice([*COMPARISONS, "<=>", "<=>"])
        link = Node(f"({{}} {operator} {{}})", self.random.choice(pairs), Kind.BOOLEAN)
        if self.chance(0.55):
            return link
        both = (link, self._link(columns, others, scope) if self.chance(0.3) else self.condition(scope, 0))
        return Node(f"({{}} {self.random.choice(['AND', 'AND', 'OR'])} {{}})", both, Kind.BOOLEAN, simpler=both)

    def _equalities(self, scope: Scope, outer: Sequence[Node]) -> Node:
        kind = self.kind(Scope(outer))
        sides = tuple(self.expression(kind, Scope(columns), int(self.chance(0.2))) for columns in (scope.columns, outer))
        link = Node("({} = {})" if self.chance(0.8) else "({} <=> {})", sides, Kind.BOOLEAN)
        if self.chance(0.55):
            return link
        rest = self._equalities(scope, outer) if self.chance(0.3) else self.condition(scope if self.chance(0.7) else Scope(outer), 0)
        return Node("({} AND {})", (link, rest), Kind.BOOLEAN, simpler=(link, rest))

    def _on(self, left: Source, right: Source, nesting: int, inner: bool = False) -> Node:
        scope = Scope([*left.columns, *right.columns], nesting=nesting)
        if not (inner or self.unrestricted):
            scope = self.random.choice([Scope(scope.columns), replace(scope, columns=left.columns), replace(scope, columns=right.columns)])
        return Node("{}", (self._link(left.columns, right.columns, scope),), mariadb=OPAQUE)

    def _from_where(self, source: Source, request: Request) -> tuple[Node, Scope]:
        restricted = bool(request.outer) and request.equalities and not self.unrestricted
        scope = Scope(source.columns, () if restricted else request.outer, nesting=request.nesting)
        where = EMPTY
        if self.chance(0.9 if request.outer else 0.55):
            condition = self._equalities(scope, request.outer) if restricted else self._link(source.columns, request.outer, scope)
            where = optional(" WHERE {}", condition, mariadb=f" WHERE {OPAQUE}")
        return Node("FROM {}{}", (source.node, where)), scope

    def _items(self, request: Request, scope: Scope, opaque: bool = False) -> Node:
        """`opaque` is for DISTINCT, after which MariaDB ignores an OFFSET if it sees only constants."""
        items = [self.expression(kind, scope, self.random.randint(0, max(1, request.nesting))) for kind in request.kinds]
        return select_list(Node("{}", (item,), mariadb=OPAQUE) if opaque else item for item in items)

    def _select(self, request: Request) -> Node:
        if self.chance(0.35):
            return self._grouped(request, keys=self.random.choice([0, 0, 1, 1, 2]))
        source = self.source(request.nesting)
        windows = self.chance(0.18)
        body, scope = self._from_where(source, replace(request, equalities=request.equalities or windows))
        if windows:
            items = select_list(
                self.window(kind, scope, source.identity) if not at or self.chance(0.3) else self.column(kind, scope)
                for at, kind in enumerate(request.kinds)
            )
            # MariaDB may share one sort among three windows that need different ones.
            return Node("SELECT {} {}", (items, body), portable=str(items).count(" OVER ") < 3)
        distinct = self.chance(0.15)
        items = self._items(request, scope, opaque=distinct)
        return Node("SELECT {}{} {}", (optional("DISTINCT ") if distinct else EMPTY, items, body))

    def _grouped(self, request: Request, keys: int) -> Node:
        body, rows = self._from_where(self.source(request.nesting), replace(request, equalities=True))
        local = replace(rows, outer=())
        groups = list(dict.fromkeys(self.sort_key(local) if self.chance(0.3) else self.random.choice(rows.columns) for _ in range(keys)))
        aggregates = [self.aggregate(kind, rows) for kind in request.kinds]
        outer = rows.outer if request.equalities else request.outer
        scope = Scope([key for key in groups if key in rows.columns], outer, aggregates, request.nesting)

        def item(aggregate: Node) -> Node:
            if self.chance(0.4) and (matching := [key for key in groups if key.kind == aggregate.kind]):
                return self.random.choice(matching)
            node = self.expression(kind_of(aggregate), scope, 1) if self.chance(0.3) else aggregate
            return node if groups or aggregate in node.walk() else aggregate

        items = select_list(map(item, aggregates))
        group_by = Node(" GROUP BY {}", (joined(groups),)) if groups else EMPTY
        having = EMPTY
        if self.chance(0.4 if groups else 0.15):
            scope = replace(scope, computed=[*aggregates, self.aggregate(Kind.INTEGER, rows)])
            condition = self.constant(Kind.BOOLEAN) if self.chance(0.1) else self.condition(scope, 1)
            having = optional(" HAVING {}", condition, mariadb=f" HAVING {OPAQUE}")
        return Node("SELECT {} {}{}{}", (items, body, group_by, having))
