"""A table of generated rows that remembers what was loaded into it."""

import base64
import functools
import itertools
import random
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from .cluster import Cluster, require

MIB = 1 << 20
ROW_BYTES = 1000
SMALL_ROW_BYTES = 20
NOISE_BYTES = 64 * MIB
SAMPLE_ROWS = 4000
BULK_WRITERS = 2


@functools.cache
def noise() -> bytes:
    """Random text that rows are cut from, so that the client needs little CPU time."""
    return base64.b64encode(random.Random(0).randbytes(NOISE_BYTES * 3 // 4))


class Digest(NamedTuple):
    rows: int
    key_sum: int
    text_bytes: int
    largest_text: str


class Table:
    def __init__(self, cluster: Cluster, name: str, partitions: int = 1, buckets: int = 1, database: str = "shop") -> None:
        self.cluster, self.database, self.name = cluster, database, name
        # The partition and digest of each acknowledged load.
        self.loads: list[tuple[int, Digest]] = []
        self.first_keys, self.noise = itertools.count(0, 1 << 24), noise()
        ranges = ", ".join(f'PARTITION p{n} VALUES LESS THAN ("{n + 1}")' for n in range(partitions))
        cluster.sql(
            f"CREATE TABLE {database}.{name} (part INT NOT NULL, k BIGINT NOT NULL, note VARCHAR({ROW_BYTES})) "
            f"DUPLICATE KEY (part, k) PARTITION BY RANGE (part) ({ranges}) DISTRIBUTED BY HASH (k) BUCKETS {buckets} "
            'PROPERTIES ("replication_num" = "1")'
        )

    def load(self, rows: int = 1, row_bytes: int = SMALL_ROW_BYTES, partition: int = 0) -> None:
        """One commit. Threads may call this concurrently."""
        self.load_partitions([partition], rows, row_bytes)

    def load_partitions(self, partitions: Sequence[int], rows: int, row_bytes: int = SMALL_ROW_BYTES) -> None:
        """One commit, with the same rows for each partition."""
        first, offset = next(self.first_keys), random.randrange(NOISE_BYTES)
        keys = range(first, first + rows)
        starts = ((offset + n * row_bytes) % (NOISE_BYTES - row_bytes) for n in range(rows))
        texts = [self.noise[start : start + row_bytes] for start in starts]
        body = b"".join(b"%d\t%d\t%b\n" % (partition, *row) for partition in partitions for row in zip(keys, texts))
        self.cluster.stream_load(self.database, self.name, body)
        digest = Digest(rows, sum(keys), rows * row_bytes, max(texts).decode())
        self.loads.extend([(partition, digest) for partition in partitions])

    def expected(self, partition: int | None = None) -> Digest:
        """The digest of the rows loaded so far."""
        rows, keys, sizes, texts = zip(*(digest for part, digest in self.loads if partition in (None, part)))
        return Digest(sum(rows), sum(keys), sum(sizes), max(texts))

    def check(self, cluster: Cluster, expected: Digest, partition: int | None = None) -> None:
        """Reads every column of the table, or of one partition, on any cluster."""
        if partition is None:
            cluster.begin("full scan that checks the rows")
        where = "" if partition is None else f" WHERE part = {partition}"
        [row] = cluster.sql(f"SELECT COUNT(*), SUM(k), SUM(LENGTH(note)), MAX(note) FROM {self.database}.{self.name}{where}")
        *numbers, text = row.values()
        found = (*(int(number or 0) for number in numbers), text)
        require(found == expected, f"wrong rows in {self.name}{where}: found {found}, expected {expected}")

    def check_backup(self, label: str, repository: str) -> None:
        """Replaces the table with that of a snapshot, which must have all its rows."""
        self.cluster.sql(f"DROP TABLE {self.database}.{self.name} FORCE")
        self.cluster.restore(f"SNAPSHOT {self.database}.{label} FROM {repository} ON ({self.name})")
        self.check(self.cluster, self.expected())

    def stored_bytes(self) -> int:
        """The size of the tablets, each of which must have had one load."""

        def sizes() -> Sequence[int]:
            return [int(row["LocalDataSize"]) for row in self.cluster.sql(f"SHOW TABLETS FROM {self.database}.{self.name}")]

        self.cluster.wait_for("the sizes of the tablets", lambda: min(sizes()) > 0)
        return sum(sizes())


def fill(cluster: Cluster, mib: int, partitions: int) -> Table:
    """A table of about this stored size. A sample tells how well its rows compress."""
    sample = Table(cluster, "probe")
    sample.load(SAMPLE_ROWS, ROW_BYTES)
    rows = mib * MIB * SAMPLE_ROWS // (sample.stored_bytes() * partitions) + 1
    cluster.sql("DROP TABLE shop.probe FORCE")
    table = Table(cluster, "facts", partitions)
    with ThreadPoolExecutor(BULK_WRITERS) as pool:
        list(pool.map(lambda partition: table.load(rows, ROW_BYTES, partition), range(partitions)))
    return table
