"""Collects the generated objects of both repositories, and adds those that cover all databases."""

import random
import time
from collections.abc import Iterable

from ..s3.bucket import Bucket, Object
from ..stored import ROOTS
from .encoding import Json, checksum, to_json
from .shape import Shape

INDEX, PROMISED, LOG = (f"__coffer_repository_.{name}/" for name in ("index", "promised", "log"))
INDEXED_FIELDS = ("database", "database_id", "cluster_id", "backup_time_ms", "content", "schedule")
BATCH_ENTRIES = 20_000
# Release 0.3.0 indexes only the heads in its cache, which has 100,000 for both repositories.
LEGACY_HEADS = 50_000


class Repositories:
    def __init__(self, bucket: Bucket, shape: Shape) -> None:
        self.bucket, self.shape = bucket, shape
        self.objects: list[Object] = []
        # The index entries of the snapshots by repository, and of the segments, which both have.
        self.snapshots: dict[str, list[Json]] = {name: [] for name in ROOTS}
        self.heads: list[Json] = []

    def put(self, names: Iterable[str], path: str, body: bytes, at_ms: int, omitted: int = 0) -> None:
        for name in names:
            self.objects.append(Object(ROOTS[name] + path, body, at_ms // 1000, 0.0, omitted))

    def put_hashed(self, names: Iterable[str], stem: str, body: bytes, at_ms: int) -> Json:
        """Appends the checksum to the path. Returns the object's description for an info."""
        self.put(names, path := stem + checksum(body), body, at_ms)
        return {"name": path.rpartition("/")[2], "bytes": len(body)}

    def add_snapshot(self, names: Iterable[str], info: Json, body: bytes) -> None:
        reused = info.get("reused_bytes", 0)
        entry = {field: info[field] for field in INDEXED_FIELDS} | {
            "snapshot": {"label": info["label"], "timestamp": info["timestamp"]},
            "info": checksum(body),
            "info_bytes": len(body),
            "incremental": info.get("incremental", False),
            "partial": False,
            "new_bytes": info["totals"]["bytes"] - reused,
            "reused_bytes": reused,
        }
        for name in names:
            self.snapshots[name].append(entry)

    def add_segment(self, segment: Json, previous: Json | None) -> None:
        self.heads.append(head := {"segment": segment, "previous": previous})
        if segment.get("is_promised"):
            self.put(ROOTS, PROMISED + segment["id"], to_json(head), segment["start_ms"])

    def add_log_batch(self, name: str, cluster_id: str, entries: list[Json]) -> None:
        first, last = entries[0]["at_ms"], entries[-1]["at_ms"]
        stem = f"{LOG}{time.strftime('%Y-%m-%d', time.gmtime(first // 1000))}/{first}.{last}."
        self.put_hashed([name], stem, to_json({"format": 1, "cluster_id": cluster_id, "entries": entries}), last)

    def store(self) -> None:
        """Replaces the index and the health record, and moves everything into the bucket."""
        now_ms, heads = int(time.time() * 1000), self.heads
        if self.shape.is_legacy:
            heads = random.Random(0).sample(heads, min(LEGACY_HEADS, len(heads) // 2))
        for name, snapshots in self.snapshots.items():
            for folder in (INDEX, PROMISED, "verification/"):
                for old in self.bucket.below(ROOTS[name] + folder):
                    self.bucket.delete(old.key)
            for at in range(0, max(len(snapshots), len(heads)), BATCH_ENTRIES):
                batch = {"format": 1, "snapshots": snapshots[at : at + BATCH_ENTRIES], "segments": heads[at : at + BATCH_ENTRIES]}
                self.put_hashed([name], INDEX, to_json(batch), now_ms)
            results = [{"snapshot": one["snapshot"], "checked_ms": now_ms, "verified_ms": one["backup_time_ms"]} for one in snapshots]
            health = {"format": 1, "nonce": random.randbytes(8).hex(), "replaces": [], "packs": [], "snapshots": results}
            self.put_hashed([name], "verification/", to_json(health), now_ms)
        self.bucket.put_all(self.objects)
