"""Reads snapshots and archive records straight from the simulated bucket, as repo/FORMAT.md describes them."""

import json
import re
from typing import Any

import zstandard

from .cluster import require
from .s3.bucket import Bucket, Object

ROOT = "fleet/__coffer_repository_safe/"
ROOTS = {"safe": ROOT, "offsite": "fleet/__coffer_repository_offsite/"}
RECORD = re.compile(r"archive/[0-9a-f]{16}/records/\d+$")
RECORD_MAGIC = b"CFRARCH\n"
RECORD_HEADER_BYTES = 44
# The protobuf tag of `Body.json`.
JSON_TAG = 0x0A


def infos(bucket: Bucket) -> list[dict[str, Any]]:
    """The infos of all snapshots but the global ones, oldest first."""
    found = (json.loads(one.body) for one in bucket.below(f"{ROOT}__ss_") if "/__info_" in one.key)
    return sorted((info for info in found if info["database"]), key=lambda info: info["backup_time_ms"])


def decode(record: Object) -> dict[str, Any]:
    """The JSON part of a record."""
    require(record.body.startswith(RECORD_MAGIC), f"{record.key} is no record")
    body = zstandard.ZstdDecompressor().decompressobj().decompress(record.body[RECORD_HEADER_BYTES:])
    require(body[0] == JSON_TAG, f"{record.key} does not start with its JSON")
    start = next(at for at in range(1, len(body)) if body[at] < 0x80) + 1
    length = sum((byte & 0x7F) << 7 * place for place, byte in enumerate(body[1:start]))
    return dict(json.loads(body[start : start + length]))
