"""The snapshots and segments of site C's database.

The seed's snapshot is generated anew, so that it names each hour's files where the real one had the backends' compacted ones.
The cluster's next backup builds on it. Parts evolve from one stored snapshot to the next, as if there had been none between.
"""

from typing import NamedTuple

from ..s3.bucket import Bucket, Lock, Object
from ..s3.log import REPOSITORY, kind
from ..stored import ROOT, ROOTS
from . import encoding, layers
from .days import Days, one_row, summary
from .decoding import Snapshot, pack_path
from .encoding import FIRST_VERSION, Blob, Json, checksum, numbers, to_json
from .layers import CATALOG_PART, LAYERED_FORMAT, MAX_PLAIN_META_BYTES, Part, Tablet
from .repositories import Repositories
from .series import ID_OFFSET, Archived

LOCKED_KINDS = ("info", "meta", "manifest", "pack", "record", "archive pack")
# The folders of a job, without those of metadata packs.
LANES = 254


class Hour(NamedTuple):
    """The files of one load."""

    packs: list[bytes]
    # By bucket: the number of the file's pack and its place there, and its rowset in a snapshot.
    places: list[tuple[int, Blob]]
    rowsets: list[bytes]
    size: int


def pack_id(prefix: str, number: int) -> str:
    return f"{prefix}{number % LANES:02x}{checksum(f'{prefix} {number}'.encode())[:14]}"


class LargeDatabase(Archived):
    def __init__(self, out: Repositories, seed: Object, meta: Object, days: Days) -> None:
        super().__init__(out, seed, meta, records=1)
        self.days, self.hours = days, dict[int, Hour]()
        self.meta = Snapshot(out.bucket, ROOT, self.info).meta()
        self.meta.pop("pack_prefix", None)
        [self.table] = self.meta["tables"]
        self.real_partitions = {one["name"]: one for one in self.table["partitions"]}
        # Of the last generated snapshot.
        self.loaded: dict[int, range] = {}
        self.parts: list[Part] = []
        self.catalog: Part | None = None
        # The content and the age of each metadata pack.
        self.metadata: dict[str, tuple[bytes, int]] = {}
        # By repository, the age of the newest snapshot that names each hour's packs, and each metadata pack.
        self.hour_uses: dict[str, dict[int, int]] = {name: {} for name in ROOTS}
        self.metadata_uses: dict[str, dict[str, int]] = {name: {} for name in ROOTS}
        # The time of that snapshot, by the pack's key.
        self.used_ms: dict[str, int] = {}

    def prefix(self, age: int) -> str:
        return super().prefix(age) if age else str(self.info["pack_prefix"])

    def snapshot(self, age: int) -> Json:
        return super().snapshot(age) if age else {field: self.info[field] for field in ("label", "timestamp")}

    def partition(self, day: int, hours: range) -> Json:
        generated = self.days.partition(day, hours, ID_OFFSET + day * (self.days.buckets + 1))
        real = self.real_partitions.get(generated["name"], generated)
        return generated | {"id": real["id"], "tablets": real["tablets"]}

    def files(self, hour: int) -> Hour:
        if hour not in self.hours:
            days, packs, places = self.days, list[bytes](), list[tuple[int, Blob]]()
            for number, buckets in enumerate(days.packs(hour)):
                pack, blobs = encoding.packed([one_row((days.day(hour), days.keys[bucket], hour)) for bucket in buckets])
                packs.append(pack)
                places += [(number, blob) for blob in blobs]
            ids = [bytes.fromhex(pack_id(self.prefix(days.seed_hour - hour), number)) for number in range(len(packs))]
            self.hours[hour] = Hour(packs, places, self.rowsets(hour, places, ids), sum(blob.length for _, blob in places))
        return self.hours[hour]

    def rowsets(self, hour: int, places: list[tuple[int, Blob]], ids: list[bytes]) -> list[bytes]:
        version = FIRST_VERSION + hour % self.days.hours_per_day
        return [encoding.rowset_field(version, version, 1, blob, ids[number]) for number, blob in places]

    def tablet(self, partition: Json, bucket: int, rowsets: list[bytes]) -> bytes:
        ids = partition["tablets"][bucket], self.table["id"], partition["id"]
        return numbers(1, *ids, partition["visible_version"], len(rowsets)) + b"".join(rowsets)

    def write_snapshots(self, out: Repositories) -> None:
        for root in ROOTS.values():
            for old in out.bucket.below(f"{root}__ss_{self.info['label']}/") + out.bucket.below(f"{root}packs/"):
                out.bucket.delete(old.key)
        for age in sorted(set().union([0], *self.shape.snapshots.values()), reverse=True):
            self.write_snapshot(out, [name for name, ages in self.shape.snapshots.items() if age in ages or not age], age)
        for name in ROOTS:
            for hour, last_age in self.hour_uses[name].items():
                age = self.days.seed_hour - hour
                for number, body in enumerate(self.files(hour).packs):
                    self.put_pack(out, name, pack_id(self.prefix(age), number), body, age, last_age)
            for pack, last_age in self.metadata_uses[name].items():
                self.put_pack(out, name, pack, *self.metadata[pack], last_age)

    def put_pack(self, out: Repositories, name: str, pack: str, body: bytes, age: int, last_age: int) -> None:
        out.put([name], pack_path(pack), body, self.time_ms(age))
        self.used_ms[ROOTS[name] + pack_path(pack)] = self.time_ms(last_age)

    def next_parts(self, loaded: dict[int, range], partitions: dict[int, Json]) -> dict[int, Part]:
        """By number. The catalog part is left to the caller."""

        def record(tablet: Tablet) -> bytes | None:
            day, bucket = tablet
            if day not in loaded:
                return None
            return self.tablet(partitions[day], bucket, [self.files(hour).rowsets[bucket] for hour in loaded[day]])

        changed = {day for day in self.loaded if loaded.get(day) != self.loaded[day]}
        new = [(day, bucket) for day in loaded if day not in self.loaded for bucket in range(self.days.buckets)]
        self.parts, self.loaded = layers.merge(self.parts, changed, new, record), loaded
        return dict(enumerate(self.parts, 1))

    def write_data(self, out: Repositories, names: list[str], age: int) -> tuple[Json, Json]:
        loaded, prefix = self.days.partitions(self.days.seed_hour - age), self.prefix(age)
        partitions = {day: self.partition(day, hours) for day, hours in loaded.items()}
        table = self.table | {"partitions": sorted(partitions.values(), key=lambda one: one["id"])}
        parts = self.next_parts(loaded, partitions)
        meta: Json = {"tables": [table]}
        if len(content := to_json(self.meta | meta)) > MAX_PLAIN_META_BYTES:
            self.catalog = parts[CATALOG_PART] = layers.successor(self.catalog, content, [])
            meta = {"format": LAYERED_FORMAT, "tables": []}
        self.metadata |= {pack: (body, age) for pack, body in layers.pack_new_layers(list(parts.values()), prefix).items()}
        metadata = [pack for part in parts.values() for layer in part.layers for pack in layer.packs]
        sizes = {hour: self.files(hour).size for hours in loaded.values() for hour in hours}
        for name in names:
            self.hour_uses[name] |= dict.fromkeys(sizes, age)
            self.metadata_uses[name] |= dict.fromkeys(metadata, age)
        manifests, files = [], len(sizes) * self.days.buckets
        for number, part in parts.items():
            body, stem = part.encode(self.snapshot(age), prefix, number), f"{self.path(age, 'manifest')}{number}."
            manifests.append(out.put_hashed(names, stem, body, self.time_ms(age)) | {"tablets": len(part.tablets)})
        jobs = {self.prefix(self.days.seed_hour - hour) for hour in sizes} | {pack[:16] for pack in metadata}
        info = {
            "format": LAYERED_FORMAT,
            "tables": [summary(table)],
            "manifests": manifests,
            "totals": {"bytes": sum(sizes.values()), "files": files, "rows": files, "tablets": len(loaded) * self.days.buckets},
            "shared_prefixes": sorted(jobs - {prefix}),
            "reused_bytes": sum(sizes.values()) - sizes[self.days.seed_hour - age],
            "tally": {"rows": [(one["visible_version"] + 1 - FIRST_VERSION) * self.days.buckets for one in table["partitions"]]},
        }
        return info, meta

    def write_record(self, out: Repositories, segment: Json, age: int, previous: Json) -> Json:
        """The load that leads to the next snapshot. A day's first also adds its partition, and drops the oldest."""
        hour, at_ms, prefix = self.days.seed_hour - age + 1, self.commit_ms(age, 1), segment["id"]
        before, after, day = self.days.partitions(hour - 1), self.days.partitions(hour), self.days.day(hour)
        partition, files = self.partition(day, after[day]), self.files(hour)
        change: Json = {"at_ms": at_ms, "kind": "STREAM LOAD", "label": f"load_{hour}"}
        if day in before:
            change["versions"] = {partition["id"]: partition["visible_version"]}
        else:
            change["partitions"] = [[self.table["id"], partition]]
            change["dropped"] = [self.partition(old, hours)["id"] for old, hours in before.items() if old not in after]
        ids = [pack_id(prefix, number) for number in range(len(files.packs))]
        for pack, content in zip(ids, files.packs):
            out.put(ROOTS, f"archive/{prefix}/packs/{pack[16:18]}/{pack}a", content, at_ms)
        rowsets = self.rowsets(hour, files.places, [bytes.fromhex(pack) + b"a" for pack in ids])
        tablets = [self.tablet(partition, bucket, [rowset]) for bucket, rowset in enumerate(rowsets)]
        body, link = encoding.record({"segment": segment, "number": 1, "previous": previous, "changes": [change], "next_ids": {}}, tablets)
        out.put(ROOTS, f"archive/{prefix}/records/{1:010}", body, at_ms)
        return link

    def lock(self, bucket: Bucket, period_s: int) -> None:
        """Locks the generated objects of both repositories, each for the period after its last use."""
        for one in bucket.objects.values():
            if not one.lock and kind(REPOSITORY.sub("", one.key)) in LOCKED_KINDS:
                one.lock = Lock("GOVERNANCE", self.used_ms.get(one.key, one.modified_s * 1000) // 1000 + period_s)
