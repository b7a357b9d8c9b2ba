"""pydoris: its SQLAlchemy dialect, and its stream load client."""

import sys

import sqlalchemy as sa
from pydoris.doris_client import DorisClient

mysql, http, _ = sys.argv[1:]
engine = sa.create_engine(f"pydoris://root@{mysql}/d")
metadata = sa.MetaData()
sa.Table(
    "t",
    metadata,
    sa.Column("k", sa.Integer, primary_key=True),
    sa.Column("v", sa.String(20)),
    comment="items",
    pydoris_key_type="UNIQUE",
    pydoris_distributed_by="HASH(k)",
    pydoris_buckets=2,
    pydoris_properties={"replication_allocation": "tag.location.default: 1"},
)
metadata.create_all(engine)

client = DorisClient(*http.split(":"), "root", "")
assert client.write("d", "t", "1,one\n2,two")
client.options.set_json_format().set_auto_uuid_label()
assert client.write("d", "t", '{"k": 2, "v": "second"}')
assert not client.write("d", "t", '{"k": 2, "v": "same label"}')

table = sa.Table("t", sa.MetaData(), autoload_with=engine)
assert [str(column.type) for column in table.columns] == ["INTEGER", "VARCHAR(20)"]
assert table.comment == "items"
with engine.begin() as connection:
    connection.execute(table.insert(), [{"k": 3, "v": "it's"}])
    assert connection.execute(table.select().order_by("k")).all() == [(1, "one"), (2, "second"), (3, "it's")]
metadata.drop_all(engine)
assert sa.inspect(engine).get_table_names() == []
