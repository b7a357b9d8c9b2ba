"""What the passes of a standby add to the repositories."""

import argparse
import contextlib
import os
import statistics
from pathlib import Path

from . import pair, report
from .cluster import Site
from .table import ROW_BYTES, fill

PARTITIONS = 4
MAX_IDLE_KIB = 16
MAX_FACTOR = 3


def sizes(folder: Path) -> dict[Path, int]:
    found = {}
    for path in (Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
        with contextlib.suppress(FileNotFoundError):
            found[path] = path.stat().st_size
    return found


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== standby: {args.mib} MiB in {PARTITIONS} partitions", flush=True)
    with pair.start(site) as both:
        both.begin("setup")
        both.source.sql("CREATE DATABASE shop")
        table, storage = fill(both.source, args.mib, PARTITIONS), both.source.repository.parent
        both.begin("first pass and drills")
        with both.migrate("--database", "shop", "--follow", "--interval", "3s"):
            both.next_pass()
            pair.settle(both.source)
            pair.settle(both.target)
            both.begin("later passes")
            both.next_pass()
            before, added = sizes(storage), dict[Path, int]()
            for _ in range(args.rounds):
                both.next_pass()
                added |= {path: size for path, size in sizes(storage).items() if path not in before}
            data = sum(size for path, size in added.items() if "packs" in path.parts)
            report.at_most("idle passes, data bytes in all four repositories", data, 0, digits=0)
            report.at_most("an idle pass, metadata", (sum(added.values()) - data) / args.rounds / 1024, MAX_IDLE_KIB, " KiB")
            factors = []
            for _ in range(args.rounds):
                size, before = both.next_pass()["pass"]["bytes"], sizes(storage / "new_safe")
                table.load(table.expected().rows // 100, ROW_BYTES)
                both.next_pass()
                loaded = both.next_pass()["pass"]["bytes"] - size
                both.target.wait_for_archive()
                factors.append(sum(size for path, size in sizes(storage / "new_safe").items() if path not in before) / loaded)
            report.at_most("after a 1% load, bytes in the target's repository / the load's", statistics.mean(factors), MAX_FACTOR, digits=2)
        with site.cluster(both.source.repository, attach=False) as recovered:
            recovered.attach("new_safe")
            recovered.restore("DATABASE shop FROM new_safe")
            table.check(recovered, table.expected())
