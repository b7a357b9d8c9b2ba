"""Runs statements in one seed's database, classifies their errors and compares their rows."""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from decimal import Context, Decimal, InvalidOperation

from servers import Connection, Ports, RawRow, SqlError
from tables import Table
from tree import Kind, Node

Row = tuple[str, ...]
WRONG_ROWS, ERROR, REFUSED, OUT_OF_RANGE = "wrong rows", "error", "refused", "out of range"
COMPARED, MARIADB_ERROR = "compared", "MariaDB error"
# Values that do not fit a type. Most of these errors have the general number 1105.
RANGE_MESSAGE = re.compile(
    r"out of range|(?<!stack )overflow|too (large|small) to store|can't cast value|cannot cast string|of type decimal\(38,24\)"
    r"|'-?\d{3,}' is not a value of type \w*int",
    re.IGNORECASE,
)
# Valid statements that Coffer refuses before it reads a row, with another error number than 1235. See docs/sql/select.md.
UNSUPPORTED = re.compile(
    r"""Too\ many\ columns!                                          # (a, b) IN (SELECT ...)
    | duplicate\ unqualified\ field\ name\ "(?!__)                    # max(a) beside max(CAST(a AS INT))
    | qualified\ field\ name\ r\d+\.c\d\ and\ unqualified              # SELECT r.b AS a ... ORDER BY r.a
    | range\ queries\ on\ datatype:\ Binary                           # OVER (ORDER BY binary_column)
    """,
    re.VERBOSE,
)
RULES_OFF = "SET enable_optional_rules = false"
EXACT = Context(prec=100)
ROWS_SHOWN = 6


class Verdict(Exception):
    """Ends a check that did not pass. Shrinking keeps its category and its reason."""

    def __init__(self, category: str, reason: str, detail: str) -> None:
        super().__init__(category, reason, detail)
        self.category, self.reason, self.detail = category, reason, detail


def summary(error: SqlError) -> str:
    """The start of the message, without what varies between statements."""
    return f"{error.code} " + re.sub(r"""(?<!\w)'[^']*'|"[^"]*"|\w+\.\w+|-?\d+|[(\[{\n][\s\S]*""", "_", error.message)[:110]


def canonical(value: bytes | None, kind: Kind) -> str:
    """One spelling for equal values: without trailing zeros, the sign of zero, or a time of midnight."""
    if value is None:
        return "NULL"
    text = value.decode(errors="backslashreplace")
    if kind in (Kind.TEXT, Kind.BINARY):
        return repr(text)
    if kind in (Kind.DATE, Kind.DATETIME):
        return (text.rstrip("0").rstrip(".") if "." in text else text).removesuffix(" 00:00:00")
    try:
        return f"{EXACT.create_decimal(text).normalize(EXACT) or Decimal(0):f}"
    except InvalidOperation:
        return repr(text)


def canonical_rows(rows: Iterable[RawRow], kinds: Sequence[Kind]) -> list[Row]:
    return [tuple(canonical(value, kind) for value, kind in zip(row, kinds, strict=True)) for row in rows]


def show(rows: Sequence[Row]) -> str:
    more = f" and {len(rows) - ROWS_SHOWN} more" if len(rows) > ROWS_SHOWN else ""
    return (" ".join(f"({', '.join(row)})" for row in rows[:ROWS_SHOWN]) or "none") + more


class Session:
    def __init__(self, ports: Ports, database: str, rules_oracle: bool) -> None:
        self.database = database
        enter = (f"CREATE DATABASE IF NOT EXISTS {database}", f"USE {database}")
        strict = "SET sql_mode = 'ONLY_FULL_GROUP_BY'"
        self.coffer = Connection(ports.coffer, *enter, strict)
        self.plain = Connection(ports.coffer, *enter, strict, RULES_OFF) if rules_oracle else None
        self.mariadb = Connection(ports.mariadb, *enter, "SET NAMES utf8mb4 COLLATE utf8mb4_nopad_bin")
        self.in_coffer: dict[str, Table] = {}
        self.in_mariadb: dict[str, Table] = {}
        # The statements of the current check, and its events by category and reason.
        self.trace: list[str] = []
        self.counts: Counter[tuple[str, str]] = Counter()

    def begin(self, tables: Iterable[Table]) -> None:
        """Start a check with the tables as they were generated, so that it does not depend on earlier ones."""
        self.trace, self.counts = [], Counter()
        for table in tables:
            if self.in_coffer.get(table.name) is not table:
                for statement in (f"DROP TABLE IF EXISTS {table.name} FORCE", *table.setup()):
                    self.coffer.run(statement)
            if self.in_mariadb.get(table.name) is not table:
                for statement in table.mariadb_setup():
                    self.mariadb.run(statement)
            self.in_coffer[table.name] = self.in_mariadb[table.name] = table

    def will_change(self, table: str) -> None:
        del self.in_coffer[table]

    def close(self) -> None:
        self.coffer.run(f"DROP DATABASE {self.database} FORCE")
        self.mariadb.run(f"DROP DATABASE {self.database}")
        for connection in filter(None, (self.coffer, self.plain, self.mariadb)):
            connection.close()

    def run(self, statement: str, kinds: Sequence[Kind] = ()) -> list[Row]:
        self.trace.append(statement)
        return self._run(self.coffer, statement, kinds)

    def checked(self, query: Node, kinds: Sequence[Kind], ordered: bool = False) -> list[Row]:
        """The rows of a query, on which the plan without optional rules and MariaDB agree."""
        rows = self.run(str(query), kinds)
        if self.plain:
            self.compare("the plan without optional rules", rows, self._run(self.plain, str(query), kinds), ordered)
        self.ask_mariadb(query, kinds, rows, ordered)
        return rows

    def ask_mariadb(self, query: Node, kinds: Sequence[Kind], rows: list[Row], ordered: bool = False) -> None:
        if not all(node.portable for node in query.walk()):
            return
        try:
            expected = self.mariadb.run(query.for_mariadb())
        except SqlError as error:
            self.counts[MARIADB_ERROR, summary(error)] += 1
        else:
            self.compare("MariaDB", rows, canonical_rows(expected, kinds), ordered)

    def compare(self, oracle: str, rows: list[Row], expected: list[Row], ordered: bool = False) -> None:
        self.counts[COMPARED, oracle] = 1
        found, wanted = Counter(rows), Counter(expected)
        if found != wanted:
            extra, missing = sorted((found - wanted).elements()), sorted((wanted - found).elements())
            raise Verdict(WRONG_ROWS, oracle, f"unexpected: {show(extra)}; missing: {show(missing)}")
        if ordered and rows != expected:
            at = next(at for at, row in enumerate(rows) if row != expected[at])
            raise Verdict(WRONG_ROWS, oracle, f"order from row {at + 1}: {show(rows[at:])}; expected: {show(expected[at:])}")

    def _run(self, connection: Connection, statement: str, kinds: Sequence[Kind]) -> list[Row]:
        try:
            return canonical_rows(connection.run(statement), kinds)
        except SqlError as error:
            category = ERROR
            if error.code == 1235 or UNSUPPORTED.search(error.message) or (error.code == 1064 and re.search(r"IN \(\(+SELECT", statement)):
                category = REFUSED
            elif error.code in (1264, 1690) or (RANGE_MESSAGE.search(error.message) and "panic" not in error.message):
                category = OUT_OF_RANGE
            setting = f"after {RULES_OFF}: " if connection is self.plain else ""
            raise Verdict(category, summary(error), setting + " ".join(error.message.split())[:400]) from None
