"""Prints the tables of a `cofferctl repository export` as DuckDB reads them.

Usage: query_export.py DIRECTORY...
The output is a JSON list with one {"columns", "rows"} per directory. Values are text as a MySQL client shows them.
"""

import json
import sys

import duckdb


def read(directory: str) -> dict[str, object]:
    table = duckdb.read_parquet(f"{directory}/*.parquet")
    texts = []
    for number, kind in enumerate(table.types, start=1):
        value = f"#{number}::INT" if str(kind) == "BOOLEAN" else f"#{number}"
        texts.append(f"coalesce({value}::VARCHAR, 'NULL')")
    return {"columns": table.columns, "rows": table.project(", ".join(texts)).fetchall()}


if __name__ == "__main__":
    json.dump([read(directory) for directory in sys.argv[1:]], sys.stdout)
