"""Encodes packs, manifests and records as repo/FORMAT.md describes them, and the Parquet files of generated commits."""

import functools
import io
import json
import struct
from collections.abc import Sequence
from typing import Any, NamedTuple

import pyarrow
import pyarrow.parquet
import zstandard
from blake3 import blake3

from ..stored import RECORD_MAGIC
from ..table import Digest

Json = dict[str, Any]
VERSION = struct.pack("<II", 1, 0)
PACK_HEADER = b"CFRPACK\n" + VERSION
# The trailer and footer of a pack with one blob.
PACK_END_BYTES = 48 + 64
GUARD, GUARD_PART = b"CFRMANI\n" + struct.pack("<II", 2, 0), 0xFFFF_FFFF
FIRST_VERSION = 2
NOTE = "generated"
PLACEHOLDER = 0x0123_4567_89AB_CDEF
COMPRESSOR = zstandard.ZstdCompressor(level=1)
ENCODER = json.JSONEncoder(separators=(",", ":"), check_circular=False)


def to_json(value: object) -> bytes:
    return ENCODER.encode(value).encode()


def checksum(body: bytes) -> str:
    return str(blake3(body).hexdigest())


@functools.cache
def varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + varint(value >> 7)


def numbers(first_field: int, *values: int) -> bytes:
    """Consecutive protobuf fields."""
    return b"".join([varint(field << 3) + varint(value) for field, value in enumerate(values, first_field)])


def nested(field: int, body: bytes) -> bytes:
    return varint(field << 3 | 2) + varint(len(body)) + body


class Rowset(NamedTuple):
    """A rowset with one file, which is alone in its pack."""

    last_version: int
    rows: int
    size: int
    pack: bytes
    # The encoded fields of the rowset and of its file, without the pack id.
    fields: bytes
    file_fields: bytes


def rowset(first: int, last: int, rows: int, file: bytes) -> Rowset:
    digest, start = blake3(file).digest(), len(PACK_HEADER)
    trailer = digest + struct.pack("<4Q", start, len(file), start + len(file), 1)
    pack = PACK_HEADER + file + trailer + blake3(PACK_HEADER + trailer).digest() + VERSION + b"\nCFRPEND"
    fields = nested(1, f"{digest[:16].hex()}.parquet".encode()) + nested(2, digest) + numbers(4, start, len(file), rows)
    return Rowset(last, rows, len(file), pack, numbers(1, first, last, rows), fields)


@functools.cache
def parquet(keys: range) -> bytes:
    schema = pyarrow.schema([("part", pyarrow.int32(), False), ("k", pyarrow.int64(), False), ("note", pyarrow.string())])
    table, out = pyarrow.table([[0] * len(keys), keys, [NOTE] * len(keys)], schema=schema), io.BytesIO()
    compression = "zstd" if len(keys) > 1 else "none"
    pyarrow.parquet.write_table(table, out, compression=compression, use_dictionary=False, write_statistics=False, store_schema=False)
    return out.getvalue()


@functools.cache
def commits(first: int, last: int) -> Rowset:
    """Each generated version adds one row, whose key is that version."""
    if first < last:
        return rowset(first, last, last - first + 1, parquet(range(first, last + 1)))
    template = parquet(range(PLACEHOLDER, PLACEHOLDER + 1))
    return rowset(first, last, 1, template.replace(struct.pack("<q", PLACEHOLDER), struct.pack("<q", first)))


def digest_at(version: int) -> Digest:
    keys = range(FIRST_VERSION, version + 1)
    return Digest(len(keys), sum(keys), len(keys) * len(NOTE), NOTE)


def tablet(table: int, partition: Json, rowsets: Sequence[tuple[Rowset, bytes]]) -> bytes:
    """Each rowset comes with the id of its pack."""
    rows = sum(one.rows for one, _ in rowsets)
    head = numbers(1, partition["tablets"][0], table, partition["id"], rowsets[-1][0].last_version, rows)
    return head + b"".join([nested(6, one.fields + nested(4, one.file_fields + nested(3, pack))) for one, pack in rowsets])


def manifest(snapshot: Json, prefix: str, only_tablet: bytes, totals: Json) -> bytes:
    head = nested(1, snapshot["label"].encode()) + nested(2, snapshot["timestamp"].encode()) + numbers(3, 1)
    end = numbers(1, totals["tablets"], totals["files"], totals["bytes"], totals["rows"])
    messages = nested(1, head) + nested(4, prefix.encode()), nested(2, only_tablet), nested(3, end)
    return b"CFRMANI\n" + VERSION + b"".join(struct.pack("<I", len(message)) + message for message in messages)


def record(content: Json, only_tablet: bytes = b"") -> tuple[bytes, Json]:
    """The record, and the link to it."""
    frame = COMPRESSOR.compress(nested(1, to_json(content)) + (only_tablet and nested(2, only_tablet)))
    digest = blake3(frame).digest()
    link = {"segment": content["segment"]["id"], "number": content["number"], "checksum": digest.hex()}
    return RECORD_MAGIC + VERSION[:4] + digest + frame, link


def record_checksum(body: bytes) -> str:
    return body[len(RECORD_MAGIC) + 4 :][:32].hex()
