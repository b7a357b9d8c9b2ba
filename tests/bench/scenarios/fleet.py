"""Many databases of one tiny table each, under one continuous schedule."""

from concurrent.futures import ThreadPoolExecutor

from .cluster import Cluster, require
from .table import Table

INTERVAL_S = 10
ROWS_PER_LOAD = 3
CLIENTS = 4


class Fleet:
    """Each table starts with one load."""

    def __init__(self, cluster: Cluster, databases: int) -> None:
        self.cluster = cluster
        with ThreadPoolExecutor(CLIENTS) as pool:
            self.tables = list(pool.map(self.create, range(databases)))
        self.load()

    def create(self, number: int) -> Table:
        self.cluster.sql(f"CREATE DATABASE shop_{number}")
        return Table(self.cluster, "facts", database=f"shop_{number}")

    def load(self) -> None:
        """One commit in every database."""
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(lambda table: table.load(ROWS_PER_LOAD), self.tables))

    def restore_all(self, cluster: Cluster, repository: str) -> None:
        """Returns when every job has finished."""
        plan = cluster.sql(f"RESTORE ALL DATABASES FROM {repository}")
        restored = sum((row["Action"], row["Type"]) == ("RESTORE", "DATABASE") for row in plan)
        require(restored == len(self.tables), f"RESTORE ALL DATABASES restores {restored} databases: {plan[-3:]}")

        def jobs(activities: str, offset: int = 0) -> object:
            return cluster.sql(f'SHOW PROC "/jobs/list/kind=restore/activity={activities}/offset={offset}/limit=1"')

        def have_finished() -> object:
            failed = jobs("failed,cancelled")
            require(not failed, f"a restore failed: {failed}")
            return jobs("finished", restored - 1)

        cluster.wait_for("all restores", have_finished)

    def check(self, cluster: Cluster) -> None:
        for table in self.tables:
            table.check(cluster, table.expected())
