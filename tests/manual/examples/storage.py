"""The examples that need S3 or HDFS. They use the servers that tests/run shares among all tests."""

import os
import subprocess
import unittest
from datetime import date
from decimal import Decimal
from pathlib import Path

import pyarrow
import pyarrow.parquet

from .stage import WAIT, follows, has, same


def server_variable(name):
    """Starts the server that defines this variable. Without tests/run, the scenario is reported as skipped."""
    value = os.environ.get(name)
    if not value and (script := os.environ.get("COFFER_TEST_SERVERS")):
        value = subprocess.check_output([script, "get", name], text=True)
    if value:
        return value
    reason = f"no server: {name} is not set (tests/run starts the servers)"
    if skips := os.environ.get("COFFER_TEST_SKIPS"):
        with open(skips, "a") as file:
            print(f"manual::examples: {reason}", file=file)
    raise unittest.SkipTest(reason)


def loaded(cluster, label):
    cluster.finished(f'SHOW LOAD FROM shop WHERE LABEL = "{label}"')
    return [list(row.values()) for row in cluster.run("SELECT * FROM shop.sales WHERE id > 3")]


@follows("docs/broker-load.md#Load an export from Doris", "docs/sql/broker-load.md", "docs/repository-tool.md")
def files_on_s3(stage):
    endpoint, bucket, key, secret = (server_variable(f"COFFER_TEST_S3{name}") for name in ("", "_BUCKET", "_KEY", "_SECRET"))
    row = {"day": date(2026, 2, 14), "id": 4, "city": "Hanoi", "amount": Decimal("99.99")}
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist([row]), stage.folder("home") / "sales_0.parquet")
    place = f"{bucket}/{stage.root.name}"
    signed = f"--aws-sigv4 aws:amz:us-east-1:s3 --user {key}:{secret} -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
    stage.start(f"curl -fsS {signed} -T sales_0.parquet {endpoint}/{place}/export/sales_0.parquet").finish()

    values = {
        "s3://bucket": f"s3://{place}",
        '"s3.region" = "eu-central-1"': f'"s3.endpoint" = "{endpoint}", "s3.region" = "us-east-1", "use_path_style" = "true"',
        '"s3.access_key" = "...", "s3.secret_key" = "..."': f'"s3.access_key" = "{key}", "s3.secret_key" = "{secret}"',
    }
    cluster = stage.cluster()
    for page in ("docs/broker-load.md", "docs/sql/broker-load.md"):
        cluster.create_shop()
        stage.read(page, cluster, values).run("WITH S3")
        same(loaded(cluster, "sales_export"), [list(row.values())])
        cluster.run("DROP DATABASE shop FORCE")

    cluster.create_shop()
    cluster.attach("safe")
    cluster.back_up("nightly")
    properties = f"s3.endpoint={endpoint}\ns3.region=us-east-1\nuse_path_style=true\ns3.access_key={key}\n"
    page = stage.read("docs/repository-tool.md", values={"file:///mnt/backups": stage.location("safe"), "s3://bucket": f"s3://{place}"})
    repository_tool(page, stage.folder("home") / "s3.properties", properties, secret)


def repository_tool(page, file, properties, secret):
    # DuckDB's Python module stands in for its command.
    page.preamble.append("""duckdb() { python -c 'import duckdb, sys; print(duckdb.sql(sys.argv[2]).fetchall())' "$@"; }""")
    page.run("repository list")
    file.write_text(f"{properties}s3.secret_key={secret}\n")
    has(page.run("repository copy"), "nightly")
    file.write_text(properties)
    page.preamble.append(f"export S3_SECRET={secret}")
    has(page.run("--property-env"), "no damage found")
    has(page.run("duckdb"), "[(3,)]")


@follows("docs/broker-load.md#Choose files", "store/HDFS.md")
def files_on_hdfs(stage):
    facts = dict(line.split("=", 1) for line in Path(server_variable("COFFER_TEST_HDFS"), "facts").read_text().splitlines())
    folder = f"/{stage.root.name}"
    web = f"curl -fsS -L -X PUT 'http://{facts['nn1_http']}/webhdfs/v1{folder}"
    (stage.folder("home") / "part").write_text("4\x01Hanoi\x0180\n5\x01Lima\x010\n")
    stage.start(f"{web}?user.name=root&op=MKDIRS&permission=777'").finish()
    stage.start(f"{web}/sales/day%3D2026-02-14/part?user.name=root&op=CREATE' -T part").finish()

    cluster, values = stage.shop(), {"namenode:8020": f"{facts['nn1']}{folder}"}
    stage.read("docs/broker-load.md", cluster, values).section("Choose files")
    same(loaded(cluster, "sales_from_hive"), [[date(2026, 2, 14), 4, "HANOI", 100]])
    stage.read("store/HDFS.md", cluster, values).run("CREATE REPOSITORY")
    cluster.run(f"BACKUP SNAPSHOT shop.nightly TO lake {WAIT}")
