//! Operators, casts and conversions give the same values as a real MariaDB server, on columns and on literals.
//!
//! Rows and expressions are random, seeded by `COFFER_TEST_SEED` if set. [`INTENDED`] lists the deliberate differences.

use crate::mariadb::MariaDb;
use anyhow::{Result, ensure};
use coffer_tests::{Cluster, Outcome, Sql};

/// Expression, Coffer's answer, MariaDB's answer. docs/sql/select.md describes each.
const INTENDED: &[(&str, &str, &str)] = &[
    // Differences in which Coffer follows Doris.
    ("1 / 3", "0.3333333333333333", "0.3333"),
    ("CAST(1.7 AS SIGNED)", "1", "2"),
    ("~1", "-2", "18446744073709551614"),
    ("-1 | 0", "-1", "18446744073709551615"),
    ("'a' = 'A'", "0", "1"),
    ("CAST('2024-03-05 14:07:09.6' AS DATETIME)", "2024-03-05 14:07:10", "2024-03-05 14:07:09"),
    ("CAST('2024-00-00' AS DATE)", "NULL", "2024-00-00"),
    ("CAST(timediff('00:00:02', '00:00:01') AS SIGNED)", "1000000", "1"),
    ("date_format('2024-03-05', 'yyyyMMdd')", "20240305", "yyyyMMdd"),
    ("date_format('2024-03-05', 'yyyy-MM-dd')", "2024-03-05", "yyyy-MM-dd"),
    ("from_unixtime(1700000000, 'yyyy-MM-dd HH:mm:ss')", "2023-11-14 22:13:20", "yyyy-MM-dd HH:mm:ss"),
    ("str_to_date('2024-03-05 14:07:09', 'yyyy-MM-dd HH:mm:ss')", "2024-03-05 14:07:09", "NULL"),
    ("CAST('abc' AS SIGNED)", "NULL", "0"),
    ("CAST(-1 AS UNSIGNED)", "NULL", "18446744073709551615"),
    ("length(to_base64(repeat('a', 60)))", "80", "81"),
    // Coffer returns an error where MariaDB guesses or widens the type.
    ("DATE '2024-03-05' = 'never'", "ERROR 1105", "0"),
    ("sum(v) FROM (SELECT 9223372036854775807 v UNION ALL SELECT 1) x", "ERROR 1690", "9223372036854775808"),
    // Differences specific to Coffer.
    ("2.0 / 3", "0.66666", "0.66667"),
    ("1e308 * 10", "inf", "ERROR 1690"),
    ("unix_timestamp('1969-12-31')", "-86400", "NULL"),
    ("CAST(1 AS UNSIGNED) - 2", "-1", "ERROR 1690"),
    ("from_unixtime(1.5e0)", "1970-01-01 00:00:01", "1970-01-01 00:00:01.500000"),
    ("regexp_replace('ab', 'x*', '-')", "-a-b-", "ab"),
];

const COLUMNS: [(&str, &str); 12] = [
    ("flag", "BOOLEAN"),
    ("i8", "TINYINT"),
    ("i16", "SMALLINT"),
    ("i32", "INT"),
    ("i64", "BIGINT"),
    ("amount", "DECIMAL(12, 2)"),
    ("ratio", "DOUBLE"),
    ("digits", "VARCHAR(20)"),
    ("d", "DATE"),
    ("t0", "DATETIME"),
    ("t3", "DATETIME(3)"),
    ("t6", "DATETIME(6)"),
];
const ALL: &str = "flag i8 i16 i32 i64 amount ratio digits d t0 t3 t6";
const INTEGERS: &str = "flag i8 i16 i32 i64";
const NUMBERS: &str = "flag i8 i32 amount ratio digits";
const DATES: &str = "d t0 t3 t6";
const ROWS: usize = 16;
const BATCH: usize = 16;

/// Pairs of column names and `;`-separated expressions, in which `$a` and `$b` stand for any of those columns.
const EXPRESSIONS: &[(&str, &str)] = &[
    (INTEGERS, "$a + $b; $a - $b; $a * $b; $a DIV $b; $a % $b; CAST($a ^ $b AS CHAR) = '0'; ($a | $b) & 65535"),
    (INTEGERS, "abs($a + 1); ~$a & 255; ($a << 9) & 1048575; $a >> 60; $a << 64; hex($a); floor($a); round($a)"),
    ("i8 i64", "truncate($a, 0); truncate($a, -1); CAST(140709 AS TIME); date_add(20240305, INTERVAL 1 DAY)"),
    ("flag i8 i16 i32 amount d t3", "-$a; abs($a)"),
    (NUMBERS, "$a + $b; $a * $b + 1; $a XOR $b"),
    ("i8 i32 amount ratio digits", "$a < $b; $a <=> $b"),
    ("i8 amount ratio d", "$a < $flag"),
    (NUMBERS, "$a = '1.0'; $a > '1.5'; $a IN (1, '127'); $a BETWEEN '-0.5' AND 100; CASE $a WHEN 1 THEN 'one' END"),
    (ALL, "CAST($a AS CHAR); CAST($a AS CHAR(4)); CAST($a AS DECIMAL(30, 6)); NOT $a; $a IS TRUE; if($a, 1, 2)"),
    (ALL, "concat($a, ''); md5(concat_ws('|', 1, $a)); length($a); upper($a); lpad($a, 30, '*'); right($a, 5)"),
    (ALL, "replace($a, ' ', '_'); reverse($a); trim($a); instr($a, ' '); $a LIKE '% 1%'; $a REGEXP '0$'"),
    (ALL, "substring_index($a, ' ', -1); coalesce($a, 'none'); CASE WHEN $flag THEN $a ELSE 'no' END"),
    (ALL, "crc32($a); sha1($a); sha2($a, 224); sha2($a, 0); sha2($a, 512); to_base64($a); bit_length($a)"),
    ("i32 digits t3", "hex(from_base64(to_base64($a))); md5(concat_ws('|', $a, unhex('ff'))); hex(unhex(length($a)))"),
    ("i16 digits", "CAST(time_to_sec(sec_to_time($a)) AS SIGNED); bin($a); oct($a); bit_count($a); pow($a, 2)"),
    ("i64", "$a = concat($a); $a > concat($digits, '.5x'); $a = concat('x', $a)"),
    ("amount ratio", "CAST(concat($a) AS SIGNED); CAST(concat($a, 'e1') AS DECIMAL(20, 3))"),
    ("d t0", "concat(time($a)); to_seconds($a); makedate(year($a), dayofyear($a)); lpad($a, '21', 0); repeat($a, '2')"),
    ("i8 d", "json_valid(concat('[', $a, ']')); json_length(concat('[1, \"', $a, '\"]')); json_type(concat(day($d)))"),
    ("i8", "json_contains('[127, {\"a\": 1}]', concat($a)); json_contains('{\"a\": [127]}', concat($a), '$.a')"),
    ("flag i32 digits d t0 t3", "ifnull($a, $b); concat(if($flag, $a, $b))"),
    (DATES, "CAST($a AS SIGNED); $a + 1; $a - $b; $a DIV 100; $a < $b; greatest($a, $b); nullif($a, $b)"),
    (DATES, "CAST($a AS DATE); CAST($a AS DATETIME(6)); CAST($a + 0 AS DATE); CAST($a + 0 AS DATETIME(6))"),
    (DATES, "$a > 20050101; $a > '2005-01-01 10:00'; $a = concat($a); $a = $a + 0; year($a + 0); hex($a)"),
    (DATES, "concat($a + INTERVAL 1 DAY); $a - INTERVAL 1.5 SECOND; $a + INTERVAL 1000 MICROSECOND"),
    (DATES, "unix_timestamp($a); from_unixtime(unix_timestamp($a)); week($a); weekofyear($a); yearweek($a)"),
    ("d", "week($a, 1); week($a, 2); week($a, 4); week($a, 5); week($a, 6); week($a, 7); yearweek($a, 1)"),
    ("d t6", "extract(year FROM $a); extract(quarter FROM $a); extract(month FROM $a); extract(week FROM $a)"),
    ("d t6", "extract(day FROM $a); extract(hour FROM $a); extract(second FROM $a); extract(microsecond FROM $a)"),
    ("t6", "extract(year_month FROM $a); extract(day_second FROM $a); extract(minute_microsecond FROM $a)"),
    ("t6", "date_format($a, '%a %b %c %D %e %f %h %j %k %l %M %p %r %T %U %u %V %v %W %w %X %x %y')"),
    ("t6", "str_to_date(date_format($a, '%Y %j'), '%Y %j'); str_to_date(date_format($a, '%x%v %a'), '%x%v %a')"),
    ("t6", "str_to_date(date_format($a, '%X%V %w'), '%X%V %w'); str_to_date(date_format($a, '%D %M %y'), '%D %M %Y')"),
    ("d t3", "str_to_date($a, '%Y-%m-%d'); str_to_date($a, '%Y-%m-%d %H:%i:%s.%f')"),
    ("t0", r"regexp_replace($a, '[0-4]', ''); regexp_replace($a, '(.)-(.)', '\\20$1\\\\1\\0')"),
    ("d", "CAST(240305 AS DATE); CAST(20240230 AS DATE); CAST('99.3.5' AS DATE); hour('14:07:09'); from_unixtime(-1)"),
];

/// Statements, in the notation of [`EXPRESSIONS`].
const QUERIES: &[(&str, &str)] = &[
    (ALL, "SELECT group_concat($a ORDER BY id), concat(max($a)), min($a) FROM t"),
    (ALL, "SELECT concat($a) AS $a, count(*) FROM t GROUP BY concat($a) ORDER BY min(id)"),
    ("flag i8 i32 amount digits d", "SELECT sum($a), sum(DISTINCT $a), sum($a + $a) FROM t"),
    ("flag i32 d t3", "SELECT bit_xor(crc32(concat_ws('#', id, $a))), sum(crc32($a)) FROM t"),
    ("flag i32 amount digits d t0", "SELECT group_concat(DISTINCT $a ORDER BY $a DESC SEPARATOR '/') FROM t"),
    ("flag i8", "SELECT count(*) FROM t JOIN t u ON t.$a"),
    ("i8 i32", "SELECT sum($a) OVER (ORDER BY id ROWS 1 PRECEDING) FROM t ORDER BY id"),
    ("i8 i32", "SELECT (SELECT sum($a) FROM t u WHERE u.flag = t.flag) FROM t ORDER BY id"),
    ("i8 i32", "SELECT $a + $a, sum($a) s FROM t GROUP BY $a + $a HAVING sum($a) * 2 > 0 ORDER BY s, 1"),
    ("t3", "SELECT concat(lag($a) OVER (ORDER BY id)), concat((SELECT min($a) FROM t)) FROM t ORDER BY id"),
    (
        "flag i32 digits d t3",
        "SELECT v, concat(v) FROM (SELECT id, $a v FROM t UNION ALL SELECT id + 99, $b FROM t) x ORDER BY id",
    ),
    (
        "i32",
        "SELECT id FROM t WHERE id < (SELECT sum(u.$a) FROM t u WHERE u.id = t.id \
         GROUP BY u.id HAVING sum(u.$a) > 0) ORDER BY id",
    ),
    (
        "d t3",
        "WITH RECURSIVE r AS (SELECT id, $a v FROM t WHERE id = 2 \
         UNION ALL SELECT id + id, v + INTERVAL 1 DAY FROM r WHERE id < 9) SELECT * FROM r ORDER BY id",
    ),
    ("d", "SELECT * FROM (VALUES (TIMESTAMP '2024-03-05 14:07:09'), (NULL)) x"),
    ("t0", "SELECT max(v) FROM (SELECT $a v FROM t UNION SELECT timestamp('2040-01-01 00:00:00.000001')) x"),
    ("i8 d", "SELECT v + v FROM (SELECT -1 id, NULL v UNION ALL SELECT id, $a FROM t) x ORDER BY id"),
];

struct Random(blake3::OutputReader);

impl Random {
    fn between(&mut self, low: i64, high: i64) -> i64 {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        low + i64::from_le_bytes(bytes).rem_euclid(high - low + 1)
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.between(0, choices.len() as i64 - 1) as usize]
    }

    /// A random literal of type `kind`. Rows 0 and 1 have extreme integers and no fractional seconds.
    fn literal(&mut self, kind: &str, row: usize) -> String {
        let days = ["01-01", "01-03", "01-06", "02-28", "07-15", "12-29", "12-31"];
        let date = format!("{}-{}", self.between(1971, 2037), self.pick(&days));
        let time = format!("{:02}:{:02}:{:02}", self.between(0, 23), self.between(0, 59), self.between(0, 59));
        let micros = if row < 2 { 0 } else { self.between(0, 999_999) };
        let mut integer = |max: i64| [max, -max - 1, self.between(-max / 4, max / 4)][row.min(2)].to_string();
        match kind {
            "BOOLEAN" => row.is_multiple_of(2).to_string(),
            "TINYINT" => integer(i8::MAX.into()),
            "SMALLINT" => integer(i16::MAX.into()),
            "INT" => integer(i32::MAX.into()),
            "BIGINT" => integer(i64::MAX - 2),
            "DECIMAL(12, 2)" => format!("{}.{:02}", integer(99_999), micros % 100),
            "DOUBLE" => format!("{}.{}e0", integer(999), self.pick(&["0", "25", "5"])),
            "DATE" => format!("DATE '{date}'"),
            "DATETIME" => format!("TIMESTAMP '{date} {time}'"),
            "DATETIME(3)" => format!("TIMESTAMP '{date} {time}.{:03}'", micros / 1_000),
            "DATETIME(6)" => format!("TIMESTAMP '{date} {time}.{micros:06}'"),
            _ => format!("'{}'", integer(999)),
        }
    }
}

/// Both servers with the same table, and the differences found so far.
struct Pair {
    coffer: Sql,
    mariadb: MariaDb,
    random: Random,
    /// The SQL literals of each table row that has no NULL.
    rows: Vec<[String; COLUMNS.len()]>,
    differences: Vec<String>,
    _cluster: Cluster,
}

impl Pair {
    async fn start(test: &str) -> Result<Option<Pair>> {
        let Some(program) = coffer_stdx::testing::server("COFFER_TEST_MARIADBD", test) else { return Ok(None) };
        let seed = std::env::var("COFFER_TEST_SEED").unwrap_or_else(|_| "1".to_owned());
        let mut random = Random(blake3::Hasher::new().update(seed.as_bytes()).finalize_xof());
        let rows: Vec<_> = (0..ROWS).map(|row| COLUMNS.map(|(_, kind)| random.literal(kind, row))).collect();
        let with_nulls = rows.iter().map(|row| row.each_ref().map(|cell| random.pick(&[cell, "NULL"])).join(", "));
        let values = rows.iter().map(|row| row.join(", ")).chain(with_nulls).enumerate();
        let values: Vec<String> = values.map(|(id, row)| format!("({id}, {row})")).collect();
        let columns = COLUMNS.map(|(name, kind)| format!("{name} {kind}")).join(", ");
        let cluster = Cluster::builder().backends(1).brokers(0).start().await?;
        let (mut coffer, mut mariadb) = (cluster.sql(), MariaDb::start(&program).await?);
        let layout = "DISTRIBUTED BY HASH(id) BUCKETS 2 PROPERTIES ('replication_num' = '1')";
        for (sql, layout) in [(&mut coffer, layout), (&mut mariadb.sql, "")] {
            sql.run("CREATE DATABASE db").await?;
            sql.run("USE db").await?;
            sql.run(&format!("CREATE TABLE t (id INT, {columns}) {layout}")).await?;
            sql.run(&format!("INSERT INTO t VALUES {}", values.join(", "))).await?;
        }
        Ok(Some(Pair { coffer, mariadb, random, rows, differences: Vec::new(), _cluster: cluster }))
    }

    async fn answers(&mut self, query: &str) -> Result<(Vec<String>, Vec<String>)> {
        tokio::try_join!(answer(&mut self.coffer, query), answer(&mut self.mariadb.sql, query))
    }

    /// Record a difference unless both servers return the same rows, or both report an overflow.
    async fn compare(&mut self, query: &str) -> Outcome {
        let (ours, theirs) = self.answers(query).await?;
        if ours != theirs || (failed(&theirs) && theirs != ["ERROR 1690"]) {
            let at = ours.iter().zip(&theirs).take_while(|(ours, theirs)| ours == theirs).count();
            self.differences.push(format!(
                "{query}: row {at}: Coffer {:?}, MariaDB {:?}",
                ours.get(at),
                theirs.get(at)
            ));
        }
        Ok(())
    }

    /// Compare expressions that contain `$column` placeholders, on the whole table and on the literals of one row.
    async fn compare_expressions(&mut self, expressions: &[String]) -> Outcome {
        for batch in expressions.chunks(BATCH) {
            let row = &self.rows[self.random.between(0, ROWS as i64 - 1) as usize];
            let on_literals = batch.iter().map(|expression| {
                let cells = COLUMNS.iter().zip(row);
                cells.fold(expression.clone(), |text, ((name, _), cell)| {
                    text.replace(&format!("${name}"), &format!("({cell})"))
                })
            });
            let on_literals: Vec<String> = on_literals.collect();
            let on_columns = batch.iter().map(|expression| with_columns(expression)).collect();
            for (list, from) in [(on_literals, ""), (on_columns, " FROM t ORDER BY id")] {
                let (ours, theirs) = self.answers(&format!("SELECT {}{from}", list.join(", "))).await?;
                if ours != theirs || failed(&theirs) {
                    let known = self.differences.len();
                    for expression in &list {
                        self.compare(&format!("SELECT {expression}{from}")).await?;
                    }
                    if self.differences.len() == known && ours != theirs {
                        self.differences.push(format!("only together: SELECT {}{from}", list.join(", ")));
                    }
                }
            }
        }
        Ok(())
    }

    fn finish(self) -> Outcome {
        ensure!(
            self.differences.is_empty(),
            "{} differences:\n{}",
            self.differences.len(),
            self.differences.join("\n")
        );
        Ok(())
    }
}

/// The rows of a statement, or the number of its error.
async fn answer(sql: &mut Sql, query: &str) -> Result<Vec<String>> {
    match sql.table(query).await {
        Ok(rows) => Ok(rows.iter().map(|row| row.join(" | ")).collect()),
        Err(error) => match error.downcast_ref() {
            Some(mysql_async::Error::Server(refusal)) => Ok(vec![format!("ERROR {}", refusal.code)]),
            _ => Err(error),
        },
    }
}

fn failed(answer: &[String]) -> bool {
    answer.iter().any(|row| row.starts_with("ERROR"))
}

fn with_columns(text: &str) -> String {
    COLUMNS.iter().fold(text.to_owned(), |text, (name, _)| text.replace(&format!("${name}"), name))
}

/// Expands each template for every combination of its columns as `$a` and `$b`.
fn expand(templates: &[(&str, &str)]) -> Vec<String> {
    let mut all = Vec::new();
    for (columns, templates) in templates {
        for template in templates.split("; ") {
            for a in columns.split(' ') {
                let filled = template.replace("$a", &format!("${a}"));
                all.extend(columns.split(' ').map(|b| filled.replace("$b", &format!("${b}"))));
            }
        }
    }
    all.dedup();
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_and_casts_match_mariadb() -> Outcome {
    let Some(mut pair) = Pair::start("operators_and_casts_match_mariadb").await? else { return Ok(()) };
    pair.compare_expressions(&expand(EXPRESSIONS)).await?;
    for query in expand(QUERIES) {
        pair.compare(&with_columns(&query)).await?;
    }
    for (expression, coffer, mariadb) in INTENDED {
        let (ours, theirs) = pair.answers(&format!("SELECT {expression}")).await?;
        if ours != [*coffer] || theirs != [*mariadb] {
            pair.differences.push(format!("{expression}: not as listed: Coffer {ours:?}, MariaDB {theirs:?}"));
        }
    }
    pair.finish()
}

/// A random expression without parentheses, on operands too small to overflow. It never has both bit operators and
/// negative numbers, because MariaDB's bit operators are unsigned.
fn chain(random: &mut Random) -> String {
    let logic = ["AND", "&&", "OR", "||", "XOR", "=", "<>", "<", ">=", "<=>", "BETWEEN 1 AND"];
    let (arithmetic, prefixes) = match random.between(0, 1) {
        0 => (["+", "-", "-", "*", "DIV", "%", "MOD"], ["", "", "!", "-"]),
        _ => (["+", "*", "|", "&", "^", ">>", "<< 2 &"], ["", "", "", "!"]),
    };
    let operand = |random: &mut Random| {
        format!("{}{}", random.pick(&prefixes), random.pick(&["$flag", "abs($i8 % 4)", "abs($i16 % 3)", "1", "2", "5"]))
    };
    let mut text = format!("{}{}", random.pick(&["", "", "NOT "]), operand(random));
    for _ in 0..random.between(2, 4) {
        let operators: &[&str] = if random.between(0, 1) == 0 { &logic } else { &arithmetic };
        text = format!("{text} {} {}", random.pick(operators), operand(random));
    }
    text + random.pick(&["", "", "", " IS NULL", " IS TRUE", " IN (0, 2)", " NOT IN (1)", " LIKE 1"])
}

#[tokio::test(flavor = "multi_thread")]
async fn precedence_matches_mariadb() -> Outcome {
    let Some(mut pair) = Pair::start("precedence_matches_mariadb").await? else { return Ok(()) };
    let chains: Vec<String> = (0..400).map(|_| chain(&mut pair.random)).collect();
    pair.compare_expressions(&chains).await?;
    for chain in &chains[..40] {
        let query = format!("SELECT id FROM t WHERE {}", with_columns(chain));
        pair.compare(&format!("{query} ORDER BY id")).await?;
        pair.coffer.run(&format!("CREATE OR REPLACE VIEW v AS {query}")).await?;
        let viewed = pair.coffer.table("SELECT id FROM v ORDER BY id").await?;
        assert_eq!(viewed, pair.coffer.table(&format!("{query} ORDER BY id")).await?, "{query}");
    }
    pair.compare("SELECT id FROM t WHERE flag = true && i8 > 0 ORDER BY id").await?;
    let shown = pair.coffer.table("SHOW TABLES WHERE Tables_in_db LIKE '%' && Tables_in_db = 't'").await?;
    assert_eq!(shown, [["t"]]);
    pair.finish()
}
