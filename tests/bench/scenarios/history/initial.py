"""A snapshot of site C's table with one compacted file per tablet. Restoring it is much faster than loading every hour."""

import time

from ..s3.bucket import Object
from ..stored import ROOT
from . import encoding
from .days import COLUMNS, DATABASE, TABLE, Days, parquet, summary
from .encoding import FIRST_VERSION, Json, checksum, numbers, to_json
from .series import utc

LABEL, PREFIX, TABLE_ID = "initial", "0" * 16, 1


def objects(days: Days) -> list[Object]:
    now_s, found = int(time.time()), list[Object]()
    snapshot = {"label": LABEL, "timestamp": utc("%Y-%m-%d-%H-%M-%S", now_s)}

    def put(kind: str, body: bytes, number: str = "") -> Json:
        name = f"__{kind}_{snapshot['timestamp']}.{number}{checksum(body)}"
        found.append(Object(f"{ROOT}__ss_{LABEL}/{name}", body))
        return {"name": name, "bytes": len(body)}

    partitions, tablets, totals = [], [], dict.fromkeys(("bytes", "files", "rows", "tablets"), 0)
    for day, hours in days.partitions(days.seed_hour).items():
        partitions.append(partition := days.partition(day, hours, (day + 1) * (days.buckets + 1)))
        pack, blobs = encoding.packed([parquet([(day, key, hour) for hour in hours]) for key in days.keys])
        pack_id, version = f"{PREFIX}00{day:014x}", partition["visible_version"]
        found.append(Object(f"{ROOT}packs/{PREFIX}/00/{pack_id}", pack))
        for tablet, blob in zip(partition["tablets"], blobs):
            rowset = encoding.rowset_field(FIRST_VERSION, version, len(hours), blob, bytes.fromhex(pack_id))
            tablets.append(numbers(1, tablet, TABLE_ID, partition["id"], version, len(hours)) + rowset)
            for name, more in zip(totals, (blob.length, 1, len(hours), 1)):
                totals[name] += more
    table = {
        "id": TABLE_ID,
        "name": TABLE,
        "schema": {"columns": [{"name": name, "kind": "big_int", "nullable": False, "key": name != COLUMNS[-1]} for name in COLUMNS]},
        "partition_columns": [COLUMNS[0]],
        "buckets": days.buckets,
        "bucket_columns": [COLUMNS[1]],
        "properties": {"replication_num": "1"},
        "partitions": partitions,
    }
    common = {"format": 1, "pack_prefix": PREFIX}
    info = {
        "backup_time_ms": now_s * 1000,
        "database": DATABASE,
        "database_id": 1,
        "cluster_id": "generated",
        "content": "ALL",
        "tables": [summary(table)],
        "meta": put("meta", to_json(common | {"tables": [table]})),
        "manifests": [put("manifest", encoding.manifest(snapshot, PREFIX, tablets, totals), "1.") | {"tablets": len(tablets)}],
        "totals": totals,
        "shared_prefixes": [],
    }
    put("info", to_json(common | snapshot | info))
    return found
