"""The write pause when site C's database is cut over under a writer."""

import threading
from concurrent.futures import ThreadPoolExecutor

from . import pair
from .cluster import require
from .history.days import DATABASE
from .large_figures import Figures
from .meter import Meter
from .pair import Pair
from .rolling import RollingTable, check_rows

LOAD_INTERVAL_S = 1
MAX_PAUSE_S = 10


def write(table: RollingTable, stop: threading.Event) -> None:
    """Loads single rows until the source refuses them."""
    while not stop.wait(LOAD_INTERVAL_S):
        try:
            table.load(1)
        except RuntimeError as error:
            require("read-only" in str(error) or "cut over" in str(error), str(error))
            return


def measure(storage: Meter, table: RollingTable, figures: Figures) -> None:
    with storage.cluster() as target, ThreadPoolExecutor(1) as pool:
        both, stop = Pair(table.cluster, target), threading.Event()
        storage.attach(target)
        pair.protect(target, "new_")
        with both.migrate("--database", DATABASE, "--follow", "--interval", "1s"):
            both.source.wait_for("the comparison", lambda: (both.next_pass().get("verified") or {}).get("pending") == 0)
        pair.settle(both.source)
        pair.settle(target)
        writer = pool.submit(write, table, stop)
        try:
            with storage.phase(both.source, "cutover"), both.migrate("--database", DATABASE, "--cutover", "--max-pause", "1h"):
                both.source.wait_for("the report", lambda: both.file("report.json"))
        finally:
            stop.set()
        writer.result()
        result = both.file("report.json")
        require(result["result"] == "cut_over", f"the cutover failed: {result['reason']}")
        require(result["passes"][-1]["verified"]["rows_read"] > 0, "the last pass had no new rows")
        check_rows(target, table.rows())
    figures.add("cutover, write pause", result["pause_seconds"], " s", 1, MAX_PAUSE_S)
