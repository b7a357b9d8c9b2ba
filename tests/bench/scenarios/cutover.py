"""The write pause when all databases of a cluster are cut over under writers."""

import argparse
import contextlib
import itertools
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from . import meter, pair, report
from .cluster import Site, SqlError, require
from .fleet import Fleet
from .history.generate import CHECKS, generate, seed
from .history.shape import by_days, daily_retention
from .pair import Pair
from .schedule import Schedule

WRITERS = 4
# Each database gets a load this often.
LOAD_INTERVAL_S = 2
RETRY_S = 0.05
READ_ONLY = 1290
MAX_PAUSE_S = 10


@contextlib.contextmanager
def start(site: Site, args: argparse.Namespace) -> Iterator[tuple[Pair, Fleet]]:
    if not args.days:
        with pair.start(site) as both:
            yield both, Fleet(both.source, args.databases)
        return
    with meter.start(site, args) as storage, storage.cluster() as source, storage.cluster() as target:
        shape = by_days(args.databases, 1, 1, daily_retention(args.days), False)
        fleet = seed(storage, source, shape)
        generate(storage, fleet, shape)
        source.restart()
        Schedule(storage, source).alter(CHECKS)
        storage.attach(target)
        pair.protect(target, "new_")
        storage.server.delay_s = storage.delay_s
        yield Pair(source, target), fleet


def write(both: Pair, acknowledged: dict[str, int], stop: threading.Event) -> None:
    """Loads its databases in turn, and sends a refused load to the other cluster with the same label."""
    sides = [both.source, both.target]
    for name in itertools.cycle(list(acknowledged)):
        key = acknowledged[name] + 1
        while not stop.is_set():
            try:
                sides[0].sql(f"INSERT INTO {name}.facts WITH LABEL load{key} VALUES (-1, {key}, '')")
                acknowledged[name] = key
                break
            except SqlError as error:
                require(error.args[0] == READ_ONLY, f"a load into {name} failed: {error}")
                sides.reverse()
                time.sleep(RETRY_S)
        if stop.wait(LOAD_INTERVAL_S / len(acknowledged)):
            return


def run(site: Site, args: argparse.Namespace) -> None:
    storage = f"{args.days} days of history, {args.delay} ms per request" if args.days else "local repositories"
    print(f"== cutover: {args.databases} databases, {storage}", flush=True)
    options, stop = ["--all-databases", *([f"--parallel={args.parallel}"] if args.parallel else [])], threading.Event()
    with start(site, args) as (both, fleet), ThreadPoolExecutor(WRITERS) as pool:
        with both.migrate(*options, "--follow"):
            both.next_pass()
        pair.settle(both.source)
        pair.settle(both.target)
        shares = [{table.database: 0 for table in fleet.tables[at::WRITERS]} for at in range(WRITERS)]
        writers = [pool.submit(write, both, share, stop) for share in shares]
        try:
            with both.migrate(*options, "--cutover"):
                both.source.wait_for("the report", lambda: both.file("report.json"))
        finally:
            stop.set()
        for writer in writers:
            writer.result()
        result, loads = both.file("report.json"), {name: count for share in shares for name, count in share.items()}
        require(result["result"] == "cut_over", f"the cutover failed: {result['reason']}")
        for name, count in loads.items():
            keys = [row["k"] for row in both.target.sql(f"SELECT k FROM {name}.facts WHERE part = -1 ORDER BY k")]
            require(keys == list(range(1, count + 1)), f"{name} has the loads {keys}, but {count} were acknowledged")
    changed = sum(one["passes"][-1]["downloaded_bytes"] > 0 for one in result["databases"])
    report.figure("loads", f"{sum(loads.values()):,} acknowledged, none lost or doubled; {changed} databases changed in their last pass")
    report.at_most("write pause", result["pause_seconds"], MAX_PAUSE_S, " s")
