#!/usr/bin/env python3
"""Writes backup repositories in the layouts of Doris and StarRocks, without either server and without Coffer's code.

    tests/native/generate.py DIR --layout doris-3 --snapshots 3

As a library: change a `Cluster`, and call `Repository.backup` between the changes. Names, infos, tablet headers and segment
trailers follow the upstream sources cited below. Rows, indexes and `__meta` are filler, so no server can restore the result.

Java files are in fe/fe-core/src/main/java/{org/apache/doris,com/starrocks}/backup/ of apache/doris and StarRocks/starrocks.
"""

import argparse
import hashlib
import itertools
import json
import os
import struct
import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

START = datetime(2026, 3, 1, tzinfo=UTC)
MANIFEST = "__starrocks_snapshot_manifest"
# Every `__meta` contains this password, as the definition of an external catalog would.
META_SECRET = "catalog-password-7f3a"
SCHEMA_HASH = 368169781

Json = dict[str, Any]


@dataclass(frozen=True)
class Layout:
    product: str
    release: tuple[int, int, int]
    meta_version: int
    # BackupJobInfo.java: StarRocks leaves the file lists empty since 3.3.1.
    file_lists: bool
    # StarRocks' be/src/runtime/snapshot_loader.cpp: a list of the files in each tablet folder.
    manifests: bool = False

    @property
    def doris(self) -> bool:
        return self.product == "Doris"

    @property
    def has_sub_partitions(self) -> bool:
        return not self.doris and self.release >= (3, 2, 0)


LAYOUTS = {
    "doris-2.1": Layout("Doris", (2, 1, 7), 129, file_lists=True),
    "doris-3": Layout("Doris", (3, 0, 6), 140, file_lists=True),
    "starrocks-2.5": Layout("StarRocks", (2, 5, 22), 92, file_lists=True),
    "starrocks-3.3": Layout("StarRocks", (3, 3, 9), 92, file_lists=False),
    "starrocks-3.5": Layout("StarRocks", (3, 5, 2), 92, file_lists=False),
    "starrocks-manifest": Layout("StarRocks", (3, 5, 2), 92, file_lists=False, manifests=True),
}


def varint(number: int) -> bytes:
    number &= 2**64 - 1
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def message(*fields: tuple[int, int | str | bytes]) -> bytes:
    """A proto2 message. A repeated field is given once per value, since upstream does not pack them."""
    parts = []
    for number, value in fields:
        if isinstance(value, int):
            parts += [varint(number << 3), varint(value)]
        else:
            data = value.encode() if isinstance(value, str) else value
            parts += [varint(number << 3 | 2), varint(len(data)), data]
    return b"".join(parts)


def crc32c_step(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC32C_TABLE = [crc32c_step(byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    value = 0xFFFFFFFF
    for byte in data:
        value = CRC32C_TABLE[(value ^ byte) & 0xFF] ^ value >> 8
    return value ^ 0xFFFFFFFF


def md5(data: bytes) -> str:
    return hashlib.md5(data, usedforsecurity=False).hexdigest()


def with_envelope(body: bytes) -> bytes:
    """Doris' be/src/olap/file_header.h, StarRocks' be/src/storage/protobuf_file.cpp: 40 bytes before the message."""
    return struct.pack("<QIQIQII", 0, 1, 40 + len(body), 0, len(body), zlib.adler32(body), 0) + body


@dataclass(slots=True)
class DataFile:
    """An immutable file of a rowset. Its bytes are derived from the seed, so they need no memory."""

    suffix: str
    seed: str
    size: int
    # Where it was last written, as a source for hard links.
    last_path: str = ""

    def content(self) -> bytes:
        trailer = b""
        if self.suffix.endswith((".dat", ".upt", ".cols")):
            # segment_writer.cpp: SegmentFooterPB (1 version, 3 rows), its length, its CRC32C, the magic number.
            footer = message((1, 1), (3, self.size // 16))
            trailer = footer + struct.pack("<II", len(footer), crc32c(footer)) + b"D0R1"
        return hashlib.shake_128(self.seed.encode()).digest(max(self.size - len(trailer), 8)) + trailer


@dataclass(slots=True)
class Rowset:
    id: str
    versions: tuple[int, int]
    files: list[DataFile]
    remote: bool = False

    def count(self, extension: str) -> int:
        return sum(file.suffix.endswith(extension) for file in self.files)


@dataclass
class Tablet:
    id: int
    rowsets: list[Rowset]


@dataclass
class Partition:
    id: int
    # Tablets by the id in `__part_<id>`: the partition's own, or those of StarRocks' sub-partitions.
    physical: dict[int, list[Tablet]]
    version: int = 1

    @property
    def tablets(self) -> list[Tablet]:
        return [tablet for tablets in self.physical.values() for tablet in tablets]


@dataclass
class Table:
    id: int
    index_id: int
    primary_key: bool
    inverted_index: bool
    partitions: dict[str, Partition] = field(default_factory=dict)


class Cluster:
    """The state of one database. Equal seeds and equal calls give equal bytes."""

    def __init__(self, layout: str, seed: int = 0, database: str = "shop", file_bytes: int = 4096) -> None:
        self.layout, self.seed, self.database, self.file_bytes = LAYOUTS[layout], seed, database, file_bytes
        self.ids = itertools.count(10_001 + seed * 1_000_000)
        self.serials = itertools.count(1)
        self.id = next(self.ids)
        self.tables: dict[str, Table] = {}
        self.views: dict[str, int] = {}

    def create_table(self, name: str, *, primary_key: bool = False, inverted_index: bool = False) -> None:
        """`primary_key` applies only to StarRocks, `inverted_index` only to Doris."""
        doris = self.layout.doris
        self.tables[name] = Table(next(self.ids), next(self.ids), primary_key and not doris, inverted_index and doris)

    def create_view(self, name: str) -> None:
        self.views[name] = next(self.ids)

    def add_partition(self, table: str, name: str, tablets: int = 2, sub_partitions: int = 1) -> None:
        """Spreads the tablets over the sub-partitions, in layouts that have them."""
        count = sub_partitions if self.layout.has_sub_partitions else 1
        own = next(self.ids)
        # StarRocks' BackupJobInfo.java: since 3.4, the first sub-partition has an id of its own, too.
        first = next(self.ids) if self.layout.has_sub_partitions and self.layout.release >= (3, 4, 0) else own
        ids = [first, *(next(self.ids) for _ in range(count - 1))]
        physical: dict[int, list[Tablet]] = {number: [] for number in ids}
        for number in range(tablets):
            # A new tablet has the rowset [0-1], without segments.
            physical[ids[number % count]].append(Tablet(next(self.ids), [Rowset(self.rowset_id(), (0, 1), [])]))
        self.tables[table].partitions[name] = Partition(own, physical)

    def drop_partition(self, table: str, name: str) -> None:
        del self.tables[table].partitions[name]

    def drop_table(self, name: str) -> None:
        del self.tables[name]

    def load(self, table: str, partition: str, segments: int = 1, file_bytes: int | None = None) -> None:
        """Adds a rowset to each tablet of the partition."""
        state = self.tables[table].partitions[partition]
        state.version += 1
        for tablet in state.tablets:
            tablet.rowsets.append(self.rowset(self.tables[table], (state.version, state.version), segments, file_bytes))

    def compact(self, table: str, partition: str) -> None:
        """Replaces each tablet's rowsets by one with new bytes, and as many segments of the same mean size."""
        state = self.tables[table].partitions[partition]
        for tablet in state.tablets:
            sizes = [file.size for rowset in tablet.rowsets for file in rowset.files if file.suffix.endswith(".dat")]
            mean = sum(sizes) // max(len(sizes), 1)
            tablet.rowsets = [self.rowset(self.tables[table], (0, state.version), len(sizes), mean)]

    def clone(self, table: str, partition: str) -> None:
        """snapshot_manager.cpp, convert_rowset_ids: the same bytes under new rowset ids."""
        for tablet in self.tables[table].partitions[partition].tablets:
            tablet.rowsets = [replace(rowset, id=self.rowset_id()) for rowset in tablet.rowsets]

    def cool_down(self, table: str, partition: str) -> None:
        """Doris' snapshot_manager.cpp: a rowset that a storage policy moved stays in the header, without its files."""
        for tablet in self.tables[table].partitions[partition].tablets:
            tablet.rowsets = [replace(rowset, remote=True) for rowset in tablet.rowsets]

    def rowset_id(self) -> str:
        # olap_common.h, RowsetId: format 2, a counter of 56 bits, and the backend's 128-bit id.
        return f"02{next(self.serials):014x}{md5(f'backend {self.seed}'.encode())}"

    def rowset(self, table: Table, versions: tuple[int, int], segments: int, file_bytes: int | None) -> Rowset:
        size, modern = file_bytes or self.file_bytes, self.layout.release >= (3, 0, 0)
        files = [(f"_{number}.dat", size) for number in range(segments)]
        if table.inverted_index:
            # Doris' inverted_index_desc.cpp: one file per index in format V1, one per segment in V2.
            index = "" if modern else f"_{table.index_id + 500}"
            files += [(f"_{number}{index}.idx", size // 8) for number in range(segments)]
        if table.primary_key and versions[0] > 0 and segments:
            # StarRocks' be/src/storage/rowset/rowset.cpp: deleted keys, partial updates and delta column groups.
            files.append(("_0.del", size // 16))
            if modern:
                files += [("_0.upt", size // 8), (f"_0_{versions[1]}_0.cols", size // 8)]
        name = self.rowset_id()
        return Rowset(name, versions, [DataFile(suffix, name + suffix, size) for suffix, size in files])


def rowset_meta(layout: Layout, table: Table, partition_id: int, tablet: Tablet, rowset: Rowset) -> bytes:
    """RowsetMetaPB of gensrc/proto/olap_file.proto."""
    segments, size = rowset.count(".dat"), sum(file.size for file in rowset.files)
    common = message(
        (1, 0),  # numeric rowset id, deprecated
        (2, partition_id),
        (3, tablet.id),
        (5, SCHEMA_HASH),
        (6, 1),  # BETA_ROWSET
        (7, 2),  # VISIBLE
        (8, rowset.versions[0]),
        (9, rowset.versions[1]),
        (11, size // 16),  # rows
        (12, size),
        (17, segments == 0),  # empty
        (18, message((1, -tablet.id), (2, rowset.versions[1]))),  # load id; negative numbers take ten bytes
        (22, segments),
        (23, rowset.id),
    )
    if layout.doris:
        # 24 remote storage, 26 newest write, 51 overlap, 53 and 54 the tablet and rowset that a RESTORE took this one from.
        resource = message((24, "20001")) if rowset.remote else b""
        return common + resource + message((26, -1), (51, 2), (53, tablet.id + 7), (54, rowset.id[::-1]))
    # 51 overlap, 52 first segment id, 53 number of .del files, 54 size of the rows, 57 number of .upt files.
    extra = message((51, 2), (52, rowset.versions[1] * 100), (53, rowset.count(".del")), (54, size))
    return common + extra + (message((57, rowset.count(".upt"))) if table.primary_key and rowset.count(".upt") else b"")


def tablet_header(layout: Layout, table: Table, partition_id: int, tablet: Tablet) -> tuple[str, bytes]:
    """The name and content of the file that lists a tablet's rowsets."""
    rowsets = [rowset_meta(layout, table, partition_id, tablet, rowset) for rowset in tablet.rowsets]
    # TabletMetaPB of olap_file.proto: 1 table, 2 partition, 3 tablet, 4 schema hash, 8 state, 9 schema, 10 rowsets, 14 uid.
    schema = message((1, 0), (2, message((1, 0), (2, "id"), (3, "BIGINT"), (4, 1))))
    head = message((1, table.id), (2, partition_id), (3, tablet.id), (4, SCHEMA_HASH), (8, 1), (9, schema))
    tail = message((14, message((1, -tablet.id), (2, table.id))))
    if not table.primary_key:
        return f"{tablet.id}.hdr", with_envelope(head + message(*((10, rowset) for rowset in rowsets)) + tail)

    # StarRocks' be/src/storage/snapshot_meta.cpp: rowsets, a delete vector per segment, the tablet, the footer, two offsets.
    version = tablet.rowsets[-1].versions[1]
    segments = [
        rowset.versions[1] * 100 + number for rowset in tablet.rowsets for number in range(rowset.count(".dat"))
    ]
    offsets = list(itertools.accumulate(map(len, rowsets), initial=0))
    body = b"".join(rowsets) + b"\x01" * len(segments)
    # SnapshotMetaFooterPB of gensrc/proto/snapshot.proto. Each list ends with an extra entry.
    footer = message(
        (1, 4),  # format
        (2, 2),  # SNAPSHOT_TYPE_FULL
        (3, version),
        *((4, offset) for offset in offsets),
        *((5, segment) for segment in [*segments, -1]),
        *((6, offsets[-1] + number) for number in range(len(segments) + 1)),
        *((7, number) for number in [version] * len(segments) + [-1]),
        (8, len(body)),
    )
    # The tablet's field 10 is empty here; 50 is TabletUpdatesPB.
    edit = message((1, message((1, version))), *((3, rowset.versions[1] * 100) for rowset in tablet.rowsets))
    body += head + tail + message((50, message((1, edit))))
    return "meta", body + footer + struct.pack(">QQ", len(body), len(body) + len(footer) + 16)


def write_with_md5(folder: Path, name: str, content: bytes) -> str:
    """be/src/runtime/snapshot_loader.cpp and Repository.java append the MD5 to each name. Returns that name."""
    stored = f"{name}.{md5(content)}"
    with open(f"{folder}/{stored}", "wb") as file:
        file.write(content)
    return stored


@dataclass
class TabletFolder:
    table: str
    partition: str
    path: Path
    # Names with their MD5, header first, without the manifest. In layouts with file lists, the info shares this list.
    names: list[str]

    @property
    def header(self) -> Path:
        return self.path / self.names[0]

    def files(self, extension: str) -> list[Path]:
        return [self.path / name for name in self.names if name[:-33].endswith(extension)]


@dataclass
class Snapshot:
    label: str
    path: Path
    # As in the info's name, and as RESTORE wants it.
    timestamp: str
    # The info's JSON. After a change, call `finish` again.
    document: Json
    meta_content: bytes
    tablets: list[TabletFolder]
    charset: str

    @property
    def info(self) -> Path:
        return next(self.path.glob("__info_*"))

    @property
    def meta(self) -> Path:
        return next(self.path.glob("__meta.*"))

    def tablet(self, table: str, partition: str) -> TabletFolder:
        return next(tablet for tablet in self.tablets if (tablet.table, tablet.partition) == (table, partition))

    def files(self) -> list[Path]:
        return sorted(path for path in self.path.rglob("*") if path.is_file())

    def size(self) -> int:
        return sum(path.stat().st_size for path in self.files())

    def finish(self) -> None:
        """BackupJob.java uploads the meta and then the info, after all tablets."""
        for old in self.path.glob("__info_*"):
            old.unlink()
        write_with_md5(self.path, "__meta", self.meta_content)
        # BackupJobInfo.java writes through a PrintWriter, which uses the JVM's default charset.
        text = json.dumps(self.document, ensure_ascii=False, separators=(",", ":"))
        write_with_md5(self.path, f"__info_{self.timestamp}", text.encode(self.charset))

    def rewrite(self, path: Path, content: bytes) -> Path:
        """Replaces a tablet's file as if the backend had uploaded `content`: the MD5 is right, also in the info."""
        tablet = next(tablet for tablet in self.tablets if tablet.path == path.parent)
        path.unlink()
        stored = write_with_md5(tablet.path, path.stem, content)
        tablet.names[tablet.names.index(path.name)] = stored
        self.finish()
        return tablet.path / stored


class Repository:
    """A native repository in the folder `location`."""

    def __init__(self, location: Path, layout: str, name: str = "repo", *, palo_prefix: bool = False) -> None:
        """Repository.java. StarRocks keeps the prefix `__palo_` of a repository that already has it."""
        self.location, self.layout, self.name = location, LAYOUTS[layout], name
        self.path = location / f"__{'palo' if self.layout.doris or palo_prefix else 'starrocks'}_repository_{name}"
        self.path.mkdir(parents=True, exist_ok=True)
        info = {"create_time": "2026-02-27 09:30:00", "name": name}
        (self.path / "__repo_info").write_text(json.dumps(info, separators=(",", ":")))

    def backup(
        self,
        cluster: Cluster,
        label: str,
        time: datetime = START,
        *,
        only: Mapping[str, Sequence[str] | None] | None = None,
        metadata_only: bool = False,
        finished: bool = True,
        charset: str = "utf-8",
        link: bool = False,
    ) -> Snapshot:
        """Writes a snapshot.

        `time` is in the frontend's time zone. `only` is the ON clause: tables, each with its partitions or None for all.
        `link` makes hard links to unchanged files of the previous backup, so damage to one is then damage to both.
        """
        layout, path = self.layout, self.path / f"__ss_{label}"
        if metadata_only and not layout.doris:
            raise ValueError("only Doris has METADATA_ONLY")
        path.mkdir()
        content = path / f"__ss_content/__db_{cluster.id}"
        folders: list[TabletFolder] = []
        objects: Json = {}
        for name, table in cluster.tables.items():
            if only is not None and name not in only:
                continue
            partitions = {}
            for partition_name in (only or {}).get(name) or table.partitions:
                partition = table.partitions[partition_name]
                indexes = {}
                for physical_id, tablets in partition.physical.items():
                    # Repository.java, getRepoTabletPathBySnapshotInfo.
                    parent = content / f"__tbl_{table.id}/__part_{physical_id}/__idx_{table.index_id}"
                    lists: dict[int, list[str]] = {tablet.id: [] for tablet in tablets}
                    for tablet in [] if metadata_only else tablets:
                        folder = parent / f"__{tablet.id}"
                        names = self.upload(folder, table, physical_id, tablet, link)
                        folders.append(TabletFolder(name, partition_name, folder, names))
                        if layout.file_lists:
                            lists[tablet.id] = names
                    order = list(lists) if layout.doris else [str(number) for number in lists]
                    index = {"id": table.index_id, "schema_hash": SCHEMA_HASH, "tablets": lists, "tablets_order": order}
                    indexes[physical_id] = {name: index}
                partitions[partition_name] = self.partition_info(partition, indexes)
            objects[name] = {"id": table.id, "partitions": partitions}

        views = {name: number for name, number in cluster.views.items() if only is None or name in only}
        # Repository.java: the frontend's local time, and milliseconds in StarRocks.
        timestamp = f"{time:%Y-%m-%d-%H-%M-%S}" + ("" if layout.doris else f"-{time.microsecond // 1000:03}")
        document = {
            "name": label,
            "database": cluster.database,
            "id": cluster.id,
            "backup_time": round(time.timestamp() * 1000),
            "backup_objects": objects,
            "backup_result": "succeed",
            "meta_version": layout.meta_version,
        }
        if layout.doris:
            document |= doris_fields(layout, views, folders, metadata_only)
        else:
            # BackupJobInfo.java: a view is a table without partitions.
            objects |= {name: {"id": number, "partitions": {}} for name, number in views.items()}
            document["starrocks_meta_version"] = 4 if layout.release >= (3, 0, 0) else 3
        snapshot = Snapshot(label, path, timestamp, document, backup_meta(layout, objects), folders, charset)
        if finished:
            snapshot.finish()
        return snapshot

    def partition_info(self, partition: Partition, indexes: dict[int, Json]) -> Json:
        """BackupJobInfo.java: StarRocks fills `subPartitions` if there are several, and always since 3.4."""
        info: Json = {"id": partition.id, "version": partition.version, "indexes": {}}
        nested = list(indexes) != [partition.id]
        if not nested:
            info["indexes"] = indexes[partition.id]
        if not self.layout.doris:
            info["version_hash"] = 0
        if self.layout.has_sub_partitions:
            info["subPartitions"] = {
                number: {"id": number, "version": partition.version, "indexes": index}
                for number, index in indexes.items()
                if nested
            }
        return info

    def upload(self, folder: Path, table: Table, partition_id: int, tablet: Tablet, link: bool) -> list[str]:
        folder.mkdir(parents=True)
        names = [write_with_md5(folder, *tablet_header(self.layout, table, partition_id, tablet))]
        if not self.layout.doris and self.layout.release >= (3, 1, 0) and not table.primary_key:
            # StarRocks' be/src/storage/snapshot_manager.cpp: every such tablet has one. The message is filler.
            groups = message(*((2, rowset.id) for rowset in tablet.rowsets if rowset.files))
            names.append(write_with_md5(folder, f"{tablet.id}.dcgs_snapshot", with_envelope(groups)))
        for rowset in tablet.rowsets:
            for file in [] if rowset.remote else rowset.files:
                if link and os.path.exists(file.last_path):
                    stored = rowset.id + file.suffix + file.last_path[-33:]
                    os.link(file.last_path, f"{folder}/{stored}")
                else:
                    stored = write_with_md5(folder, rowset.id + file.suffix, file.content())
                file.last_path = f"{folder}/{stored}"
                names.append(stored)
        if self.layout.manifests:
            (folder / MANIFEST).write_text("".join(f"{name[:-33]}\n" for name in names))
        return names


def doris_fields(layout: Layout, views: dict[str, int], folders: list[TabletFolder], metadata_only: bool) -> Json:
    """The fields that only Doris' BackupJobInfo.java has."""
    tablets = [folder.path.name.removeprefix("__") for folder in folders]
    return {
        "content": "METADATA_ONLY" if metadata_only else "ALL",
        "new_backup_objects": {
            "views": [{"id": number, "name": name} for name, number in views.items()],
            "odbc_tables": [],
            "odbc_resources": [],
        },
        **dict(zip(("major_version", "minor_version", "patch_version"), layout.release, strict=True)),
        "tablet_be_map": dict.fromkeys(tablets, 10_000),
        "tablet_snapshot_path_map": dict.fromkeys(tablets, "/storage/snapshot/20260301000000.0.86400"),
    }


def backup_meta(layout: Layout, tables: Iterable[str]) -> bytes:
    """BackupMeta.java: a big-endian length and JSON since version 3; before that, Java's binary layout."""
    text = json.dumps({"tables": list(tables), "password": META_SECRET}).encode()
    return (
        struct.pack(">I", len(text)) + text if layout.release >= (3, 0, 0) else b"\0\0\0\2\0\0\0\4OLAP\xff\xfe" + text
    )


def shop(layout: str, seed: int = 0, file_bytes: int = 4096) -> Cluster:
    """`orders` with partitions p1 to p3, the unpartitioned `users`, and a view. Each partition has two tablets."""
    cluster = Cluster(layout, seed, file_bytes=file_bytes)
    cluster.create_table("orders", inverted_index=True)
    for name in ("p1", "p2", "p3"):
        cluster.add_partition("orders", name, sub_partitions=2 if name == "p1" else 1)
        cluster.load("orders", name, segments=2)
    cluster.create_table("users", primary_key=True)
    # An unpartitioned table has one partition with the table's name.
    cluster.add_partition("users", "users")
    cluster.load("users", "users")
    cluster.create_view("big_orders")
    return cluster


def series(repository: Repository, cluster: Cluster, count: int, *, link: bool = False) -> list[Snapshot]:
    """Daily snapshots `snap_1` to `snap_<count>` from START, each after a load into the last partition of `orders`."""
    snapshots = []
    for day in range(count):
        cluster.load("orders", list(cluster.tables["orders"].partitions)[-1])
        snapshots.append(repository.backup(cluster, f"snap_{day + 1}", START + timedelta(days=day), link=link))
    return snapshots


def bulk(layout: str, partitions: int, tablets: int, segments: int, file_bytes: int, seed: int = 0) -> Cluster:
    """Only `orders`, with partitions p1 and up, and partitions * tablets * segments data files."""
    cluster = Cluster(layout, seed, file_bytes=file_bytes)
    cluster.create_table("orders")
    for number in range(1, partitions + 1):
        cluster.add_partition("orders", f"p{number}", tablets)
        for loaded in range(0, segments, 5):
            cluster.load("orders", f"p{number}", min(5, segments - loaded))
    return cluster


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("dir", type=Path, metavar="DIR", help="the location; the repository is a folder in it")
    add("--layout", required=True, choices=LAYOUTS)
    add("--name", default="repo", help="the repository's name")
    add("--snapshots", type=int, default=1)
    add("--seed", type=int, default=0)
    add("--file-bytes", type=int, default=4096, help="the size of a segment")
    add(
        "--bulk",
        type=int,
        nargs=3,
        metavar=("PARTITIONS", "TABLETS", "SEGMENTS"),
        help="one table of this shape instead of the shop",
    )
    add("--link", action="store_true", help="hard-link unchanged files between snapshots")
    args = parser.parse_args()
    if args.bulk:
        partitions, tablets, segments = args.bulk
        cluster = bulk(args.layout, partitions, tablets, segments, args.file_bytes, args.seed)
    else:
        cluster = shop(args.layout, args.seed, args.file_bytes)
    repository = Repository(args.dir, args.layout, args.name)
    if any(repository.path.glob("__ss_*")):
        parser.error(f"{repository.path} already has snapshots")
    series(repository, cluster, args.snapshots, link=args.link)
    print(repository.path)


if __name__ == "__main__":
    main()
