"""Shortens a benchmark's tables for the page. A row that has a target is never left out."""

import re

from tables import FIGURES, Row, Table

# Rows that only the benchmark's own output keeps: counts that show that a scenario ran as intended, and breakdowns or
# quotients of other rows.
MINOR = re.compile(
    r"rows (restored.*|checked)|restored commits|snapshots retained|compactions on one backend|first BACKUP, .*"
    r"|repository, packs only|downloaded / copied from peers / reused|fe-\d+|.*, ratio to the rate with neither"
    r"|.* at [\d,]+ / at [\d,]+|cp, parallel .*"
)
# This table is shown only where it has a target.
CPU = "CPU seconds per GiB"
WARM_UP_TIMES = re.compile(r", which took [\d. ]+ s")


def without_constant_size(table: Table) -> Table:
    """Moves a size that all rows share into the caption."""
    if table.header[1:2] != ["size"] or table.caption or len(table.rows) < 2 or len({row.cells[1] for row in table.rows}) > 1:
        return table
    rows = [Row([row.cells[0], *row.cells[2:]], row.target, row.is_missed) for row in table.rows]
    return Table([table.header[0], *table.header[2:]], rows, f"{table.rows[0].cells[1]}:")


def settings_as_list(table: Table) -> Table:
    if table.header != ["setting", "of", "value"]:
        return table
    cells = (row.cells for row in table.rows)
    return Table(FIGURES, [Row([f"{of}, {name.removesuffix(', big tablets')}", value]) for name, of, value in cells])


def shorten(tables: list[Table]) -> list[Table]:
    tables = [settings_as_list(table) for table in tables if table.header[:1] != [CPU] or any(row.target for row in table.rows)]
    for table in tables:
        for row in table.rows:
            row.cells = [WARM_UP_TIMES.sub("", cell) for cell in row.cells]
        table.rows = [row for row in table.rows if row.shown_target() or not MINOR.fullmatch(row.cells[0])]
    short: list[Table] = []
    for table in (without_constant_size(table) for table in tables if table.rows):
        has_own_caption = table.caption.rstrip(":").lower() not in ("", table.rows[0].cells[0])
        if short and short[-1].header == table.header == FIGURES and not has_own_caption:
            short[-1].rows += table.rows
        else:
            short.append(table)
    return short
