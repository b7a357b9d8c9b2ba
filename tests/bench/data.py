"""The data file beside the pages: every section's build, tables and single rounds."""

import json
import re
from pathlib import Path
from typing import Any

from tables import Table

FILE = "benchmark-data.json"
ROUND = re.compile(r"round \d+\b|.*CPU s/GiB: ")
# By section.
Data = dict[str, dict[str, Any]]


def update(docs: Path, name: str, result: dict[str, str], found: list[Table], output: str) -> Data:
    path = docs / FILE
    data: Data = json.loads(path.read_text()) if path.exists() else {}
    rows = [dict(zip(table.header, row.cells)) for table in found for row in table.rows]
    rounds = [" ".join(line.split()) for line in output.splitlines() if ROUND.match(line)]
    data[name] = {**result, "rows": rows, "rounds": rounds}
    text = json.dumps(dict(sorted(data.items())), indent=1, ensure_ascii=False)
    # One line per row.
    path.write_text(re.sub(r"\n {4}|\n {3}(?=})", " ", text) + "\n")
    return data


def column(data: Data, name: str, key: str, value: str) -> dict[str, str]:
    """Two columns of one of a section's tables. Empty if the section has no such table."""
    return {row[key]: row[value] for row in data.get(name, {}).get("rows", []) if key in row and value in row}
