"""Reads the tables of a benchmark's output, and writes them as Markdown without their targets."""

import itertools
import re
from dataclasses import dataclass, field

# The header of an aligned table: three or more columns without a digit.
HEADER = re.compile(r"\D*\S {2,}\D*\S {2,}\D*")
TARGET_COLUMNS = {"wanted", "at most", "target"}
VERDICTS = {"", "ok", "met", "MISSED"}
TARGET = re.compile(r"(.*), target .*: (?:met|MISSED)")
# Single rounds, which only the data file keeps.
DETAIL = re.compile(r"round \d+\b|.* MB/s, .*CPU")
FIGURES = ["measure", "result"]


@dataclass
class Row:
    cells: list[str]
    has_target: bool = False

    def list_item(self) -> str:
        name, value = self.cells
        return f"- {name}: {value}"


@dataclass
class Table:
    header: list[str]
    rows: list[Row] = field(default_factory=list)
    caption: str = ""

    def markdown(self) -> str:
        """Names with one value each become a list."""
        caption = f"{self.caption}\n\n" if self.caption else ""
        if len(self.header) == len(FIGURES):
            return caption + "\n".join(row.list_item() for row in self.rows)
        rows = [self.header, *(row.cells for row in self.rows)]
        header, *lines = map(markdown_row, rows)
        return caption + "\n".join([header, "|---" * len(rows[0]) + "|", *lines])


def markdown_row(cells: list[str]) -> str:
    return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |"


def markdown(tables: list[Table]) -> str:
    return "\n\n".join(table.markdown() for table in tables if table.rows)


def table_of(header: list[str], rows: list[list[str]]) -> Table:
    """Leaves out the columns of targets and of verdicts."""
    table = Table([], [Row([]) for _ in rows])
    for name, *cells in itertools.zip_longest(header, *rows, fillvalue=""):
        is_verdict = VERDICTS.issuperset([name, *cells])
        if not is_verdict and name not in TARGET_COLUMNS:
            table.header.append(name)
        for row, cell in zip(table.rows, cells):
            if name in TARGET_COLUMNS:
                row.has_target |= bool(cell)
            elif not is_verdict:
                row.cells.append(take_target(row, cell))
    return table


def take_target(row: Row, text: str) -> str:
    """Removes a trailing `, target ...: met` from the text."""
    if not (found := TARGET.fullmatch(text)):
        return text
    row.has_target = True
    return found[1]


def aligned_table(lines: list[str]) -> Table:
    starts = sorted({0} | {gap.end() for line in lines for gap in re.finditer(" {2,}", line)})
    header, *rows = [[line[start:end].strip() for start, end in itertools.pairwise([*starts, None])] for line in lines]
    return table_of(header, rows)


def figure(line: str) -> Row | None:
    """Reads `name  value` or `name: value`."""
    row = Row([])
    text = take_target(row, line.strip())
    row.cells = [" ".join(cell.split()) for cell in re.split(" {2,}" if "  " in text else ": ", text, maxsplit=1)]
    return row if len(row.cells) == len(FIGURES) else None


def caption(line: str) -> str:
    text = re.sub(r"^== ([a-z-]+: )?", "", line)
    return "" if text == "result" else f"{text[:1].upper()}{text[1:]}:"


def parse(output: str, only_tables: bool) -> list[Table]:
    """Empty if the output has no figures."""
    lines = [line.rstrip() for line in output.splitlines() if not DETAIL.match(line)]
    tables = []
    # A heading starts a paragraph, so that its figures do not appear under the previous one.
    for paragraph in re.split(r"\n\n|\n(?=== )", "\n".join(lines)):
        block = paragraph.strip("\n").splitlines()
        if only_tables:
            at = next((at for at, line in enumerate(block[:-1]) if HEADER.fullmatch(line)), None)
            if at is not None:
                tables.append(aligned_table(block[at:]))
                tables[-1].caption = caption(block[0]) if at == 1 else ""
        elif figures := [row for line in block if not line.startswith("== ") and (row := figure(line))]:
            tables.append(Table(FIGURES, figures, caption(block[0]) if block[0].startswith("== ") else ""))
    return tables
