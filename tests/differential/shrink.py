"""Reduces a failed check to a smaller one that fails in the same way."""

from collections.abc import Iterator
from dataclasses import replace

from checks import Check
from datatypes import TYPICAL, literal
from oracles import Session, Verdict
from tables import Table
from tree import Node


def replacements(node: Node) -> Iterator[Node]:
    if node.kind and node.children:
        yield literal(node.kind, TYPICAL[node.kind].common.split("|")[0])
    yield from node.simpler


def without_unused_columns(table: Table, words: set[str]) -> Table:
    kept = [at for at, column in enumerate(table.columns) if at <= table.keys or column.name in words]
    loads = tuple(tuple(tuple(row[at] for at in kept) for row in load) for load in table.loads)
    return replace(table, columns=tuple(table.columns[at] for at in kept), loads=loads)


def without_rows(table: Table, dropped: range) -> Table:
    loads, start = [], 0
    for load in table.loads:
        loads.append(tuple(row for at, row in enumerate(load, start) if at not in dropped))
        start += len(load)
    return replace(table, loads=tuple(loads))


class Shrinker:
    """Holds the smallest failure so far, starting with the check that the session has just run."""

    def __init__(self, session: Session, check: Check, verdict: Verdict, attempts: int) -> None:
        self.session, self.check, self.verdict, self.trace = session, check, verdict, session.trace
        self.attempts = attempts

    def shrink(self) -> None:
        self._shrink_statement(reserve=self.attempts // 3)
        for table in self.check.used_tables():
            table = self._try_table(table, without_unused_columns(table, self.check.words()))
            self._try_table(table, replace(table, layout="DISTRIBUTED BY HASH (id) BUCKETS 1", loads=(tuple(table.rows()),)))
        for table in self.check.used_tables():
            self._shrink_rows(table)

    def reproduction(self) -> list[str]:
        setup = [statement for table in self.check.used_tables() for statement in table.setup()]
        return [*(f"{statement};" for statement in (*setup, *self.trace)), f"-- {self.verdict.detail}"]

    def _try(self, check: Check) -> bool:
        if self.attempts <= 0:
            return False
        self.attempts -= 1
        verdict = check.run(self.session)
        if not verdict or (verdict.category, verdict.reason) != (self.verdict.category, self.verdict.reason):
            return False
        self.check, self.verdict, self.trace = check, verdict, self.session.trace
        return True

    def _try_node(self, old: Node, new: Node) -> bool:
        done = {old: new}
        return self._try(replace(self.check, parts=[part.substitute(done) for part in self.check.parts]))

    def _try_table(self, old: Table, new: Table) -> Table:
        tables = [new if table is old else table for table in self.check.tables]
        return new if self._try(replace(self.check, tables=tables)) else old

    def _shrink_statement(self, reserve: int) -> None:
        at = 0
        while self.attempts > reserve:
            nodes = list(dict.fromkeys(node for part in self.check.parts for node in part.walk()))
            if at >= len(nodes):
                return
            if not any(self._try_node(nodes[at], new) for new in replacements(nodes[at])):
                at += 1

    def _shrink_rows(self, table: Table) -> None:
        step = sum(map(len, table.loads))
        while step > 1 and self.attempts > 0:
            step = (step + 1) // 2
            for start in reversed(range(0, sum(map(len, table.loads)), step)):
                table = self._try_table(table, without_rows(table, range(start, start + step)))
