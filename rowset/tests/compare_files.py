"""Fails unless pyarrow and DuckDB read the same types and values from both files of each pair of arguments."""

import sys

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq


def comparable(column: pa.ChunkedArray) -> pa.Array:
    """Floats become their bits, so that NaN equals itself and -0 differs from 0."""
    values = column.combine_chunks()
    return values.view(f"int{values.type.bit_width}") if pa.types.is_floating(values.type) else values


def read(path: str) -> list[pa.Table]:
    conditions = ["true", '"c.3" % 7 = 0', "\"c.9\" > 'grüß€'"]
    return [pq.ParquetFile(path).read(), *(pa.table(duckdb.read_parquet(path).filter(one)) for one in conditions)]


for case, (one, other) in enumerate(zip(sys.argv[1::2], sys.argv[2::2], strict=True)):
    for reader, (found, expected) in enumerate(zip(read(one), read(other), strict=True)):
        assert found.schema == expected.schema, (case, reader)
        for name in found.column_names:
            assert comparable(found[name]).equals(comparable(expected[name])), (case, reader, name)
