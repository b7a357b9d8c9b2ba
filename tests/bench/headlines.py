"""The rows of the table that opens docs/benchmarks.md. Their figures move there from the tables of their sections."""

import re
from typing import NamedTuple

import layout
from tables import Table


class Headline(NamedTuple):
    title: str
    # For each figure, a pattern for the first cell of its row, and how to show the second.
    figures: dict[str, str]

    def take(self, tables: list[Table]) -> list[str]:
        """Removes the figures from the tables, and returns them as they are shown."""
        taken = []
        for pattern, shown in self.figures.items():
            rows = ((table, row) for table in tables for row in table.rows if re.fullmatch(pattern, row.cells[0]))
            if found := next(rows, None):
                table, row = found
                table.rows.remove(row)
                value = layout.ROUNDS.sub("", row.cells[1])
                taken.append(shown.format(value) + layout.tie_of(row))
        return taken


RATES = {rf".* \(the fastest\) / {job} of big tablets": f"{job} {{}} x" for job in ("BACKUP", "RESTORE")}

# By section.
HEADLINES = {
    "lineitem": Headline(
        "Rate against ClickHouse's own BACKUP and RESTORE of the same TPC-H rows",
        {f"{job.lower()}, time of ClickHouse / Coffer": f"{job} {{}} x" for job in ("BACKUP", "RESTORE")},
    ),
    "s3": Headline("Rate on S3 over HTTPS, against the faster of s5cmd and rclone", RATES),
    "s3-latency": Headline("The same with 30 ms of latency and 20 MiB/s per connection", RATES),
    "hdfs": Headline("Rate on HDFS, against rclone", RATES),
    "local-broker": Headline("Rate on a local directory, against the faster of parallel `cp` and rclone", RATES),
    "s3-direct": Headline("CPU time of a RESTORE from S3 without a broker, against s5cmd", {"CPU of RESTORE / .*": "{} x"}),
    "users": Headline(
        "A full BACKUP beside loads and queries that use half the CPU, against each alone",
        {f"{what}, .* / .*": f"{what} {{}} x" for what in ("p99 of loads", "p99 of queries", "time of BACKUP")},
    ),
    "scale": Headline(
        "CPU time with 200,000 tablets, against 20,000",
        {f"CPU of {what}, .* / .*": f"{what} {{}} x" for what in ("a full BACKUP", "one small load")},
    ),
    "one-percent": Headline(
        "An incremental backup after 1% new rows, against a full one",
        {"bytes, % of a full backup": "{}% of the bytes", "time, % of a full backup": "{}% of the time"},
    ),
    "undo-loss": Headline(
        "Commits lost with the whole cluster, with an archive interval of 10 s",
        {"from the last restored commit to the loss": "{}"},
    ),
    "fleet-site-b": Headline(
        "Recovery of 1,000 tiny databases with 30 days of snapshots, 50 of them with archives (one generated in full), on simulated S3 with 30 ms per request",
        {"restore-all from safe, time": "{}"},
    ),
    "protection": Headline(
        "Rate with encryption, against that without",
        {"rate, encrypted BACKUP / plain BACKUP": "BACKUP {} x", "rate, encrypted RESTORE / plain RESTORE": "RESTORE {} x"},
    ),
    "migration-aged": Headline("Write pause when 100 databases with 30 days of history move to another cluster", {"write pause": "{}"}),
}
