"""The time of a pass with one changed partition, by the number of tablets."""

import argparse
import statistics

from . import pair, report
from .cluster import Site
from .table import Table

BUCKETS = 20
ROWS_PER_TABLET = 10
MAX_RATIO = 3


def measure(site: Site, tablets: int, rounds: int) -> float:
    with pair.start(site) as both:
        both.begin("setup")
        both.source.sql("CREATE DATABASE shop")
        table, times = Table(both.source, "facts", tablets // BUCKETS, BUCKETS), list[float]()
        for partition in range(tablets // BUCKETS):
            table.load(ROWS_PER_TABLET * BUCKETS, partition=partition)
        both.begin("first pass and drills")
        with both.migrate("--database", "shop", "--follow", "--interval", "3s"):
            both.next_pass()
            pair.settle(both.source)
            pair.settle(both.target)
            both.begin("later passes")
            both.next_pass()
            while len(times) < rounds:
                table.load(ROWS_PER_TABLET * BUCKETS)
                if (last := both.next_pass()["pass"])["downloaded_bytes"]:
                    times.append(last["seconds"])
            both.next_pass()
        table.check(both.target, table.expected())
    report.figure(f"a pass at {tablets:,} tablets", f"{statistics.median(times):.3f} s (median of {' '.join(f'{s:.3f}' for s in times)})")
    return statistics.median(times)


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== passes: partitions of {BUCKETS} tablets, of which one has changed", flush=True)
    # The first drills of the larger table take minutes.
    site.timeout_s = args.timeout
    few, many = (measure(site, tablets, args.rounds) for tablets in args.tablets)
    report.at_most(f"time at {args.tablets[1]:,} / at {args.tablets[0]:,}", many / few, MAX_RATIO, digits=2)
