"""Reads the manifest parts and the meta of a snapshot in the simulated bucket, plain or layered."""

import json
import struct
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

import zstandard

from ..s3.bucket import Bucket
from .encoding import Json
from .layers import CATALOG_PART, LAYERED_HEADER, dictionary

# The values of a protobuf message by field number.
Message = defaultdict[int, list[Any]]


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """The value, and where it ends."""
    end = next(place for place in range(at, len(data)) if data[place] < 0x80) + 1
    return sum((byte & 0x7F) << 7 * place for place, byte in enumerate(data[at:end])), end


def message(data: bytes) -> Message:
    found, at = Message(list), 0
    while at < len(data):
        tag, at = read_varint(data, at)
        value, at = read_varint(data, at)
        is_nested = tag & 7 == 2
        found[tag >> 3].append(data[at : at + value] if is_nested else value)
        at += value * is_nested
    return found


def unframed(data: bytes) -> Iterator[Message]:
    at = 0
    while at < len(data):
        [length] = struct.unpack_from("<I", data, at)
        at += 4 + length
        yield message(data[at - length : at])


def pack_path(pack_id: str) -> str:
    return f"packs/{pack_id[:16]}/{pack_id[16:18]}/{pack_id}"


class Snapshot:
    def __init__(self, bucket: Bucket, root: str, info: Json) -> None:
        self.bucket, self.root, self.info = bucket, root, info

    def body(self, reference: Json) -> bytes:
        return self.bucket.objects[f"{self.root}__ss_{self.info['label']}/{reference['name']}"].body

    def content(self, part: Json) -> bytes:
        layered, frames, content = message(self.body(part)[len(LAYERED_HEADER) :]), [], b""
        for layer in map(message, layered[3]):
            [pack], [offset], [length] = layer[2], layer[3], layer[4]
            frames.append(self.bucket.objects[self.root + pack_path(pack.hex())].body[offset : offset + length])
        for frame in frames + layered[4]:
            content = zstandard.ZstdDecompressor(dictionary(content)).decompress(frame)
        return content

    def catalog(self) -> Json | None:
        return next((part for part in self.info["manifests"] if f".{CATALOG_PART}." in part["name"]), None)

    def meta(self) -> Json:
        catalog = self.catalog()
        return dict(json.loads(self.content(catalog) if catalog else self.body(self.info["meta"])))

    def tablets(self) -> Iterator[Message]:
        for part in self.info["manifests"]:
            if not (body := self.body(part)).startswith(LAYERED_HEADER):
                yield from (message(tablet) for record in unframed(body[len(LAYERED_HEADER) :]) for tablet in record[2])
            elif part != self.catalog():
                yield from unframed(self.content(part))
