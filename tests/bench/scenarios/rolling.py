"""Site C's table in a real cluster. It remembers what was loaded into it."""

from collections.abc import Iterable

from .cluster import Cluster, require
from .history import initial
from .history.days import DATABASE, TABLE, Days, Row
from .history.generate import generate_with, start_schedule
from .history.large import LargeDatabase
from .history.shape import Shape
from .meter import Meter

NAME = f"{DATABASE}.{TABLE}"
SUMS = "COUNT(*), SUM(k), SUM(written), SUM(k * written)"


def rows_at(days: Days, hour: int) -> Iterable[Row]:
    return ((day, key, one) for day, hours in days.partitions(hour).items() for one in hours for key in days.keys)


def check_rows(cluster: Cluster, rows: Iterable[Row]) -> None:
    """Compares sums over every column, day by day."""
    expected: dict[int, list[int]] = {}
    for day, key, hour in rows:
        expected[day] = [total + more for total, more in zip(expected.get(day, [0] * 4), (1, key, hour, key * hour))]
    answer = cluster.sql(f"SELECT part, {SUMS} FROM {NAME} GROUP BY part")
    found = {day: sums for day, *sums in (map(int, row.values()) for row in answer)}
    require(found == expected, f"wrong rows in {NAME}: found {found}, expected {expected}")


class RollingTable:
    """Starts with the rows of the seed's hour, which it restores from `safe`."""

    def __init__(self, storage: Meter, cluster: Cluster, days: Days) -> None:
        self.storage, self.cluster, self.days = storage, cluster, days
        self.hour, self.kept = days.seed_hour, list(days.partitions(days.seed_hour))
        self.added: list[Row] = []
        storage.bucket.put_all(objects := initial.objects(days))
        cluster.sql(f"CREATE DATABASE {DATABASE}")
        cluster.restore(f"SNAPSHOT {DATABASE}.{initial.LABEL} FROM safe")
        for one in objects + storage.bucket.below(objects[-1].key.rpartition("/")[0] + "/"):
            storage.bucket.delete(one.key)

    def generate_past(self, shape: Shape) -> LargeDatabase:
        """Starts the schedule, and leaves the cluster stopped."""
        start_schedule(self.storage, self.cluster, shape)
        return generate_with(self.storage, self.cluster, shape, lambda out, seeds: [LargeDatabase(out, *seeds[DATABASE], self.days)])[0]

    def load(self, tablets: int | None = None) -> None:
        """One commit, with a row for so many tablets of the newest partition, or for all."""
        self.hour += 1
        rows = [(self.kept[-1], key, self.hour) for key in self.days.keys[:tablets]]
        self.cluster.stream_load(DATABASE, TABLE, b"".join(b"%d\t%d\t%d\n" % row for row in rows))
        self.added += rows

    def begin_day(self) -> None:
        self.kept.append(day := self.kept[-1] + 1)
        self.cluster.sql(f'ALTER TABLE {NAME} ADD PARTITION p{day} VALUES [("{day}"), ("{day + 1}"))')
        if len(self.kept) > self.days.kept:
            self.cluster.sql(f"ALTER TABLE {NAME} DROP PARTITION p{self.kept.pop(0)} FORCE")

    def rows(self, wanted: Iterable[int] | None = None) -> Iterable[Row]:
        """Those of some days, or of all."""
        days = set(self.kept if wanted is None else wanted)
        return (row for rows in (rows_at(self.days, self.days.seed_hour), self.added) for row in rows if row[0] in days)
