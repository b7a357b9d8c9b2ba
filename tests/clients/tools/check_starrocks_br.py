"""starrocks-br: init, full and incremental backup, and restore."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pymysql

host, port = sys.argv[1].split(":")
cursor = pymysql.connect(host=host, port=int(port), user="root", database="d", autocommit=True).cursor()


def sql(statement):
    cursor.execute(statement)
    return list(cursor.fetchall())


def br(arguments, succeeds=True):
    command = [Path(sys.executable).with_name("starrocks-br"), *arguments.split(), "--config", "br.yaml"]
    environment = {**os.environ, "STARROCKS_PASSWORD": ""}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300, check=False)
    assert (done.returncode == 0) == succeeds, done
    return done.stdout + done.stderr


inventory = [{"group": "all", "tables": [{"database": "d", "table": "*"}]}]
config = {"host": host, "port": int(port), "user": "root", "database": "d", "repository": "r"}
Path("br.yaml").write_text(json.dumps({**config, "table_inventory": inventory}))
sql('SET GLOBAL show_dialect = "starrocks"')
sql(f'CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION "{sys.argv[3]}"')
sql("CREATE TABLE t (k INT) PARTITION BY LIST (k) (PARTITION a VALUES IN (1), PARTITION b VALUES IN (2))")
sql("INSERT INTO t VALUES (1)")

br("init")
br("backup full --group all --name d_full")
# The tool finds changes by comparing whole seconds, so the next writes must have a later one.
while sql("SELECT 1 FROM ops.backup_history WHERE finished_at >= now()"):
    pass
sql("INSERT INTO t VALUES (2)")
sql("CREATE TABLE later AS SELECT 7 AS k")
br("backup incremental --group all --name d_incremental")
assert sql("SELECT status FROM ops.backup_history") == [("FINISHED",)] * 2
partitions = sql("SELECT partition_name FROM ops.backup_partitions ORDER BY label, partition_name")
assert partitions == [("a",), ("b",), ("b",), ("later",)], partitions

sql("TRUNCATE TABLE t")
sql("TRUNCATE TABLE later")
br("restore --target-label d_full --yes")
assert sql("SELECT k FROM t") == [(1,)]
br("restore --target-label d_incremental --table later --yes")
assert sql("SELECT k FROM later") == [(7,)]

# For a table in both snapshots, the tool asks the incremental one for `t_restored`, which no snapshot has.
assert "t_restored" in br("restore --target-label d_incremental --table t --yes", succeeds=False)
assert sql("SELECT k FROM t") == [(1,)]
