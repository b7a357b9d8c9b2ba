"""read_repository.py must refuse a file whose types or values do not fit the schema, and decode key files."""
from datetime import datetime
from decimal import Decimal

import pyarrow as pa
from read_repository import Problem, convert, key_file_passphrases

PRICE = {"decimal": {"precision": 6, "scale": 2}}

for kind, values, text in [
    ("int", pa.array(["1"]), "but its type is"),
    ("string", pa.array([1]), "but its type is"),
    ("double", pa.array([1]), "but its type is"),
    ({"nested": {"array": "int"}}, pa.array([["1"]]), "but its type is"),
    ("int", pa.array([3_000_000_000]), "cannot hold"),
    ("float", pa.array([0.1]), "cannot hold"),
    ("date", pa.array([datetime(2024, 1, 1, 10)], pa.timestamp("us")), "cannot hold"),
    (PRICE, pa.array([Decimal("1.2501")], pa.decimal128(10, 4)), "cannot hold"),
]:
    try:
        raise AssertionError(f"{values} was read as {convert(values, {'name': 'c', 'kind': kind})}")
    except Problem as problem:
        assert text in str(problem), problem

assert convert(pa.array([0.5, float("nan"), None]), {"name": "c", "kind": "float"})[0].as_py() == 0.5
pairs = pa.array([[(1, ["a"])]], pa.map_(pa.int32(), pa.list_(pa.string())))
kind = {"nested": {"map": {"key": "int", "value": {"nested": {"array": "string"}}}}}
assert convert(pairs, {"name": "c", "kind": kind}).to_pylist() == pairs.to_pylist()

for encoding in ["utf-8", "utf-16-le", "utf-16-be"]:
    content = "\ufeffgrün\r\n".encode(encoding)
    assert key_file_passphrases(content) == ["grün".encode(), content.removesuffix(b"\r\n").removesuffix(b"\n")]
assert key_file_passphrases(b"\xff\xfeodd") == [b"\xff\xfeodd"]
