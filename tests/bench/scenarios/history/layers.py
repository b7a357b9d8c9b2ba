"""Layered manifest parts, by the rules of repo/src/write/sharing.rs and layers.rs."""

import struct
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import zstandard
from blake3 import blake3

from .encoding import Json, checksum, framed, nested, numbers, packed, part_head

PART_TABLETS, PART_BYTES, PACK_BYTES = 2000, 2 << 20, 8 << 20
INLINE_BYTES, LAYER_RATIO, MAX_LAYERS = 4 << 10, 3, 6
CATALOG_PART, MAX_PLAIN_META_BYTES = 0xFFFF_FFFE, 16 << 10
LAYERED_HEADER, LAYERED_FORMAT = b"CFRMANI\n" + struct.pack("<II", 3, 0), 6
METADATA_LANES = ("fe", "ff")
# The tables are large enough to index a whole part as the dictionary.
PARAMETERS = zstandard.ZstdCompressionParameters.from_level(3, window_log=24, hash_log=21, chain_log=20)
# A day and a bucket.
Tablet = tuple[int, int]


def dictionary(earlier: bytes) -> zstandard.ZstdCompressionDict | None:
    return zstandard.ZstdCompressionDict(earlier, zstandard.DICT_TYPE_RAWCONTENT) if earlier else None


@dataclass
class Layer:
    frame: bytes
    # What it decodes to.
    content: bytes
    # Empty until it is packed: the message that names it, and the ids of its pack and the mirror.
    message: bytes = b""
    packs: tuple[str, ...] = ()


class Part(NamedTuple):
    tablets: list[Tablet]
    days: set[int]
    layers: list[Layer]
    inline: bytes
    digest: bytes
    size: int

    def encode(self, snapshot: Json, prefix: str, number: int) -> bytes:
        layers = b"".join(nested(3, layer.message) for layer in self.layers) + (self.inline and nested(4, self.inline))
        return LAYERED_HEADER + part_head(snapshot, number) + nested(2, prefix.encode()) + layers + nested(5, self.digest)


def successor(base: Part | None, content: bytes, tablets: list[Tablet]) -> Part:
    layers, inline = [], b""
    for layer in base.layers if base else ():
        if len(layer.content) > 2 * len(content):
            break
        layers.append(layer)
    while (earlier := layers[-1].content if layers else b"") != content:
        frame = zstandard.ZstdCompressor(dict_data=dictionary(earlier), compression_params=PARAMETERS).compress(content)
        if len(frame) <= INLINE_BYTES:
            inline = frame
            break
        if not layers or len(layers) < MAX_LAYERS and len(frame) * LAYER_RATIO <= len(layers[-1].frame):
            layers.append(Layer(frame, content))
        else:
            layers.pop()
    return Part(tablets, {day for day, _ in tablets}, layers, inline, blake3(content).digest(), len(content))


def fills(tablets: int, size: int, divisor: int = 1) -> bool:
    return tablets * divisor >= PART_TABLETS or size * divisor >= PART_BYTES


@dataclass
class Group:
    """A part that is being assembled."""

    base: Part | None = None
    records: dict[Tablet, bytes] = field(default_factory=dict)
    size: int = 0

    def add(self, tablet: Tablet, record: bytes) -> None:
        self.records[tablet] = record
        self.size += 4 + len(record)

    def finish(self) -> Part:
        return successor(self.base, framed(self.records.values()), list(self.records))


def merge(bases: Sequence[Part], changed: set[int], new: Iterable[Tablet], record: Callable[[Tablet], bytes | None]) -> list[Part]:
    """The next snapshot's parts. `changed` has the days that were loaded or dropped; a dropped tablet has no record."""
    parts, last = list[Part](), Group()

    def finish_if_full() -> None:
        nonlocal last
        if fills(len(last.records), last.size):
            parts.append(last.finish())
            last = Group()

    for base in bases:
        if base.days.isdisjoint(changed) and fills(len(base.tablets), base.size, 2):
            parts.append(base)
            continue
        group = Group(base)
        for tablet in base.tablets:
            if found := record(tablet):
                (group if group.size < 2 * PART_BYTES else last).add(tablet, found)
                finish_if_full()
        if fills(len(group.records), group.size, 2):
            parts.append(group.finish())
        elif group.records:
            last = Group(last.base or base, last.records | group.records, last.size + group.size)
            finish_if_full()
    for tablet in new:
        last.add(tablet, record(tablet) or b"")
        finish_if_full()
    return parts + ([last.finish()] if last.records else [])


def pack_new_layers(parts: Sequence[Part], prefix: str) -> dict[str, bytes]:
    """Returns the new packs and their mirrors by id."""
    batches: list[list[Layer]] = []
    for layer in (layer for part in parts for layer in part.layers if not layer.packs):
        if not batches or sum(len(one.frame) for one in batches[-1]) >= PACK_BYTES:
            batches.append([])
        batches[-1].append(layer)
    packs: dict[str, bytes] = {}
    for batch in batches:
        body, blobs = packed([layer.frame for layer in batch])
        ids = tuple(prefix + lane + checksum(body)[:14] for lane in METADATA_LANES)
        packs |= dict.fromkeys(ids, body)
        for layer, blob in zip(batch, blobs):
            layer.packs = ids
            layer.message = nested(1, blob.digest) + nested(2, bytes.fromhex(ids[0])) + numbers(3, blob.offset, blob.length)
    return packs
