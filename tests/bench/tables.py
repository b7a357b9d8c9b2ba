"""Converts a benchmark's output to Markdown tables, without targets and progress lines."""

import itertools
import re

# The header of an aligned table: three or more columns without a digit.
HEADER = re.compile(r"\D*\S {2,}\D*\S {2,}\D*")
TARGET_COLUMNS = {"wanted", "at most", "target"}
VERDICTS = {"", "ok", "met", "MISSED"}
TARGET = re.compile(r", target .*: (met|MISSED)$")
# Single rounds, single TPC-H queries, and the summary of a test program.
DETAIL = re.compile(r"round \d+\b|Q\d+ |query +Coffer|test result: |.* MB/s, .*CPU")


def markdown(rows: list[list[str]]) -> str:
    """A table whose first row is the header."""
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in rows]
    return "\n".join([lines[0], "|---" * len(rows[0]) + "|", *lines[1:]])


def aligned_table(lines: list[str]) -> str:
    starts = {0} | {gap.end() for line in lines for gap in re.finditer(" {2,}", line)}
    columns = [[line[start:end].strip() for line in lines] for start, end in itertools.pairwise([*sorted(starts), None])]
    kept = [column for column in columns if column[0] not in TARGET_COLUMNS and not VERDICTS.issuperset(column)]
    header, *rows = [list(row) for row in zip(*kept)]
    return markdown([header, *(highest_peaks(rows) if header[:2] == ["process", "during"] else rows)])


def highest_peaks(rows: list[list[str]]) -> list[list[str]]:
    """Reduces rows such as `be-2, BACKUP big_1, 64 MiB` to the highest per program and kind of job."""
    highest = {}
    for process, during, peak in sorted(rows, key=lambda row: float(row[2].split()[0])):
        highest[f"coffer-{process.split('-')[0]}", re.sub(r",? \S+_\d+$", "", during)] = peak
    return [[*key, peak] for key, peak in sorted(highest.items())]


def figure(line: str) -> list[str]:
    """Splits `name  value` or `name: value`. Empty for any other line."""
    cells = re.split(" {2,}" if "  " in line else ": ", TARGET.sub("", line), maxsplit=1)
    return [" ".join(cell.split()) for cell in cells] if len(cells) == 2 else []


def convert(output: str, only_tables: bool) -> str:
    """Empty if the output has no figures."""
    lines = [line.rstrip() for line in output.splitlines() if not DETAIL.match(line)]
    if rows := [line for line in lines if line.startswith("|")]:
        width = rows[0].count("|") - 1
        header = markdown([["measure", "result"] if width == 2 else [""] * width])
        return "\n".join(rows if any("---" in row for row in rows) else [header, *rows])
    parts: list[str] = []
    for paragraph in "\n".join(lines).split("\n\n"):
        block = paragraph.strip("\n").splitlines()
        if only_tables:
            at = next((at for at, line in enumerate(block[:-1]) if HEADER.fullmatch(line)), None)
            if at is not None:
                parts += [caption(block[0])] if at == 1 else []
                parts.append(aligned_table(block[at:]))
        elif figures := [cells for line in block if not line.startswith("== ") and (cells := figure(line))]:
            parts += [caption(block[0])] if block[0].startswith("== ") else []
            parts.append(markdown([["measure", "result"], *figures]))
    return "\n\n".join(parts)


def caption(line: str) -> str:
    text = re.sub(r"^== ([a-z-]+: )?", "", line)
    return f"{text[:1].upper()}{text[1:]}:"


def fill(page: str, blocks: dict[str, str]) -> str:
    """Replaces the text between each `<!-- bench:NAME -->` and the next `<!-- /bench -->`."""
    marked = re.compile(r"(<!-- bench:(\S+) -->).*?(<!-- /bench -->)", re.DOTALL)
    return marked.sub(lambda found: f"{found[1]}\n{blocks[found[2]]}\n\n{found[3]}", page)
