"""The kinds of statements, and how each is checked."""

import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass

from oracles import COMPARED, Row, Session, Verdict
from tables import Table
from tree import Kind, Node

# Types that hold the values of each kind without rounding, except for quotients and FLOAT.
WIDE_TYPES = {
    Kind.BOOLEAN: "BOOLEAN",
    Kind.INTEGER: "LARGEINT",
    Kind.DECIMAL: "DECIMAL(38, 24)",
    Kind.DOUBLE: "DOUBLE",
    Kind.TEXT: "STRING",
    Kind.DATE: "DATE",
    Kind.DATETIME: "DATETIME(6)",
    Kind.BINARY: "VARBINARY",
}


@dataclass(frozen=True)
class Check(ABC):
    tables: Sequence[Table]
    # The trees that the shrinker may simplify.
    parts: Sequence[Node]

    @abstractmethod
    def verify(self, session: Session) -> None: ...

    def words(self) -> set[str]:
        return set(re.findall(r"\w+", " ".join(map(str, self.parts))))

    def used_tables(self) -> list[Table]:
        words = self.words()
        return [table for table in self.tables if table.name in words]

    def run(self, session: Session) -> Verdict | None:
        session.begin(self.used_tables())
        try:
            self.verify(session)
        except Verdict as verdict:
            return verdict
        return None


@dataclass(frozen=True)
class Read(Check):
    kinds: Sequence[Kind]
    ordered: bool

    def verify(self, session: Session) -> None:
        session.checked(self.parts[0], self.kinds, self.ordered)


@dataclass(frozen=True)
class Partition(Check):
    """WHERE p, WHERE NOT p and WHERE p IS NULL each return the rows for which SELECT p says so."""

    kinds: Sequence[Kind]

    def verify(self, session: Session) -> None:
        items, source, condition = self.parts
        query, kinds = Node("SELECT {}, {} AS p FROM {}", (items, condition, source)), [*self.kinds, Kind.BOOLEAN]
        rows = session.run(str(query), kinds)
        session.ask_mariadb(query, kinds, rows)
        for truth, test in (("1", f"{condition}"), ("0", f"NOT {condition}"), ("NULL", f"{condition} IS NULL")):
            part = session.run(f"SELECT {items} FROM {source} WHERE {test}", self.kinds)
            session.compare("the partition by p", part, [row[:-1] for row in rows if row[-1] == truth])
            session.trace.pop()


@dataclass(frozen=True)
class Change(Check):
    """An UPDATE, or a DELETE if no column is assigned, has the effect that a checked query predicts."""

    def verify(self, session: Session) -> None:
        name, condition, *assignments = self.parts
        table = next(table for table in self.tables if table.name == str(name))
        names = [column.name for column in table.columns]
        kinds = [column.type.kind if column.type.scalar else Kind.TEXT for column in table.columns]
        targets = [names.index(str(assignment.children[0])) for assignment in assignments]
        values = [assignment.children[1] for assignment in assignments]

        # Rows with equal keys share their fate: only conditions on keys are allowed where keys repeat.
        items = [*names[: table.keys], "{} AS p", *(f"{{}} AS v{at}" for at in targets)]
        query = Node(f"SELECT {', '.join(items)} FROM {name}", (condition, *values))
        predicted = session.checked(query, [*kinds[: table.keys], Kind.BOOLEAN, *(kinds[at] for at in targets)])
        matches = {row[: table.keys]: dict(zip(targets, row[table.keys + 1 :])) for row in predicted if row[table.keys] == "1"}

        def contents() -> list[Row]:
            return session.run(f"SELECT * FROM {name}", kinds)

        before = contents()
        if assignments:
            verb, statement = "UPDATE", f"UPDATE {name} SET {', '.join(map(str, assignments))}"
            expected = [tuple(matches.get(row[: table.keys], {}).get(at, old) for at, old in enumerate(row)) for row in before]
        else:
            verb, statement = "DELETE", f"DELETE FROM {name}"
            expected = [row for row in before if row[: table.keys] not in matches]
        session.will_change(table.name)
        try:
            session.run(f"{statement} WHERE {condition}")
        except Verdict:
            session.compare("the rows before a failed write", contents(), before)
            raise
        session.compare(f"the effect of {verb}", contents(), expected)
        if len(matches) > 1024:
            session.counts[COMPARED, f"the effect of {verb} on over 1,024 rows"] += 1


@dataclass(frozen=True)
class Store(Check):
    """CREATE TABLE AS or INSERT ... SELECT stores the rows of a checked query."""

    kinds: Sequence[Kind]
    create: bool

    def verify(self, session: Session) -> None:
        query = self.parts[0]
        expected = session.checked(query, self.kinds)
        session.run("DROP TABLE IF EXISTS result FORCE")
        layout = "DISTRIBUTED BY RANDOM BUCKETS 1"
        if self.create:
            session.run(f"CREATE TABLE result {layout} AS {query}")
        else:
            columns = ", ".join(f"c{at} {WIDE_TYPES[kind]}" for at, kind in enumerate(self.kinds))
            session.run(f"CREATE TABLE result ({columns}) DUPLICATE KEY (c0) {layout}")
            session.run(f"INSERT INTO result {query}")
        oracle = f"the effect of {'CREATE TABLE AS' if self.create else 'INSERT'}"
        session.compare(oracle, session.run("SELECT * FROM result", self.kinds), expected)
