"""Prices the measured phases, and extends them to a month."""

from collections import Counter
from dataclasses import dataclass, field

from .s3.api import PAGE_KEYS

# Dollars per request on S3 Standard. A bulk deletion is priced as a POST, and a single one is free.
WRITE_PRICE, READ_PRICE = 0.005 / 1000, 0.0004 / 1000
DAYS, HOUR_S = 30, 3600
HOURS = DAYS * 24
# The assumed number of concurrent reads of omitted objects. Their listing pages and bulk deletions count as sequential.
CONCURRENT_READS = 16
# Retention reads up to this many segments a day for the average written database, in each repository;
# see the tests of `retention::chains`.
# Its batches are hours apart, so each measured run is charged an hour's share of them.
CHAIN_SEGMENTS = 64
PHASES = ("expiry", "steady", "run", "drills")


@dataclass(frozen=True)
class Requests:
    # PUT, POST and LIST.
    writes: float = 0
    reads: float = 0

    def __add__(self, other: "Requests") -> "Requests":
        return Requests(self.writes + other.writes, self.reads + other.reads)

    def __sub__(self, other: "Requests") -> "Requests":
        """Never negative."""
        return Requests(max(0, self.writes - other.writes), max(0, self.reads - other.reads))

    def __mul__(self, factor: float) -> "Requests":
        return Requests(self.writes * factor, self.reads * factor)

    def __str__(self) -> str:
        return f"{self.writes:,.0f} PUT, POST or LIST and {self.reads:,.0f} GET or HEAD"

    def dollars(self) -> float:
        return self.writes * WRITE_PRICE + self.reads * READ_PRICE


@dataclass
class Work:
    """The measurements of one phase."""

    counts: Counter[str] = field(default_factory=Counter)
    # See `Api.omitted`.
    omitted: Counter[str] = field(default_factory=Counter)
    # For how long the workload ran.
    loaded_s: float = 0
    commits: int = 0
    drills: int = 0

    def measured(self) -> Requests:
        def total(*operations: str) -> int:
            return sum(count for what, count in self.counts.items() if what.startswith(operations))

        return Requests(total("PUT", "POST", "LIST"), total("GET", "HEAD"))

    def thinned(self) -> Requests:
        """The requests that the omitted records and their packs would have added."""
        return Requests((self.omitted["listed"] + self.omitted["deleted"]) / PAGE_KEYS, self.omitted["read"])

    def thinned_s(self, delay_s: float) -> float:
        return (self.thinned().writes + self.thinned().reads / CONCURRENT_READS) * delay_s


def month(work: dict[str, Work], databases: int, hourly_commits: int) -> dict[str, Requests]:
    expiry, steady, run, drills = (work[phase] for phase in PHASES)
    each_second = steady.measured() * (1 / steady.loaded_s)
    hourly, daily = (one.measured() - each_second * one.loaded_s for one in (run, expiry))
    drilled = 2 * databases * DAYS / drills.drills
    thinned = (run.thinned() + steady.thinned() * (HOUR_S / steady.loaded_s)) * HOURS + (expiry.thinned() - run.thinned()) * DAYS
    return {
        "archiving, its copy, audits and monitoring": each_second * (HOUR_S * HOURS),
        "runs with copy, retention and verification": hourly * HOURS,
        "daily expiry": (daily - hourly) * DAYS,
        "drills": drills.measured() * drilled,
        # The measured run found less than an hour's new records. Each has a pack, and both are in two repositories.
        "verifying the rest of each hour's records (computed)": Requests(reads=4 * max(0, hourly_commits - steady.commits)) * HOURS,
        "omitted records (scaled)": thinned + drills.thinned() * drilled,
    }
