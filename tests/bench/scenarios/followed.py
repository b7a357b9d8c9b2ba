"""A cutover after --follow, with the same recent load in a small database and in one with ten times its rows."""

import argparse
import statistics
import time

from . import pair, report
from .cluster import Site, require
from .table import ROW_BYTES, fill

GROWTH = 10
PARTITIONS = 4
RECENT_ROWS = 1000
MAX_RATIO = 1.5


def measure(site: Site, mib: int) -> tuple[float, float]:
    """Returns the seconds of the whole command, and of its write pause."""
    with pair.start(site) as both:
        both.source.sql("CREATE DATABASE shop")
        table = fill(both.source, mib, PARTITIONS)
        both.begin("follow")
        with both.migrate("--database", "shop", "--follow", "--interval", "1s"):
            both.source.wait_for("the comparison", lambda: (both.next_pass().get("verified") or {}).get("pending") == 0)
        pair.settle(both.source)
        pair.settle(both.target)
        table.load(RECENT_ROWS, ROW_BYTES)
        both.begin("cutover")
        begun = time.monotonic()
        with both.migrate("--database", "shop", "--cutover") as tool:
            both.source.wait_for("the cutover", lambda: tool.poll() is not None)
        seconds, result = time.monotonic() - begun, both.file("report.json")
        require(result["result"] == "cut_over", f"the cutover failed: {result['reason']}")
        rows = sum(one["verified"]["rows_read"] for one in result["passes"])
        require(rows == RECENT_ROWS, f"the cutover has compared {rows} rows, but {RECENT_ROWS} were new")
        table.check(both.target, table.expected())
        return seconds, float(result["pause_seconds"])


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== followed: {RECENT_ROWS:,} new rows in {args.mib} and in {args.mib * GROWTH} MiB, median of {args.rounds}", flush=True)
    small, large = (zip(*(measure(site, mib) for _ in range(args.rounds))) for mib in (args.mib, args.mib * GROWTH))
    for name, small_s, large_s in zip(("whole cutover", "write pause"), map(statistics.median, small), map(statistics.median, large)):
        report.figure(name, f"{small_s:.2f} s when small, {large_s:.2f} s when large")
        report.at_most(f"{name}, large / small", large_s / small_s, MAX_RATIO, " x", 2)
