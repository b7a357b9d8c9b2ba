"""The bytes of data packs that a pass of scheduled verification reads at site C, as the server sees them."""

from collections import Counter
from collections.abc import Callable

from . import pack_traffic, report
from .cluster import require, timed
from .large_figures import Figures
from .meter import Meter
from .schedule import RUNS_PER_PASS, Run, Schedule
from .stored import ROOTS

MAX_READ_RATIO = 1.1
# SHOW VERIFY rounds each job's share.
WHOLE_PASS = 0.999


def measure(storage: Meter, schedule: Schedule, hour: Callable[[], Run], turns: int, weekly_bytes: int, figures: Figures) -> None:
    """`hour` loads and runs. A week adds `weekly_bytes` to the snapshots and archives of both repositories together."""
    # A job that follows a whole period reads everything, so the next one begins a pass.
    schedule.alter({"verify_every": "1 SECOND"})
    schedule.alter({"verify_every": f"{int(timed(hour) * turns)} SECOND"})
    stored = {key: len(one.body) for key, one in list(storage.bucket.objects.items()) if pack_traffic.is_data_pack(key)}
    shares, runs = dict.fromkeys(ROOTS, 0.0), Counter[str]()
    read, added = Counter[str](), Counter[str]()
    while unfinished := [name for name, share in shares.items() if share < WHOLE_PASS]:
        with pack_traffic.watch(storage.server) as traffic:
            result = hour()
        # The copy reads in `safe` what it writes to `offsite`.
        for key, size in traffic.written.items():
            if key.startswith(ROOTS["offsite"]):
                traffic.read[key.replace(ROOTS["offsite"], ROOTS["safe"])] -= size
        for name in unfinished:
            shares[name] += result.verified_hours[name] / RUNS_PER_PASS
            runs[name] += 1
            read.update({key: size for key, size in traffic.read.items() if key.startswith(ROOTS[name])})
            added.update({key: size for key, size in traffic.written.items() if key.startswith(ROOTS[name])})
    # A lock can keep a segment that no snapshot leads to, and which is therefore not verified.
    unread = [key for key in stored if "/archive/" not in key and key in storage.bucket.objects and read[key] <= 0]
    require(not unread, f"the pass has not read {len(unread)} packs, such as {unread[:3]}")
    old, new, size = sum(read[key] for key in stored), sum(read[key] for key in added), sum(stored.values())
    report.figure("verification, runs of the pass", ", ".join(f"{count} in {name}" for name, count in runs.items()))
    figures.add("verification, reads of each stored byte", old / size, digits=2, grows=False)
    figures.add("verification, reads of each added byte", new / added.total(), digits=2, grows=False)
    ratio = (old + weekly_bytes * new / added.total()) / (size + weekly_bytes)
    figures.add("verification, bytes read / bytes stored and added in a week", ratio, digits=2, limit=MAX_READ_RATIO, grows=False)
