"""Edits the metadata of a stopped frontend, whose format is described in fe/raft/src/image.rs."""

import functools
import struct
import subprocess
from collections.abc import Callable

from blake3 import blake3

from ..cluster import Cluster, require

HEADER = b"COFFERSM" + struct.pack("<I", 3)
SECTION = struct.Struct("<BII")
CORE, END = 2, 255
CRC32C_POLYNOMIAL = 0x82F6_3B78
CRC_TABLE = [functools.reduce(lambda crc, _: crc >> 1 ^ CRC32C_POLYNOMIAL * (crc & 1), range(8), byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    crc = 0xFFFF_FFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFF_FFFF


def section(kind: int, body: bytes) -> bytes:
    return SECTION.pack(kind, len(body), crc32c(bytes([kind]) + body)) + body


def edit_core(cluster: Cluster, edit: Callable[[bytes], bytes]) -> None:
    """Replaces the JSON of the state's core section."""
    export = cluster.root / "export"
    # recover-single empties the log, so that frontends which join later get the edited snapshot too.
    for command in (["export", "--to", str(export)], ["recover-single", "--the-other-frontends-are-gone"]):
        program = [str(cluster.programs / "coffer-fe"), "--config", str(cluster.root / "fe.toml")]
        done = subprocess.run([*program, *command], capture_output=True, text=True, check=False)
        require(done.returncode == 0, f"coffer-fe {command[0]} failed: {done.stderr}")
    image, at, sections = export.read_bytes(), len(HEADER), []
    require(image.startswith(HEADER), "the metadata image has an unknown format")
    while image[at] != END:
        kind, length, _ = SECTION.unpack_from(image, at)
        whole = image[at : at + SECTION.size + length]
        sections.append(section(kind, edit(whole[SECTION.size :])) if kind == CORE else whole)
        at += len(whole)
    content = HEADER + b"".join(sections)
    (cluster.root / "fe/snapshot").write_bytes(content + section(END, struct.pack("<Q", len(sections)) + blake3(content).digest()))
