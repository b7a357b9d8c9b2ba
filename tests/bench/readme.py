"""Writes the README's headline figures from the benchmark data. Run it as `python3 tests/bench/readme.py`."""

import json
import re
from pathlib import Path
from typing import NamedTuple

import chart
import data
import layout
import pages
import tables
from data import Data, column

ROOT = Path(__file__).resolve().parents[2]
README = ROOT / "README.md"
START, END = "<!-- headlines: written by tests/bench/readme.py -->", "<!-- /headlines -->"
# The sections that move the same files with Coffer and with other tools.
TRANSFERS = {
    "s3": "S3",
    "s3-direct": "S3 without a broker",
    "s3-latency": "S3 with latency",
    "hdfs": "HDFS",
    "local-broker": "a local directory",
    "s3-one-file": "S3 with latency, for one huge file,",
    "hdfs-one-file": "HDFS, for one huge file,",
    "local-one-file": "a local directory, for one huge file,",
}
# The README compares these in full, and the other transfers only where they are the least favourable.
SHOWN_TRANSFERS = ("s3", "hdfs")
SECTIONS = (*TRANSFERS, "lineitem", "one-percent", "protection", "users", "undo-loss", "migration-aged", "fleet-site-b")
PREPOSITIONS = {"BACKUP": "to", "RESTORE": "from"}
# The rows of a transfer's ratios, each of which names the fastest other tool.
SYNCED = {job: rf"(\S+) {action} \(the fastest\) / {job} of big tablets" for job, action in chart.JOBS.items()}
UNSYNCED = {"RESTORE": r"best unsynced download \((\S+)\) / .*"}


class Comparison(NamedTuple):
    ratio: float
    job: str
    tool: str


def figure(measured: Data, name: str, measure: str) -> str:
    return layout.ROUNDS.sub("", column(measured, name, *tables.FIGURES)[measure])


def number(text: str) -> float:
    return float(text.split()[0])


def job_title(name: str, job: str) -> str:
    return f"{job} {PREPOSITIONS[job]} {TRANSFERS[name]}"


def row(title: str, seconds: float, peers: dict[str, float], ratio: float, digits: int = 2) -> list[str]:
    others = ", ".join(f"{tool} {time:.{digits}f} s" for tool, time in peers.items())
    shown = f"{ratio:.2f} x"
    return [title, f"{seconds:.{digits}f} s", others, shown + layout.tie(shown)]


def clickhouse_rows(measured: Data) -> list[list[str]]:
    ours, theirs = (figure(measured, "lineitem", f"{side}, stored") for side in ("Coffer", "ClickHouse"))
    titles = {"backup": f"BACKUP of TPC-H lineitem to S3 (SeaweedFS), {ours} ({theirs} in ClickHouse)", "restore": "RESTORE of those rows"}
    rows = []
    for way, title in titles.items():
        coffer, clickhouse = (number(figure(measured, "lineitem", f"{side}, {way}")) for side in ("Coffer", "ClickHouse"))
        ratio = number(figure(measured, "lineitem", f"{way}, time of ClickHouse / Coffer"))
        rows.append(row(title, coffer, {"ClickHouse": clickhouse}, ratio, digits=1))
    return rows


def restic_rows(measured: Data) -> list[list[str]]:
    def beside_restic(title: str, name: str, ours: str, theirs: str) -> list[str]:
        coffer, restic = (number(figure(measured, name, measure)) for measure in (ours, theirs))
        return row(title, coffer, {"restic": restic}, restic / coffer)

    large = number(figure(measured, "one-percent", "full BACKUP, added to the repository"))
    small = number(figure(measured, "protection", "the table's files"))
    incremental = f"Incremental BACKUP to S3, after 1% new rows in {large:,.0f} MiB"
    return [
        beside_restic(incremental, "one-percent", "incremental BACKUP, time", "restic, time"),
        beside_restic(f"Encrypted BACKUP to S3, {small:,.0f} MiB", "protection", "encrypted BACKUP", "restic backup"),
        beside_restic("VERIFY of that backup", "protection", "encrypted VERIFY", "restic check --read-data"),
    ]


def of_peers(figures: dict[str, float], action: str) -> dict[str, float]:
    """The figures of rows such as `rclone, up`, by tool."""
    return {what.split(", ")[0]: value for what, value in figures.items() if what.split(", ")[1:2] == [action]}


def rate(measured: Data, name: str, job: str, pattern: str) -> Comparison:
    for title, ratio in column(measured, name, "ratio of times", "is").items():
        if found := re.fullmatch(pattern, title):
            return Comparison(float(ratio), job_title(name, job), found[1])
    raise LookupError(f"{name} has no ratio that matches {pattern}")


def transfer_row(measured: Data, name: str, job: str) -> list[str]:
    seconds = {what: float(layout.median(rounds)) for what, rounds in column(measured, name, "what", "seconds").items()}
    ours, fastest = f"{job}, big tablets", rate(measured, name, job, SYNCED[job])
    megabytes = number(column(measured, name, "what", "size")[ours].split(", ")[1])
    return row(f"{fastest.job}, {megabytes:,.0f} MB", seconds[ours], of_peers(seconds, chart.JOBS[job]), fastest.ratio)


def lowest_rate(measured: Data, patterns: dict[str, str]) -> Comparison:
    return min(rate(measured, name, job, pattern) for name in TRANSFERS for job, pattern in patterns.items())


def highest_cpu(measured: Data) -> Comparison:
    found = []
    for name in TRANSFERS:
        cpu = {what: float(value) for what, value in column(measured, name, "CPU seconds per GiB", "is").items()}
        for job, action in chart.JOBS.items():
            for tool, theirs in of_peers(cpu, action).items():
                found.append(Comparison(cpu[f"{job}, all Coffer processes"] / theirs, job_title(name, job), tool))
    return max(found)


def statements(measured: Data) -> list[str]:
    synced, unsynced = lowest_rate(measured, SYNCED), lowest_rate(measured, UNSYNCED)
    cpu = highest_cpu(measured)
    unsynced_job, cpu_job = ("It" if job == before else job for before, job in ((synced.job, unsynced.job), (unsynced.job, cpu.job)))
    ours, theirs = (figure(measured, "one-percent", f"{who}, added to the repository") for who in ("incremental BACKUP", "restic"))
    share = float(figure(measured, "one-percent", "bytes, % of a full backup"))
    loads, queries = (figure(measured, "users", f"p99 of {what}, during / without") for what in ("loads", "queries"))
    loss = figure(measured, "undo-loss", "from the last restored commit to the loss")
    pause = figure(measured, "migration-aged", "write pause")
    recovery = figure(measured, "fleet-site-b", "restore-all from safe, time")
    return [
        f"The incremental backup stored {ours}, which is {share:.1f}% of a full one; restic stored {theirs}.",
        (
            f"**The least favourable ratios:** {synced.job} ran at {synced.ratio:.2f} times the rate of `{synced.tool}`. "
            f"{unsynced_job} ran at {unsynced.ratio:.2f} times the rate of `{unsynced.tool}` without a sync. "
            f"{cpu_job} took {cpu.ratio:.1f} times the CPU time of `{cpu.tool}`."
        ),
        f"During a full BACKUP, the 99th percentile of small loads took {loads} times as long, and that of queries {queries} times.",
        f"Commits lost with the whole cluster (RPO), with continuous backup every 10 s: {loss}.",
        f"Moving 100 databases with 30 days of history to another cluster paused writes for {pause}.",
        (
            f"An empty cluster recovered 1,000 tiny databases with 30 days of snapshots in {recovery}, from simulated S3 with "
            "30 ms per request. Fifty also had archives, of which the benchmark generated one in full and the others with one record per segment."
        ),
    ]


def render(measured: Data) -> str:
    """Raises LookupError if a section has failed or lacks a figure."""
    if failed := [name for name in SECTIONS if measured[name]["error"]]:
        raise LookupError(f"failed sections: {', '.join(failed)}")
    builds = sorted({f"a {measured[name]['profile']} build on {measured[name]['hardware']}" for name in SECTIONS})
    rows = clickhouse_rows(measured) + restic_rows(measured)
    rows += [transfer_row(measured, name, job) for name in SHOWN_TRANSFERS for job in chart.JOBS]
    table = tables.Table(["job", "Coffer", "other tools", "Coffer's rate against the fastest"], [tables.Row(cells) for cells in rows])
    machine = f"Measured with {' and '.join(builds)}. The storage server and the other tools shared that machine."
    items = "\n".join(f"- {statement}" for statement in statements(measured))
    return f"{START}\n{machine}\n\n{table.markdown()}\n\n{items}\n{END}"


def load() -> Data:
    measured: Data = json.loads((ROOT / "docs" / data.FILE).read_text())
    return measured


def write(page: Path, measured: Data) -> None:
    pages.replace(page, rf"{START}(?s:.*?){END}", render(measured))


if __name__ == "__main__":
    write(README, load())
