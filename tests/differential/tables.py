"""Random tables, and a model of the rows that their loads leave."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from random import Random

from datatypes import (
    BIGINT,
    DATE,
    DATETIME,
    DECIMAL,
    DOUBLE,
    INT,
    TYPES,
    VARCHAR,
    Type,
    mariadb_value,
)

Literals = tuple[str, ...]
# Enough for a DELETE to exceed the 1,024 rows above which it rewrites partitions.
LARGE_ROWS = 2000
FOLDS: dict[str, Callable[[list[int]], int]] = {"SUM": sum, "MIN": min, "MAX": max}


@dataclass(frozen=True)
class Column:
    name: str
    type: Type
    nullable: bool
    aggregation: str = ""

    def __str__(self) -> str:
        return " ".join(filter(None, (self.name, self.type.name, self.aggregation, "" if self.nullable else "NOT NULL")))

    def merge(self, old: str, new: str) -> str:
        if self.aggregation in ("", "REPLACE") or old == "NULL":
            return new
        if new == "NULL":
            return old
        return str(FOLDS[self.aggregation]([int(old), int(new)])) if self.aggregation in FOLDS else new


@dataclass(frozen=True)
class Table:
    name: str
    model: str
    columns: tuple[Column, ...]
    keys: int
    layout: str
    loads: tuple[tuple[Literals, ...], ...]

    @property
    def updatable(self) -> bool:
        return self.model in ("UNIQUE", "PRIMARY")

    def rows(self) -> list[Literals]:
        loaded = [row for load in self.loads for row in load]
        if self.model == "DUPLICATE":
            return loaded
        merged: dict[Literals, Literals] = {}
        for row in loaded:
            old = merged.get(row[: self.keys])
            merged[row[: self.keys]] = tuple(map(Column.merge, self.columns, old, row)) if old else row
        return list(merged.values())

    def setup(self) -> list[str]:
        keys = ", ".join(column.name for column in self.columns[: self.keys])
        create = f"CREATE TABLE {self.name} ({', '.join(map(str, self.columns))}) {self.model} KEY ({keys}) {self.layout}"
        return [create, *(self._insert(load) for load in self.loads if load)]

    def mariadb_setup(self) -> list[str]:
        """The merged rows, without keys and constraints that MariaDB's optimizer could use."""
        columns = ", ".join(f"{column.name} {column.type.mariadb}" for column in self.columns if column.type.mariadb)
        rows = [[mariadb_value(value) for column, value in zip(self.columns, row) if column.type.mariadb] for row in self.rows()]
        return [f"CREATE OR REPLACE TABLE {self.name} ({columns})", *([self._insert(rows)] if rows else [])]

    def _insert(self, rows: Iterable[Sequence[str]]) -> str:
        return f"INSERT INTO {self.name} VALUES " + ", ".join(f"({', '.join(row)})" for row in rows)


def random_columns(random: Random, model: str, keys: int) -> tuple[Column, ...]:
    types = [INT, random.choice([INT, BIGINT, VARCHAR, DATE]), INT, DECIMAL, VARCHAR, random.choice([DOUBLE, DOUBLE, DATETIME])]
    columns = []
    for at, (name, datatype) in enumerate(zip(["id", *"kabcdefg"], types + random.sample(TYPES, 3))):
        nullable = random.random() < (0.7 if at else 0.2) and not (model == "PRIMARY" and at < keys)
        aggregation = ""
        if model == "AGGREGATE" and at >= keys:
            aggregation = random.choice(list(FOLDS) if datatype == INT else ["REPLACE", "REPLACE_IF_NOT_NULL"])
        columns.append(Column(name, datatype, nullable or aggregation == "REPLACE_IF_NOT_NULL", aggregation))
    return tuple(columns)


def random_layout(random: Random, model: str, ids: range, nullable: bool) -> str:
    bounds = [*sorted(random.sample(ids, random.randint(1, 2))), ids.stop]
    ranges = ", ".join(f"PARTITION p{at} VALUES LESS THAN ({bound})" for at, bound in enumerate(bounds))
    partitions = ["", "", f"PARTITION BY RANGE (id) ({ranges}) "]
    if len(ids) < LARGE_ROWS and not nullable:
        lists = ", ".join(f"PARTITION p{at} VALUES IN ({', '.join(map(str, ids[at::2]))})" for at in range(2))
        partitions.append(f"PARTITION BY LIST (id) ({lists}) ")
    spread = "RANDOM" if model == "DUPLICATE" and random.random() < 0.3 else "HASH (id)"
    return f"{random.choice(partitions)}DISTRIBUTED BY {spread} BUCKETS {random.choice([1, 1, 2, 3])}"


def random_table(random: Random, name: str, model: str, size: int) -> Table:
    keys = random.randint(1, 2)
    columns = random_columns(random, model, keys)
    ids = range(-1, size * 10 if size == LARGE_ROWS else size + 1)

    def value(column: Column) -> str:
        if column.nullable and random.random() < 0.2:
            return "NULL"
        if column.name == "id":
            return str(random.choice(ids))
        return str(random.randint(-1, 2)) if column.aggregation == "SUM" else column.type.value(random)

    rows = tuple(tuple(map(value, columns)) for _ in range(size))
    loads = random.randint(1, 3)
    layout = random_layout(random, model, ids, columns[0].nullable)
    return Table(name, model, columns, keys, layout, tuple(rows[at::loads] for at in range(loads)))


def small_tables(random: Random) -> list[Table]:
    """One table of each key model. The last is empty or nearly so."""
    models = random.sample(["DUPLICATE", "UNIQUE", "PRIMARY", "AGGREGATE"], 4)
    sizes = [14, 9, 6, random.choice([0, 0, 1, 2])]
    return [random_table(random, f"t{at}", model, size) for at, (model, size) in enumerate(zip(models, sizes))]


def large_table(random: Random) -> Table:
    return random_table(random, "t4", random.choice(["UNIQUE", "PRIMARY"]), LARGE_ROWS)
