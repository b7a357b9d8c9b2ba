"""Operators, functions and aggregates, with their spelling in MariaDB."""

from dataclasses import dataclass

from tree import Kind


@dataclass(frozen=True)
class Form:
    # One letter for each argument: that of a Kind, "=" for the result's kind, or "?" for one random kind.
    arguments: str
    pattern: str
    mariadb: str | None = None
    portable: bool = True


def forms(arguments: str, patterns: str, portable: bool = True) -> list[Form]:
    return [Form(arguments, pattern, portable=portable) for pattern in patterns.split("; ")]


def integer_cast(source: str, name: str, bits: int) -> Form:
    limit = 2 ** (bits - 1)
    mariadb = f"IF(TRUNCATE({{0}}, 0) BETWEEN {-limit} AND {limit - 1}, CAST(TRUNCATE({{0}}, 0) AS SIGNED), NULL)"
    return Form(source, f"CAST({{}} AS {name})", mariadb)


def decimal_cast(source: str, digits: int, scale: int) -> Form:
    cast = f"CAST({{0}} AS DECIMAL({digits}, {scale}))"
    return Form(source, cast, f"IF(abs(CAST({{0}} AS DECIMAL(60, {scale}))) < {10 ** (digits - scale)}, {cast}, NULL)")


# Hides an expression from MariaDB's optimizer, so that it is evaluated as written for each row.
OPAQUE = "IF(rand() < 2, {}, NULL)"
COMPARISONS = ("=", "=", "<>", "<", "<=", ">", ">=")
LIKE_PATTERNS = ("%", "%%", "", "a", "a%", "%b", "_", "a_", "%a%", r"a\%", r"a\_%", "A%")
REGEXP_PATTERNS = (".*", "^a", "b$", "^a$", "^$", "a|b", "^(a|ab)$", "^a|b$", "[0-9]", "a.", "^.*$")

CONDITIONALS = [
    *forms("b==", "CASE WHEN {} THEN {} ELSE {} END; if({}, {}, {})"),
    *forms("==", "coalesce({}, {}); ifnull({}, {})"),
    Form("==", "nullif({}, {})", "IF({0} = {1}, NULL, {0})"),
    Form("b=", "CASE WHEN {} THEN {} END"),
    Form("b=b==", "CASE WHEN {} THEN {} WHEN {} THEN {} ELSE {} END"),
    Form("??==", "CASE {} WHEN {} THEN {} ELSE {} END"),
]
EXTREMES = forms("==", "least({}, {}); greatest({}, {})")
CONNECTIVES = [
    *forms("bb", "({} AND {}); ({} OR {})") * 5,
    # MariaDB pushes NOT into its operand, which is a rewrite of the kind under test.
    *[Form("b", "(NOT {})", "(1 - {})")] * 3,
    *forms("b", "({} IS NULL); ({} IS TRUE); ({} IS NOT TRUE); ({} IS FALSE); ({} IS NOT FALSE)"),
    *forms("bb", "({} XOR {}); ({0} OR ({0} AND {1})); ({0} AND ({1} OR {0}))"),
    Form("b", "({0} OR NOT {0})", "({0} OR 1 - {0})"),
    Form("b", "({0} AND NOT {0})", "({0} AND 1 - {0})"),
    Form("bbb", "(({0} AND {1}) OR ({0} AND {2}))"),
]

# Arithmetic that looks as if it could be left out or folded.
IDENTITIES = [
    Form("=", f"({pattern})", f"({pattern} + 0)")
    for pattern in ("{0} + 0", "{0} * 0", "{0} * 1", "0 * {0}", "{0} % 1", "{0} % -1", "{0} % {0}", "{0} - {0}")
]

# In MariaDB's patterns, "+ 0" turns a negative zero into zero.
FUNCTIONS = {
    Kind.BOOLEAN: [
        *forms("?", "({} IS NULL); ({} IS NOT NULL)") * 2,
        *forms("???", "({} BETWEEN {} AND {}); ({} NOT BETWEEN {} AND {})"),
        *forms("d", "(year({}) = 2024); (year({}) <= 9999); (year({}) NOT IN (2023, 1969))"),
        *forms("t", "(year({}) > 1969); (year({}) <=> 2024); (2024 <> year({}))"),
        Form("ss", "({} LIKE {})"),
        Form("i", "CAST({} AS BOOLEAN)", "({} <> 0)"),
        *forms("si", "({} = {}); ({} < {})", portable=False),
        *forms("fn", "({} = {}); ({} >= {})", portable=False),
    ],
    Kind.INTEGER: [
        *forms("ii", "({} + {}); ({} - {}); ({} * {}); ({} % {}); ({} DIV {})") * 2,
        *forms("i", "abs({}); ({} + 1)"),
        Form("i", "(- {})", "(0 - {})"),
        Form("nn", "({} DIV {})"),
        *(Form("ii", f"({{}} {operator} {{}})", f"CAST({{}} {operator} {{}} AS SIGNED)") for operator in "&|^"),
        *(integer_cast(source, name, bits) for source in "in" for name, bits in (("TINYINT", 8), ("INT", 32), ("BIGINT", 64))),
        integer_cast("f", "SMALLINT", 16),
        Form("b", "CAST({} AS INT)", "({} + 0)"),
        Form("s", "CAST({} AS INT)", portable=False),
        Form("n", "CAST({} AS LARGEINT)", portable=False),
        *forms("s", "length({}); char_length({})"),
        *forms("t", "year({}); month({})"),
        Form("dd", "datediff({}, {})"),
        *EXTREMES,
    ],
    Kind.DECIMAL: [
        *forms("nn", "({} + {}); ({} - {}); ({} * {})"),
        Form("ni", "({} * {})"),
        *(Form(arguments, "({} % {})", "({} % {} + 1 - 1)") for arguments in ("nn", "ni", "ni")),
        Form("nn", "({} / {})", portable=False),
        *forms("n", "abs({}); round({}, 1); round({})"),
        # In a UNION, MariaDB gives the floor of an integer too few digits.
        *(Form("n", f"{name}({{}})", f"CAST({name}({{}}) AS DECIMAL(40, 0))") for name in ("floor", "ceil")),
        Form("n", "(- {})", "(0 - {})"),
        *(decimal_cast("n", digits, scale) for digits, scale in ((9, 1), (3, 0), (20, 4))),
        decimal_cast("i", 4, 2),
        *EXTREMES,
    ],
    Kind.DOUBLE: [
        *(Form("ff", f"({{}} {operator} {{}})", f"({{}} {operator} {{}} + 0)") for operator in "+-*/"),
        Form("fi", "({} * {})", "({} * {} + 0)"),
        Form("ii", "({} / {})", "(CAST({} AS DOUBLE) / {} + 0)"),
        Form("f", "(- {})", "(0 - {})"),
        *forms("f", "abs({}); floor({})"),
        Form("i", "CAST({} AS DOUBLE)"),
        Form("n", "CAST({} AS DOUBLE)", portable=False),
        Form("f", "CAST({} AS FLOAT)", portable=False),
        *EXTREMES,
    ],
    Kind.TEXT: [
        *forms("s", "upper({}); lower({}); trim({}); reverse({}); left({}, 1); substr({}, 2); CAST({} AS CHAR(1))"),
        Form("ss", "concat({}, {})"),
        *forms("sss", "concat_ws({}, {}, {}); concat({}, {}, {})"),
        *(Form(source, "CAST({} AS CHAR)") for source in "iid"),
        *EXTREMES,
    ],
    Kind.DATE: [
        *forms("t", "CAST({} AS DATE); date({})"),
        *forms("d", "({} + INTERVAL 1 DAY); ({} - INTERVAL 1 MONTH); last_day({})"),
        *EXTREMES,
    ],
    Kind.DATETIME: [
        Form("d", "CAST({} AS DATETIME)"),
        Form("t", "CAST({} AS DATETIME)", "CAST({} + INTERVAL 500000 MICROSECOND AS DATETIME)"),
        Form("t", "date_trunc('day', {})", "CAST(date({}) AS DATETIME)"),
        *forms("t", "CAST({} AS DATETIME(6)); ({} - INTERVAL 1 SECOND)"),
        *EXTREMES,
    ],
    Kind.BINARY: forms("xx", "coalesce({}, {})"),
}

MIN_MAX = forms("=", "min({}); max({})")
# These are window functions too. Floating-point sums take only values that add exactly, so their order does not matter.
AGGREGATES = {
    Kind.INTEGER: [*forms("", "count(*); count(*)"), Form("?", "count({})"), Form("i", "sum({})")],
    Kind.DECIMAL: [Form("n", "sum({})")],
    Kind.DOUBLE: [Form("i", "avg({} % 1000)", "avg(CAST({} % 1000 AS DOUBLE))"), Form("i", "sum({} % 1000 * 0.25e0)")],
}
# For an empty input, MariaDB may return the result of a subquery's previous run.
DISTINCT_SUM = Form("=", "sum(DISTINCT {})", "IF(count(*), sum(DISTINCT {}), NULL)")
DISTINCT_AGGREGATES = {
    Kind.INTEGER: [
        Form("?", "count(DISTINCT {})", "IF(count(*), count(DISTINCT {}), 0)"),
        Form("i?", "count(DISTINCT {}, {})", "IF(count(*), count(DISTINCT {}, {}), 0)"),
        DISTINCT_SUM,
    ],
    Kind.DECIMAL: [DISTINCT_SUM, Form("n", "max(DISTINCT {})")],
}
