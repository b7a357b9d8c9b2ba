"""Two clusters with the recommended schedule, and runs of `cofferctl migrate` between them."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from launcher import HOST

from .cluster import Cluster, Site, require

CONCEPTS = Path(__file__).parents[3] / "docs/concepts.md"


def protect(cluster: Cluster, prefix: str = "") -> None:
    """Creates the recommended schedule, with this prefix before the names of its repositories."""
    statement = CONCEPTS.read_text().split("## The recommended schedule")[1].split("```sql")[1].split(";")[0]
    for name in ("safe", "offsite"):
        cluster.attach(prefix + name)
        statement = statement.replace(name, prefix + name)
    cluster.sql(statement)


def settle(cluster: Cluster) -> None:
    """Waits until the archive, its copy and the drills have nothing to do."""
    cluster.wait_for_archive()
    cluster.wait_for("the drills", lambda: all(job["State"] in ("FINISHED", "CANCELLED") for job in cluster.sql("SHOW VERIFY")))


class Pair:
    def __init__(self, source: Cluster, target: Cluster) -> None:
        self.source, self.target = source, target

    @contextlib.contextmanager
    def migrate(self, *options: str) -> Iterator[subprocess.Popen[bytes]]:
        clusters = ["--from", f"{HOST}:{self.source.mysql}", "--to", f"{HOST}:{self.target.mysql}"]
        command = [str(self.source.programs / "cofferctl"), "migrate", *clusters, "--repository", "safe", "--dir", str(self.source.root)]
        with (self.source.root / "migrate.log").open("a") as log, subprocess.Popen([*command, *options], stdout=log, stderr=log) as tool:
            try:
                yield tool
            finally:
                self.source.note_memory(tool.pid)
                tool.kill()

    def begin(self, phase: str) -> None:
        self.source.begin(f"source, {phase}")
        self.target.begin(f"target, {phase}")

    def file(self, name: str) -> dict[str, Any]:
        path = self.source.root / name
        return dict(json.loads(path.read_text())) if path.exists() else {}

    def next_pass(self) -> dict[str, Any]:
        """Waits for the end of a pass of --follow, and returns its status."""
        before = self.file("status.json").get("passes", 0)
        self.source.wait_for("a pass", lambda: self.file("status.json").get("passes", 0) > before)
        status = self.file("status.json")
        require(status["state"] != "failed", f"a pass failed: {status}")
        return status


@contextlib.contextmanager
def start(site: Site) -> Iterator[Pair]:
    with site.repository() as safe, site.cluster(safe, attach=False) as source, site.cluster(safe, attach=False) as target:
        protect(source)
        protect(target, "new_")
        target.attach()
        yield Pair(source, target)
