"""The earlier snapshots and segments of one database, derived from its seed.

An idle database has always had the seed's rows. A written one had another partition, which got one row per record and was
compacted by hour and by day. The last generated record overwrites it with the seed's partition, so the timeline leads to
the real cluster's state.
"""

import abc
import functools
import json
import time

from .. import stored
from ..s3.bucket import Object
from ..stored import ROOT, ROOTS
from ..table import Digest
from . import encoding
from .encoding import FIRST_VERSION, Json, Rowset, checksum, to_json
from .repositories import Repositories
from .shape import DAY_END_AGE, HOUR_MS, THINNED_RECORDS, Shape

# Keeps generated ids apart from the cluster's.
ID_OFFSET = 1_000_000_000


@functools.cache
def utc(form: str, seconds: int) -> str:
    return time.strftime(form, time.gmtime(seconds))


class Series:
    """Snapshots without data, which is all that the global ones are."""

    def __init__(self, shape: Shape, seed: Object, meta: Object) -> None:
        self.shape, self.seed = shape, seed
        self.info: Json = json.loads(seed.body)
        self.meta: Json = json.loads(meta.body)
        self.stem, _, self.suffix = self.info["label"].rsplit("_", 2)

    def time_ms(self, age: int) -> int:
        return int(self.info["backup_time_ms"]) - age * HOUR_MS

    def prefix(self, age: int) -> str:
        return checksum(f"{self.stem} {age}".encode())[:16]

    def label(self, age: int) -> str:
        return f"{self.stem}_{utc('%Y%m%dT%H%M%SZ', self.time_ms(age) // 1000)}_{self.suffix}"

    def snapshot(self, age: int) -> Json:
        return {"label": self.label(age), "timestamp": utc("%Y-%m-%d-%H-%M-%S", self.time_ms(age) // 1000)}

    def path(self, age: int, kind: str) -> str:
        return "__ss_{label}/__{kind}_{timestamp}.".format(kind=kind, **self.snapshot(age))

    def write_data(self, out: Repositories, names: list[str], age: int) -> tuple[Json, Json]:
        """Returns the fields of the info and of the meta that describe the data."""
        return {}, {}

    def write_snapshots(self, out: Repositories) -> None:
        out.add_snapshot(ROOTS, self.info, self.seed.body)
        for age in set().union(*self.shape.snapshots.values()):
            self.write_snapshot(out, [name for name, ages in self.shape.snapshots.items() if age in ages], age)

    def write_snapshot(self, out: Repositories, names: list[str], age: int) -> None:
        at_ms, own = self.time_ms(age), {"pack_prefix": self.prefix(age)}
        info, meta = self.write_data(out, names, age)
        info = self.info | info | own | self.snapshot(age)
        info |= {"backup_time_ms": at_ms, "schedule": info["schedule"] | {"sequence": at_ms}} if age else {}
        info["meta"] = out.put_hashed(names, self.path(age, "meta"), to_json(self.meta | meta | own), at_ms)
        out.put_hashed(names, f"{self.path(age, 'manifest')}{encoding.GUARD_PART}.", encoding.GUARD, at_ms)
        out.put_hashed(names, self.path(age, "info"), body := to_json(info), at_ms)
        out.add_snapshot(names, info, body)


class Archived(Series, abc.ABC):
    """Snapshots, and so many records after each."""

    def __init__(self, out: Repositories, seed: Object, meta: Object, records: int) -> None:
        super().__init__(out.shape, seed, meta)
        self.records = records
        [self.seed_record] = out.bucket.below(f"{ROOT}archive/{self.info['pack_prefix']}/")

    def commit_ms(self, age: int, number: int) -> int:
        return self.time_ms(age) + (2 * number - 1) * HOUR_MS // (2 * self.records)

    def time_after(self, age: int, number: int) -> str:
        """A time in UTC just after a record."""
        return utc("%Y-%m-%d %H:%M:%S", self.commit_ms(age, number) // 1000 + 1)

    def write_archive(self, out: Repositories) -> tuple[str, str]:
        """Also links the seed's record to the generated ones. Returns its old and its new checksum."""
        seed, oldest = stored.decode(self.seed_record), self.shape.oldest_segment
        if self.shape.is_legacy:
            seed["segment"].pop("is_promised", None)
        expired = {"segment": self.prefix(oldest + 1), "number": self.records, "checksum": checksum(b"")}
        previous: Json | None = expired if oldest < self.shape.oldest else None
        for age in range(oldest, -1, -1):
            own = {"id": self.prefix(age), "snapshot": self.snapshot(age), "job": oldest + 1 - age, "start_ms": self.time_ms(age)}
            segment = seed["segment"] | (own if age else {})
            out.add_segment(segment, previous)
            body, previous = encoding.record(seed | {"segment": segment, "previous": previous})
            out.put(ROOTS, f"archive/{segment['id']}/records/{0:010}", body, segment["start_ms"])
            for _ in range(self.records if age else 0):
                previous = self.write_record(out, segment, age, previous)
        return encoding.record_checksum(self.seed_record.body), encoding.record_checksum(body)

    @abc.abstractmethod
    def write_record(self, out: Repositories, segment: Json, age: int, previous: Json) -> Json:
        """Returns the link to the record."""


class Database(Archived):
    def __init__(self, out: Repositories, seed: Object, meta: Object, records: int) -> None:
        super().__init__(out, seed, meta, records)
        [self.table] = self.meta["tables"]
        [self.seed_partition] = [self.partition] = self.table["partitions"]
        if records:
            ids = {"id": self.partition["id"] + ID_OFFSET, "tablets": [self.partition["tablets"][0] + ID_OFFSET]}
            self.partition = self.partition | ids
        [pack] = out.bucket.below(f"{ROOT}packs/{self.info['pack_prefix']}/")
        file = pack.body[len(encoding.PACK_HEADER) : -encoding.PACK_END_BYTES]
        self.seed_rowset = encoding.rowset(FIRST_VERSION, FIRST_VERSION, self.info["totals"]["rows"], file)
        self.seed_pack = bytes.fromhex(pack.key.rpartition("/")[2])

    def version(self, age: int) -> int:
        return FIRST_VERSION + (self.shape.oldest - age) * self.records

    def point(self, age: int, number: int) -> tuple[str, Digest]:
        """A time in UTC just after a record, and the rows at that time."""
        return self.time_after(age, number), encoding.digest_at(self.version(age) + number)

    def write_packs(self, out: Repositories, names: list[str], age: int) -> list[tuple[Rowset, bytes]]:
        """The rowsets of a snapshot. Each is in a pack of the first run that had it."""
        days = [self.shape.oldest, *(end for end in range(self.shape.oldest - 1, age - 1, -1) if end % 24 == DAY_END_AGE)]
        rowsets, first = [], FIRST_VERSION
        for end in [*days, *range(days[-1] - 1, age - 1, -1)]:
            rowset, pack = encoding.commits(first, self.version(end)), f"{self.prefix(end)}01{end:014x}"
            out.put(names, f"packs/{pack[:16]}/01/{pack}", rowset.pack, self.time_ms(end))
            rowsets.append((rowset, bytes.fromhex(pack)))
            first = rowset.last_version + 1
        return rowsets

    def write_data(self, out: Repositories, names: list[str], age: int) -> tuple[Json, Json]:
        rowsets = self.write_packs(out, names, age) if self.records else [(self.seed_rowset, self.seed_pack)]
        prefix, version, rows = self.prefix(age), self.version(age), sum(one.rows for one, _ in rowsets)
        shared = {pack[:8].hex(): one.size for one, pack in rowsets if pack[:8].hex() != prefix}
        totals = {"bytes": sum(one.size for one, _ in rowsets), "files": len(rowsets), "rows": rows, "tablets": 1}
        part = encoding.manifest(self.snapshot(age), prefix, [encoding.tablet(self.table["id"], self.partition, rowsets)], totals)
        [table] = self.info["tables"]
        info = {
            "tables": [table | {"partitions": [table["partitions"][0] | {"id": self.partition["id"], "version": version}]}],
            "manifests": [out.put_hashed(names, f"{self.path(age, 'manifest')}1.", part, self.time_ms(age)) | {"tablets": 1}],
            "totals": totals,
            "shared_prefixes": sorted(shared),
            "reused_bytes": sum(shared.values()),
            "tally": {"rows": [rows]},
        }
        return info, {"tables": [self.table | {"partitions": [self.partition | {"visible_version": version}]}]}

    def write_record(self, out: Repositories, segment: Json, age: int, previous: Json) -> Json:
        number, prefix = previous["number"] + 1, segment["id"]
        at_ms, version = self.commit_ms(age, number), self.version(age) + number
        change: Json = {"at_ms": at_ms, "kind": "INSERT", "label": f"insert_{prefix}{version:016x}"}
        if (age, number) == (1, self.records):
            rowset, partition = self.seed_rowset, self.seed_partition
            change |= {"dropped": [self.partition["id"]], "partitions": [[self.table["id"], partition]]}
        else:
            rowset, partition = encoding.commits(version, version), self.partition
            change["versions"] = {partition["id"]: version}
        content = {"segment": segment, "number": number, "previous": previous, "changes": [change], "next_ids": {}}
        if number > 1 and not self.shape.is_legacy:
            content["earlier_items"] = number - 1
        pack = f"{prefix}{number % 16:02x}{number:014x}"
        body, link = encoding.record(content, [encoding.tablet(self.table["id"], partition, [(rowset, bytes.fromhex(pack) + b"a")])])
        omitted = self.shape.records_per_run - self.records if number == THINNED_RECORDS - 1 else 0
        out.put(ROOTS, f"archive/{prefix}/packs/{pack[16:18]}/{pack}a", rowset.pack, at_ms, omitted)
        out.put(ROOTS, f"archive/{prefix}/records/{number:010}", body, at_ms, omitted)
        return link
