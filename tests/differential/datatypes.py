"""Column types and their values. Few common values make rows match; rare ones are at the boundaries."""

from dataclasses import dataclass
from random import Random

from tree import Kind, Node


@dataclass(frozen=True)
class Type:
    name: str
    kind: Kind
    # None if MariaDB cannot hold the values, or computes with them in another precision.
    mariadb: str | None
    # Literals, separated by "|".
    common: str
    rare: str
    # For nested types and JSON, how expressions get a value of `kind` from the column.
    access: str = "{}"

    @property
    def scalar(self) -> bool:
        return self.access == "{}"

    def value(self, random: Random) -> str:
        return random.choice((self.rare if random.random() < 0.15 else self.common).split("|"))


SMALL = "0|1|1|2|3|-1"
PRICES = "0.0|1.00|1.25|1.50|2.0|2.04|-1.50|0.99"
WORDS = "''|'a'|'ab'|'b'|'A'|'1'"
DAYS = "'2024-02-28'|'2024-02-29'|'2024-03-01'"
TIMES = "'2024-02-29 00:00:00'|'2024-02-29 12:30:00'|'2024-03-01 00:00:00'"
OBJECTS = """'{"a":1}'|'{"a":2}'|'{"b":1}'"""

BOOLEAN = Type("BOOLEAN", Kind.BOOLEAN, "BOOLEAN", "TRUE|FALSE", "TRUE|FALSE")
INT = Type("INT", Kind.INTEGER, "INT", SMALL, "5|10|127|128|300|2147483647|-2147483648")
BIGINT = Type("BIGINT", Kind.INTEGER, "BIGINT", SMALL, f"300|-129|40000|5000000000|{2**53 + 1}|{2**63 - 1}|{-(2**63)}")
DECIMAL = Type("DECIMAL(9, 2)", Kind.DECIMAL, "DECIMAL(9, 2)", PRICES, "-0.01|127.50|9999999.99|-9999999.99")
DOUBLE = Type("DOUBLE", Kind.DOUBLE, "DOUBLE", "0e0|-0e0|1e0|-1e0|1.5e0", "0.1e0|2e0|1e15|-1e-9")
VARCHAR = Type("VARCHAR(20)", Kind.TEXT, "VARCHAR(20)", WORDS, "'a '|'a%'|'a_b'|'é'|'01'|'1.25'|'abc'")
DATE = Type("DATE", Kind.DATE, "DATE", DAYS, "'1969-12-31'|'1000-01-01'|'9999-12-31'|'2023-12-31'")
DATETIME = Type(
    "DATETIME(6)",
    Kind.DATETIME,
    "DATETIME(6)",
    f"{TIMES}|'2024-02-29 23:59:59.654321'|'2024-02-29 00:00:00.000001'",
    "'1969-12-31 23:59:59.999999'|'9999-12-31 23:59:59.000001'",
)
BINARY = Type("VARBINARY(8)", Kind.BINARY, "VARBINARY(8)", "x'61'|x'00'|x'ff'", "x'6100'|x'00ff'")

# The type of each kind's literals.
TYPICAL = {each.kind: each for each in (BOOLEAN, INT, DECIMAL, DOUBLE, VARCHAR, DATE, DATETIME, BINARY)}
TYPES = (
    *TYPICAL.values(),
    BIGINT,
    Type("TINYINT", Kind.INTEGER, "TINYINT", SMALL, "127|-128"),
    Type("SMALLINT", Kind.INTEGER, "SMALLINT", SMALL, "128|32767|-32768"),
    Type("LARGEINT", Kind.INTEGER, None, SMALL, f"{2**63}|{-(10**20)}|{10**38 - 1}"),
    Type("DECIMAL(20, 6)", Kind.DECIMAL, "DECIMAL(20, 6)", PRICES, "0.000001|1.999999|99999999999999.999999"),
    Type("FLOAT", Kind.DOUBLE, None, DOUBLE.common, "0.1e0|16777216e0|'NaN'"),
    Type("DOUBLE", Kind.DOUBLE, None, "0e0|'-0.0'|1e0|-1e0|'NaN'", "'inf'|'-inf'|1e308"),
    Type("CHAR(4)", Kind.TEXT, "VARCHAR(4)", WORDS, "'abcd'|'é'"),
    Type("STRING", Kind.TEXT, "VARCHAR(40)", WORDS, "'a text of more than twelve bytes'|' a'"),
    Type("DATETIME", Kind.DATETIME, "DATETIME", TIMES, "'1970-01-01 00:00:00'|'9999-12-31 23:59:59'"),
    Type("DATETIME(3)", Kind.DATETIME, "DATETIME(3)", TIMES, "'2024-02-29 23:59:59.999'"),
    Type("JSON", Kind.INTEGER, None, OBJECTS, "'null'|'[]'", "get_json_int({}, '$.a')"),
    Type("VARIANT", Kind.TEXT, None, OBJECTS, "'1'", "{}['a']"),
    Type("ARRAY<INT>", Kind.INTEGER, None, "'[1, 2]'|'[0]'|'[]'", "'[null]'", "element_at({}, 1)"),
    Type("MAP<STRING, INT>", Kind.INTEGER, None, OBJECTS, "'{}'", "element_at({}, 'a')"),
    Type("STRUCT<a: INT>", Kind.INTEGER, None, """'{"a":1}'|'{"a":2}'""", """'{"a":null}'""", "struct_element({}, 'a')"),
)

MARIADB_CASTS = {Kind.BOOLEAN: "SIGNED", Kind.INTEGER: "SIGNED", Kind.TEXT: "CHAR", Kind.BINARY: "BINARY"}


def null(kind: Kind, typed: bool = True) -> Node:
    """MariaDB always gets a typed NULL, because it computes with a bare one as DOUBLE."""
    name = TYPICAL[kind].name
    text = f"CAST(NULL AS {name})" if typed and kind != Kind.BINARY else "NULL"
    return Node(text, kind=kind, mariadb=f"CAST(NULL AS {MARIADB_CASTS.get(kind, name)})")


def literal(kind: Kind, text: str) -> Node:
    if kind in (Kind.DATE, Kind.DATETIME):
        text = f"CAST({text} AS {TYPICAL[kind].name})"
    return Node(text, kind=kind, mariadb=mariadb_value(text))


def mariadb_value(text: str) -> str:
    """MariaDB groups -0.0 apart from 0.0, although they compare equal."""
    return "0e0" if text == "-0e0" else text
