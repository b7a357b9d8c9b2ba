"""The benchmarks of docs/benchmark-details.md, in the order in which they run."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Section:
    name: str
    # Without the options for directories, ports and the storage, which the runner adds.
    command: str
    # "local", "s3" (over HTTPS), "s3-http", "hdfs", or empty if the command takes no --location.
    storage: str = ""
    # Whether the output outside tables is only progress.
    only_tables: bool = False


BENCH = "cofferctl bench"
SCENARIOS = f"{BENCH} incremental --scenarios"
BIG = f"{BENCH} backup --tablets 0 --links 0 --big"
S3 = f"{BIG} 512MiB --rounds 5 --peers s5cmd,rclone"
NATIVE = "tests/bench/native"
ONE_FILE = "--buckets 1 --compact"

CORE = [
    Section("lineitem", "tests/bench/recovery lineitem --scale 23 --rounds 3"),
    Section("s3", S3, "s3", True),
    Section("s3-direct", f"{S3} --direct", "s3", True),
    Section("s3-latency", f"{S3} --latency 30 --connection-rate 20MiB", "s3", True),
    Section("s3-one-file", f"{BIG} 512MiB --rounds 3 --peers s5cmd,rclone {ONE_FILE} --latency 100 --connection-rate 20MiB", "s3", True),
    Section("hdfs", f"{BIG} 1GiB --rounds 5 --peers rclone", "hdfs", True),
    Section("local-broker", f"{BIG} 1GiB --rounds 5 --peers cp,rclone", "local", True),
    Section("hdfs-one-file", f"{BIG} 512MiB --rounds 3 --peers rclone {ONE_FILE} --streams 4", "hdfs", True),
    Section("local-one-file", f"{BIG} 512MiB --rounds 3 --peers cp,rclone {ONE_FILE} --streams 4", "local", True),
    Section("round-trips", f"{SCENARIOS} round-trips --rounds 3", "s3-http"),
    Section("users", "tests/bench/impact users --rounds 5"),
    Section("users-other-storage", "tests/bench/impact users --rounds 5 --storage /dev/shm"),
    Section("scale", "tests/bench/impact scale"),
    Section("unchanged", f"{SCENARIOS} unchanged --tablet-files 4", "local"),
    Section("one-percent", f"{SCENARIOS} one-percent --rounds 5 --peers restic", "s3"),
]
ALL = [
    *CORE,
    Section("undo-loss", "tests/bench/undo loss"),
    Section("undo-throughput", "tests/bench/undo throughput --interval 5"),
    Section("undo-restore", "tests/bench/undo restore --mib 1024"),
    Section("copy", "tests/bench/recovery copy --mib 1024"),
    Section("offsite", "tests/bench/recovery offsite --losses 8"),
    Section("protection", f"{BENCH} protection --size 256MiB --rounds 5 --peers restic", "s3"),
    Section("ddl", f"{BENCH} ddl --frontends 3"),
    Section("failover", f"{BENCH} failover", only_tables=True),
    Section("broker-load", f"{BENCH} broker-load --scale 0.5 --rounds 5"),
    Section("import", f"{BENCH} import --rows 500000 --rounds 5"),
    Section("migration", "tests/bench/migration standby passes"),
    Section("migration-aged", "tests/bench/migration cutover --days 30"),
    Section("migration-followed", "tests/bench/migration followed --mib 100 --rounds 3"),
    Section("migration-site-c", "tests/bench/fleet aged --site C --days 3 --scale 100 10 --phases cutover"),
    Section("drill", "tests/bench/recovery drill --rounds 3"),
    Section("native", f"{NATIVE} space speed files --tls --mib 256 --snapshots 10 --rounds 5 --files 100000"),
    Section("fleet-generator", "tests/bench/fleet generator"),
    Section("fleet-site-b", "tests/bench/fleet aged --site B --phases status restore-one restore-all --sources safe"),
    Section("fleet-site-c", "tests/bench/fleet aged --site C --lock --scale 100 10 --phases run one-row restore-one --sources safe"),
    Section("fleet-site-c-pass", "tests/bench/fleet aged --site C --scale 100 --phases verification"),
    Section("tablet", "tests/bench/recovery tablet"),
    Section("resume", "tests/bench/recovery resume"),
]
