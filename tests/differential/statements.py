"""The tables and statements of a seed. Each statement depends only on the seed and its own number."""

from random import Random

from checks import Change, Check, Partition, Read, Store
from datatypes import literal
from expressions import Scope
from grammar import COMPARISONS, FUNCTIONS
from queries import Queries, Request
from tables import Column, large_table, small_tables
from tree import Kind, Node, joined, kind_of, select_list


class Statements:
    def __init__(self, seed: int) -> None:
        random = Random(f"{seed} tables")
        self.seed, self.tables, self.large = seed, small_tables(random), large_table(random)

    def check(self, number: int) -> Check:
        random = Random(f"{self.seed} {number}")
        makers = [self._read, self._partition, self._scan_filter, self._scan_aggregates, self._change, self._delete_by_key, self._store]
        return random.choices([*makers, self._delete_by_mixed_list], [61, 18, 10, 3, 3.5, 0.5, 3, 1])[0](random)

    def _read(self, random: Random) -> Check:
        queries = Queries(random, self.tables)
        common, request, ordered = queries.with_clause(), Request(queries.kinds()), queries.chance(0.25)
        query = queries.ordered(request, random.choice(["", queries.limit()])) if ordered else queries.query(request)
        return Read(self.tables, [joined([common, query], "")], request.kinds, ordered)

    def _partition(self, random: Random) -> Check:
        queries = Queries(random, self.tables)
        source = queries.source(1)
        items = [source.columns[0], random.choice(source.columns)]
        condition = queries.condition(Scope(source.columns, nesting=2), random.randint(1, 2))
        return Partition(self.tables, [select_list(items), source.node, condition], [kind_of(item) for item in items])

    def _scan_filter(self, random: Random) -> Check:
        """Compares a column, or one function of columns, with a constant: the shape that pruning and backends handle."""
        queries = Queries(random, self.tables)
        source = queries.scan(random.choice(self.tables[:2]), "r0")
        left = random.choice(source.columns)
        kind = kind_of(left)
        if queries.chance(0.6):
            casts = [form for form in FUNCTIONS[kind] if form.pattern.startswith("CAST")]
            left = queries.apply(casts if casts and queries.chance(0.5) else FUNCTIONS[kind], kind, Scope(source.columns), 0)
        condition = Node(f"({{}} {random.choice(COMPARISONS)} {{}})", (left, queries.constant(kind)), Kind.BOOLEAN)
        return Partition(self.tables, [source.columns[0], source.node, condition], [Kind.INTEGER])

    def _scan_aggregates(self, random: Random) -> Check:
        """Aggregates a whole table, which statistics or dynamic filters may cut short."""
        queries = Queries(random, self.tables)
        source = queries.scan(random.choice(self.tables), "r0")
        scope = Scope(source.columns)
        kinds = [queries.kind(scope) for _ in range(random.randint(1, 3))]
        items = select_list(queries.aggregate(kind, scope, distinct=False) for kind in kinds)
        return Read(self.tables, [Node("SELECT {} FROM {}", (items, source.node))], kinds, ordered=False)

    def _change(self, random: Random) -> Check:
        queries = Queries(random, self.tables, writes=True)
        table = self.large if queries.chance(0.08) else random.choice([table for table in self.tables if table.updatable])
        scope = Scope(queries.scan(table, table.name).columns, nesting=1 if table is self.large else 2)
        values = [column for column in table.columns[table.keys :] if column.type.scalar]
        assignments = [assignment(queries, column, scope) for column in random.sample(values, random.choice([0, 0, 1, 2]))]
        condition = queries.condition(scope, random.randint(0, 2))
        return Change([*self.tables, self.large], [Node(table.name), condition, *assignments])

    def _delete_by_key(self, random: Random) -> Check:
        table = random.choice(self.tables)
        keys = random.choices(table.columns[: table.keys], k=random.randint(1, 2))
        condition = " AND ".join(f"{key.name} {random.choice(COMPARISONS)} {key.type.value(random)}" for key in keys)
        return Change(self.tables, [Node(table.name), Node(condition)])

    def _delete_by_mixed_list(self, random: Random) -> Check:
        queries = Queries(random, self.tables, writes=True)
        table = random.choice([table for table in self.tables if table.updatable])
        columns = queries.scan(table, table.name).columns
        column = random.choice([column for column in columns if column.kind == Kind.TEXT] or columns[:1])
        return Change(self.tables, [Node(table.name), queries.mixed_list(column)])

    def _store(self, random: Random) -> Check:
        queries = Queries(random, self.tables, writes=True)
        create = queries.chance(0.65)
        # Portable expressions have no FLOAT and no decimal quotient, which the columns of an INSERT would convert.
        queries.portable |= not create
        request = Request([Kind.INTEGER, *queries.kinds(), random.choice([Kind.DECIMAL, Kind.DATETIME])])
        query = queries.ordered(request, queries.limit()) if queries.chance(0.15) else queries.query(request)
        return Store(self.tables, [query], request.kinds, create)


def assignment(queries: Queries, column: Column, scope: Scope) -> Node:
    """Assigns a value that the column holds unchanged."""
    kind = column.type.kind
    value = queries.expression(kind, scope, 1)
    if kind == Kind.TEXT:
        value = Node("left({}, 2)", (value,))
    if not column.nullable:
        value = Node("coalesce({}, {})", (value, literal(kind, column.type.common.split("|")[0])))
    if kind in (Kind.DECIMAL, Kind.DOUBLE, Kind.DATETIME):
        value = Node(f"CAST({{}} AS {column.type.name})", (value,), portable=False)
    return Node("{} = {}", (Node(column.name), value))
