"""The benchmarks of docs/benchmarks.md, in the order in which they run."""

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


BENCH = "cofferctl bench"
SCENARIOS = f"{BENCH} incremental --scenarios"
BIG = f"{BENCH} backup --tablets 0 --links 0 --rounds 3 --big"
STORE = f"{BENCH} store --files 8 --rounds 1"
RECOVERY = "tests/bench/recovery"

CORE = [
    Section("unchanged", f"{SCENARIOS} unchanged --tablet-files 4", "local"),
    Section("small-backups", f"{SCENARIOS} small-backups --rounds 9", "local"),
    Section("round-trips", f"{SCENARIOS} round-trips", "s3"),
    Section("console", f"{SCENARIOS} console", "local"),
    Section("tpch", "tests/bench/tpch"),
    Section("s3", f"{BIG} 768MiB --peers s5cmd,rclone", "s3", True),
    Section("s3-latency", f"{BIG} 768MiB --peers s5cmd,rclone --latency 30 --connection-rate 20MiB", "s3", True),
    Section("hdfs", f"{BIG} 2861MiB --peers rclone", "hdfs", True),
    Section("million-tablets", "cargo test --release -p coffer-fe-backup --lib -- --ignored --nocapture a_million_tablets"),
]
ALL = [
    *CORE,
    *(Section(f"undo-{name}", f"tests/bench/undo {name}") for name in ("loss", "requests", "restore")),
    Section("undo-throughput", "tests/bench/undo throughput --rounds 2"),
    *(Section(f"recovery-{name}", f"{RECOVERY} {name}") for name in ("copy", "disaster", "offsite", "tablet")),
    Section("one-percent", f"{SCENARIOS} one-percent --peers restic", "s3"),
    Section("protection", f"{BENCH} protection --size 256MiB --peers restic", "s3"),
    Section("growth", f"{SCENARIOS} growth --growth-size 128MiB --peers restic", "s3"),
    Section("restore", f"{SCENARIOS} restore --peers restic", "s3"),
    Section("local", f"{BENCH} --scale 1", only_tables=True),
    Section("ddl", f"{BENCH} ddl --frontends 3"),
    Section("failover", f"{BENCH} failover", only_tables=True),
    Section("catalog", f"{BENCH} catalog --tablets 1000000"),
    Section("cutover", f"{BENCH} cutover --rounds 1", "s3"),
    Section("broker-load", f"{BENCH} broker-load --scale 0.5"),
    Section("import", f"{BENCH} import --rows 500000"),
    Section("import-large", f"{BENCH} import --rows 10000000 --rounds 1 --no-peer"),
    Section("tablets", f"{BENCH} tablets --tablets 20000"),
    Section("many", f"{SCENARIOS} many", "local"),
    Section("overwrite", f"{SCENARIOS} overwrite --overwrite-size 32MiB --overwrite-runs 50 --peers restic", "local"),
    Section("small-files", f"{BENCH} backup --big 0 --tablets 1000 --links 10000 --peers rclone", "s3", True),
    Section("store-s3", f"{STORE} --size 32MiB --small 500 --many-streams 50 --peers s5cmd,rclone", "s3", True),
    Section("store-hdfs", f"{STORE} --small 0 --many-streams 0 --peers rclone", "hdfs", True),
]
