"""Shortens a benchmark's tables for the page. A row that has a target is never left out."""

import re
import statistics

from tables import FIGURES, Row, Table

# Rows that only the benchmark's own output keeps: counts that show that a scenario ran as intended, and breakdowns or
# quotients of other rows.
MINOR = re.compile(
    r"rows (restored.*|checked)|restored commits|snapshots retained|compactions on one backend|first BACKUP, .*"
    r"|repository, packs only|downloaded / copied from peers / reused|fe-\d+|.*, ratio to the rate with neither"
    r"|.* at [\d,]+ / at [\d,]+|(run|one-row), (activities|hourly shares verified|in safe|in offsite)|.*, read from manifest parts.*"
    r"|one-row, (time .*|requests( \(extrapolated\))?|listing pages.*|memory .*)|run, (requests without .*|memory of the leader.*)"
)
WARM_UP_TIMES = re.compile(r", which took [\d. ]+ s")
ROUNDS = re.compile(r" \(median of [\d. ]+\)")
# Ratios of times and rates within these bounds are noise. Those of bytes and requests are exact.
TIE = (0.85, 1.15)
RATIO = re.compile(r"(?!.*\b(bytes|requests)\b).*( / |rate over|times as)")


def tie(ratio: str) -> str:
    """What follows a ratio on the pages."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?)(?: x)?", ratio)
    return ", a tie" if found and TIE[0] <= float(found[1]) <= TIE[1] else ""


def tie_of(row: Row) -> str:
    return tie(row.cells[1]) if RATIO.match(row.cells[0]) else ""


def median(rounds: str) -> str:
    """Of an even number of rounds, `cofferctl bench` also takes the higher one."""
    return f"{statistics.median_high(map(float, rounds.split())):.2f}"


def without_constant_size(table: Table) -> Table:
    """Moves a size that all rows share into the caption."""
    if table.header[1:2] != ["size"] or table.caption or len(table.rows) < 2 or len({row.cells[1] for row in table.rows}) > 1:
        return table
    rows = [Row([row.cells[0], *row.cells[2:]], row.has_target) for row in table.rows]
    return Table([table.header[0], *table.header[2:]], rows, f"{table.rows[0].cells[1]}:")


def settings_as_list(table: Table) -> Table:
    if table.header != ["setting", "of", "value"]:
        return table
    cells = (row.cells for row in table.rows)
    return Table(FIGURES, [Row([f"{of}, {name.removesuffix(', big tablets')}", value]) for name, of, value in cells])


def shorten(tables: list[Table]) -> list[Table]:
    tables = [settings_as_list(table) for table in tables]
    for table in tables:
        for row in table.rows:
            row.cells = [ROUNDS.sub("", WARM_UP_TIMES.sub("", cell)) for cell in row.cells]
            row.cells = [median(cell) if name == "seconds" else cell for name, cell in zip(table.header, row.cells)]
            row.cells[1] += tie_of(row)
        table.rows = [row for row in table.rows if row.has_target or not MINOR.fullmatch(row.cells[0])]
    short: list[Table] = []
    for table in (without_constant_size(table) for table in tables if table.rows):
        has_own_caption = table.caption.rstrip(":").lower() not in ("", table.rows[0].cells[0])
        if short and short[-1].header == table.header == FIGURES and not has_own_caption:
            short[-1].rows += table.rows
        else:
            short.append(table)
    return short
