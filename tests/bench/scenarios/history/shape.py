"""What a history holds. A run's *age* is its number of hours before the *seed*, the cluster's one real run."""

from dataclasses import dataclass

from ..fleet import INTERVAL_S

HOUR_MS = 3_600_000
RECORDS_PER_HOUR = 3600 // INTERVAL_S
# The age of yesterday's last run. The schedule's time zone is chosen to match, so that no day ends during a benchmark.
DAY_END_AGE = 12
KEEP_LAST, KEEP_DAILY, COPY_KEEP_DAILY, ARCHIVE_DAYS = 24, 14, 30, 7
# A thinned segment has this many records after record 0. The middle one represents those that are left out.
THINNED_RECORDS = 3


@dataclass(frozen=True)
class Shape:
    databases: int
    # The first so many databases are written to, and the first `unthinned` have all their records.
    written: int
    unthinned: int
    records_per_run: int
    # The ages of the snapshots, by repository.
    snapshots: dict[str, set[int]]
    oldest_segment: int
    retention: dict[str, str]
    is_legacy: bool

    @property
    def oldest(self) -> int:
        return max(map(max, self.snapshots.values()))

    def records(self, database: int) -> int:
        """The generated records with changes in each of the database's segments."""
        return 0 if database >= self.written else self.records_per_run if database < self.unthinned else THINNED_RECORDS


def daily_retention(days: int, extra_days: int = 0) -> dict[str, str]:
    """The recommended retention, cut down to what a history of so many days has filled."""
    return {
        "continuous_retention": f"{min(ARCHIVE_DAYS, days - 2) + extra_days} DAY",
        "keep_last": str(KEEP_LAST),
        "keep_daily": str(min(KEEP_DAILY, days) + extra_days),
        "copy_keep_daily": str(min(COPY_KEEP_DAILY, days) + extra_days),
    }


def by_days(databases: int, written: int, unthinned: int, retention: dict[str, str], is_legacy: bool) -> Shape:
    def daily(rule: str) -> set[int]:
        return {DAY_END_AGE + 24 * day for day in range(int(retention[rule]) - 1)}

    snapshots = {"safe": daily("keep_daily") | set(range(1, KEEP_LAST)), "offsite": daily("copy_keep_daily")}
    oldest_segment = DAY_END_AGE + 24 * int(retention["continuous_retention"].split()[0])
    return Shape(databases, written, unthinned, RECORDS_PER_HOUR, snapshots, oldest_segment, retention, is_legacy)


def by_runs(databases: int, runs: int, records: int, is_legacy: bool) -> Shape:
    """Both repositories keep this many runs, including the seed. One database is written to."""
    retention = {"continuous_retention": f"{ARCHIVE_DAYS} DAY", "keep_last": str(runs), "copy_keep_last": str(runs)}
    ages = set(range(1, runs))
    return Shape(databases, 1, 1, records, {"safe": ages, "offsite": ages}, runs - 1, retention, is_legacy)
