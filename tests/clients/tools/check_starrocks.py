"""The StarRocks dialect of SQLAlchemy: definitions, reflection and rows."""

import sys
import warnings

import sqlalchemy as sa

warnings.filterwarnings("error", message="Did not recognize type")
engine = sa.create_engine(f"starrocks://root@{sys.argv[1]}/d")
metadata = sa.MetaData()
sa.Table(
    "t",
    metadata,
    sa.Column("k", sa.Integer, primary_key=True, autoincrement=False),
    sa.Column("v", sa.String(20), comment="value"),
    starrocks_primary_key="k",
    starrocks_distributed_by="HASH(k) BUCKETS 2",
    starrocks_properties={"replication_num": "1"},
)
metadata.create_all(engine)

table = sa.Table("t", sa.MetaData(), autoload_with=engine)
assert (table.c.v.type.length, table.c.v.comment, table.c.k.primary_key) == (20, "value", True)
options = {key.lower(): value for key, value in sa.inspect(engine).get_table_options("t").items()}
assert options["starrocks_primary_key"] == "k", options
assert options["starrocks_distributed_by"] == "HASH(`k`) BUCKETS 2", options
assert options["starrocks_properties"]["replication_num"] == "1", options
with engine.begin() as connection:
    connection.execute(table.insert(), [{"k": 1, "v": "one"}, {"k": 2, "v": "two"}])
    connection.execute(table.update().where(table.c.k == 2).values(v="it's"))
    connection.execute(table.delete().where(table.c.k == 1))
    assert connection.execute(table.select()).all() == [(2, "it's")]
    connection.exec_driver_sql("CREATE VIEW w AS SELECT k FROM t")
    connection.exec_driver_sql(
        "CREATE TABLE kinds (a LARGEINT, b BOOLEAN, c DECIMAL(9, 2), d DATE, e DATETIME(6), f STRING, g JSON,"
        " h ARRAY<INT>, i MAP<INT, STRING>, j DOUBLE, k VARBINARY)"
    )

reflected = sa.MetaData()
reflected.reflect(engine, views=True)
assert {name: len(found.columns) for name, found in reflected.tables.items()} == {"t": 2, "w": 1, "kinds": 11}
metadata.drop_all(engine)
assert not sa.inspect(engine).has_table("t")
