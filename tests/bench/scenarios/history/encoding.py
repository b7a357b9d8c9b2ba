"""Encodes packs, manifests and records as repo/FORMAT.md describes them, and the Parquet files of generated commits."""

import functools
import io
import itertools
import json
import struct
from collections.abc import Iterable, Sequence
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


class Blob(NamedTuple):
    digest: bytes
    offset: int
    length: int


def packed(files: Sequence[bytes]) -> tuple[bytes, list[Blob]]:
    """A pack, and where it has each file."""
    *offsets, end = itertools.accumulate(map(len, files), initial=len(PACK_HEADER))
    blobs = [Blob(blake3(file).digest(), offset, len(file)) for file, offset in zip(files, offsets)]
    trailer = b"".join([struct.pack("<32s2Q", *blob) for blob in blobs]) + struct.pack("<2Q", end, len(files))
    return b"".join([PACK_HEADER, *files, trailer, blake3(PACK_HEADER + trailer).digest(), VERSION, b"\nCFRPEND"]), blobs


def file_fields(blob: Blob, rows: int, pack_id: bytes = b"") -> bytes:
    name = nested(1, f"{blob.digest[:16].hex()}.parquet".encode())
    return name + nested(2, blob.digest) + (pack_id and nested(3, pack_id)) + numbers(4, blob.offset, blob.length, rows)


def rowset_field(first: int, last: int, rows: int, blob: Blob, pack_id: bytes) -> bytes:
    """A rowset with one file, as a field of its tablet."""
    return nested(6, numbers(1, first, last, rows) + nested(4, file_fields(blob, rows, pack_id)))


def rowset(first: int, last: int, rows: int, file: bytes) -> Rowset:
    pack, [blob] = packed([file])
    return Rowset(last, rows, len(file), pack, numbers(1, first, last, rows), file_fields(blob, rows))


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


def part_head(snapshot: Json, number: int) -> bytes:
    return nested(1, nested(1, snapshot["label"].encode()) + nested(2, snapshot["timestamp"].encode()) + numbers(3, number))


def framed(messages: Iterable[bytes]) -> bytes:
    return b"".join([struct.pack("<I", len(message)) + message for message in messages])


def manifest(snapshot: Json, prefix: str, tablets: Sequence[bytes], totals: Json) -> bytes:
    end = numbers(1, totals["tablets"], totals["files"], totals["bytes"], totals["rows"])
    messages = part_head(snapshot, 1) + nested(4, prefix.encode()), *(nested(2, one) for one in tablets), nested(3, end)
    return b"CFRMANI\n" + VERSION + framed(messages)


def record(content: Json, tablets: Sequence[bytes] = ()) -> tuple[bytes, Json]:
    """The record, and the link to it."""
    frame = COMPRESSOR.compress(nested(1, to_json(content)) + b"".join([nested(2, one) for one in tablets]))
    digest = blake3(frame).digest()
    link = {"segment": content["segment"]["id"], "number": content["number"], "checksum": digest.hex()}
    return RECORD_MAGIC + VERSION[:4] + digest + frame, link


def record_checksum(body: bytes) -> str:
    return body[len(RECORD_MAGIC) + 4 :][:32].hex()
