"""The CPU time of a cluster's processes, and what a profiler needs to attach to them."""

import contextlib
import os
import signal
import sys
import time
from pathlib import Path

from .cluster import Cluster

# utime, stime, cutime and cstime in /proc/<pid>/stat, counted from after the process name.
TIMES = slice(11, 15)


def of_process(pid: int) -> float:
    """Seconds so far, including running and exited children, which are query workers."""
    seconds = 0.0
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        seconds = sum(map(int, fields[TIMES])) / os.sysconf("SC_CLK_TCK")
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                seconds += sum(of_process(int(child)) for child in (thread / "children").read_text().split())
    return seconds


class Stopwatch:
    def __init__(self, cluster: Cluster) -> None:
        self.pids = {node: process.pid for node, process in cluster.processes.items()}
        self.before, self.begun = {node: of_process(pid) for node, pid in self.pids.items()}, time.monotonic()

    def cpu_s(self) -> dict[str, float]:
        return {node: of_process(pid) - self.before[node] for node, pid in self.pids.items()}

    def elapsed_s(self) -> float:
        return time.monotonic() - self.begun


def announce(cluster: Cluster, phase: str) -> None:
    pids = " ".join(f"{node}={process.pid}" for node, process in cluster.processes.items())
    print(f"{time.strftime('%T')} phase: {phase} ({pids})", file=sys.stderr, flush=True)


def keep(cluster: Cluster) -> None:
    announce(cluster, f"kept in {cluster.root} until `kill {os.getpid()}`; MySQL port {cluster.mysql}, HTTP ports {cluster.http}")
    with contextlib.suppress(KeyboardInterrupt):
        signal.pause()
