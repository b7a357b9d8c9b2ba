"""Reduces a benchmark's rows of peak memory to one: the highest."""

import re
from typing import NamedTuple

from tables import FIGURES, Row, Table

FIGURE = re.compile(r"peak memory of (.*?)(?: in MiB .*| \((.*)\))?")
NODE = re.compile(r"(fe|be|broker)-\d+")
# The other form, as in `memory of be-1, idle: 55 MiB now, 59 MiB at most`.
AT_MOST = re.compile(r"memory of (.*): (?:.* now, )?(.*) at most")
# The numbered label of a job, as in `BACKUP big_1`.
LABEL = re.compile(r",? \S+_\d+$")


class Peak(NamedTuple):
    mib: float
    process: str
    during: str


def peak(table: Table, row: Row) -> Peak | None:
    if table.header[:2] == ["process", "during"]:
        process, during, size = row.cells[:3]
    elif found := FIGURE.fullmatch(row.cells[0]):
        process, during, size = found[1], found[2] or "", row.cells[1]
    elif found := AT_MOST.fullmatch(": ".join(row.cells)):
        process, during, size = found[1], "", found[2]
    else:
        return None
    return Peak(float(size.split()[0]), NODE.sub(r"coffer-\1", process), LABEL.sub("", during))


def keep_highest(tables: list[Table]) -> None:
    peaks = [found for table in tables for row in table.rows if (found := peak(table, row))]
    if not peaks:
        return
    for table in tables:
        table.rows = [row for row in table.rows if not peak(table, row)]
    tables[:] = [table for table in tables if table.rows]
    if not tables or tables[-1].header != FIGURES:
        tables.append(Table(FIGURES))
    mib, process, during = max(peaks)
    value = f"{mib:.0f} MiB, {process}" + (f" ({during})" if during else "")
    tables[-1].rows.append(Row(["peak memory", value]))
