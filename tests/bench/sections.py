"""The benchmarks of docs/benchmark-details.md, in the order in which they run."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Section:
    name: str
    # Without the options for directories, ports and the storage, which the runner adds.
    command: str
    # "local", "s3", "hdfs", or empty if the command takes no --location.
    storage: str = ""
    # Whether the output outside tables is only progress.
    only_tables: bool = False
    # For a command that prints no targets: a row's name, and the most that the percentage in its last cell may be.
    percent_limits: tuple[tuple[str, int], ...] = ()


BENCH = "cofferctl bench"
SCENARIOS = f"{BENCH} incremental --scenarios"
BIG = f"{BENCH} backup --tablets 0 --links 0 --big"
RECOVERY = "tests/bench/recovery"
FLEET = "tests/bench/fleet"
MEASURING_TEST = "cargo test -p coffer-fe-backup --lib -- --ignored --nocapture"

CORE = [
    Section("unchanged", f"{SCENARIOS} unchanged --tablet-files 4", "local"),
    Section("small-backups", f"{SCENARIOS} small-backups --rounds 9", "local"),
    Section("round-trips", f"{SCENARIOS} round-trips", "s3"),
    Section("console", f"{SCENARIOS} console", "local"),
    Section("tpch", "tests/bench/tpch"),
    Section("s3", f"{BIG} 768MiB --rounds 3 --peers s5cmd,rclone", "s3", True),
    Section("s3-latency", f"{BIG} 768MiB --rounds 5 --peers s5cmd,rclone --latency 30 --connection-rate 20MiB", "s3", True),
    Section("hdfs", f"{BIG} 2861MiB --rounds 5 --peers rclone", "hdfs", True),
    Section("local-direct", f"{BIG} 2GiB --rounds 3 --peers cp --direct", "local", True),
    Section("local-broker", f"{BIG} 2GiB --rounds 3 --peers cp", "local", True),
    Section("million-tablets", f"{MEASURING_TEST} a_million_tablets", percent_limits=(("seconds", 15),)),
    Section("large-job", f"{MEASURING_TEST} a_job_of_300_000_tablets"),
]
ALL = [
    *CORE,
    *(Section(f"undo-{name}", f"tests/bench/undo {name}") for name in ("loss", "requests", "restore")),
    Section("undo-throughput", "tests/bench/undo throughput --rounds 2"),
    *(Section(f"recovery-{name}", f"{RECOVERY} {name}") for name in ("copy", "disaster", "offsite", "tablet")),
    Section("fleet-site-b", f"{FLEET} aged --site B"),
    Section("fleet-site-a", f"{FLEET} generator growth aged --site A"),
    Section("fleet-records", f"{FLEET} records --records 10000 --rounds 3"),
    Section("fleet-snapshots", f"{FLEET} snapshots --snapshots 1000 10000 --rounds 3"),
    Section("fleet-console", f"{FLEET} console"),
    Section("one-percent", f"{SCENARIOS} one-percent --rounds 3 --peers restic", "s3"),
    Section("protection", f"{BENCH} protection --size 256MiB --rounds 3 --peers restic", "s3"),
    Section("growth", f"{SCENARIOS} growth --growth-size 128MiB --peers restic", "s3"),
    Section("restore", f"{SCENARIOS} restore --peers restic", "s3"),
    Section("ddl", f"{BENCH} ddl --frontends 3"),
    Section("failover", f"{BENCH} failover", only_tables=True),
    Section("catalog", f"{BENCH} catalog --tablets 1000000"),
    Section("cutover", f"{BENCH} cutover --rounds 3", "s3"),
    Section("migration", "tests/bench/migration standby passes"),
    Section("migration-aged", "tests/bench/migration cutover --days 30"),
    Section("broker-load", f"{BENCH} broker-load --scale 0.5"),
    Section("import", f"{BENCH} import --rows 500000"),
    Section("import-large", f"{BENCH} import --rows 10000000 --rounds 1 --no-peer"),
    Section("tablets", f"{BENCH} tablets --tablets 20000"),
    Section("many", f"{SCENARIOS} many", "local"),
    Section("overwrite", f"{SCENARIOS} overwrite --overwrite-size 32MiB --overwrite-runs 50 --peers restic", "local"),
    Section("small-files", f"{BENCH} backup --big 0 --tablets 1000 --links 10000 --peers rclone", "s3", True),
]
