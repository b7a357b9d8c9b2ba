//! Values keep their digits and types in new tables, views, user variables, functions and loads.

use anyhow::{Context, Result, ensure};
use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome, Sql};

/// A query and its sorted rows, which a table or view made from it must have too.
const STORED: &[(&str, &str)] = &[
    ("SELECT id v FROM t UNION ALL SELECT price FROM t", "1.00; 1.25; 2.00; 7.50"),
    ("SELECT id v FROM t UNION ALL SELECT NULL", "1; 2; NULL"),
    ("SELECT CASE WHEN id = 2 THEN 0 ELSE price END v FROM t", "0.00; 1.25"),
    ("SELECT v / 5 v FROM (SELECT 1 v UNION ALL SELECT 0.5) x", "0.10000; 0.20000"),
    ("SELECT id, floor(id) / 2 v, CAST(concat(price) AS INT) w FROM t", "1|0.5|1; 2|1|7"),
    ("SELECT max(at) v, max(plain) w FROM t", "2024-12-31 23:59:59.654321|2020-01-01 00:00:00"),
    ("SELECT coalesce(at, plain) v, timestamp(concat(at)) = at w FROM t WHERE id = 1", "2024-12-31 23:59:59.654321|1"),
    ("SELECT timestamp(concat(at)) v FROM t WHERE id = 1", "2024-12-31 23:59:59.654321"),
];

/// An expression, a value for its `$`, and the result by MySQL's or Doris' definition of the function.
const FUNCTIONS: &[(&str, &str, &str)] = &[
    ("lpad('ab', $, 'x'), rpad('ab', $, 'x'), locate('a', 'aba', $)", "-1", "NULL|NULL|0"),
    ("lpad('é', $, 'xy'), rpad('abcde', $, ''), rpad('a', $, '')", "4", "xyxé|abcd|"),
    ("trim(BOTH 'ab' FROM $), ltrim($, 'ab'), rtrim($, 'ba')", "'abbaxab'", "bax|baxab|abbaxab"),
    ("split_part($, '-', -3), split_part($, '-', 0), split_part($, '-', -1)", "'x-y'", "NULL|NULL|y"),
    ("find_in_set($, ''), regexp_extract($, NULL, 1)", "''", "0|NULL"),
    ("ascii($), char(50089)", "'é'", "195|é"),
    ("acos($), asin($), sqrt($), ln($ + 3), pow($, 0.5), log(1, -$)", "-3", "NULL|NULL|NULL|NULL|NULL|NULL"),
    ("ceil($), floor(-$), round($, 1), truncate($, 1), round($, -90)", "9.99", "10|-10|10.0|9.9|0"),
    ("round($, 1) = 2.0, round($, 3 - 2) = 2.0, round($, NULL)", "1.99", "1|1|NULL"),
    ("round($, 70), truncate($, -400)", "1e300", "1e300|0"),
    ("round($, -1), $ DIV 1, $ / CAST(0.4 AS INT)", "9007199254740995", "9007199254741000|9007199254740995|NULL"),
    ("CAST($ AS LARGEINT), CAST(concat($) AS LARGEINT), CAST($ * 1e0 AS LARGEINT)", "-41.789", "-41|-41|-41"),
    ("CAST($ AS INT), CAST(concat($, 'e1') AS INT), CAST(concat($, 'x') AS INT)", "' -0.9'", "0|-9|NULL"),
    (
        "last_day($), date_trunc($, 'month'), date_trunc(date($), 'year')",
        "'9999-12-05'",
        "9999-12-31|9999-12-01 00:00:00|9999-01-01",
    ),
    ("CAST($ AS DATETIME), days_diff('2025-06-08', $)", "'20250607T080910'", "2025-06-07 08:09:10|0"),
    ("CAST($ AS TIME), CAST(concat('-1', $) AS TIME)", "'081500'", "08:15:00|-108:15:00"),
    (
        "array_slice($, 2, 2), array_compact($), array_remove($, 1)",
        "[1, 1, NULL, 2]",
        "[1, null]|[1, null, 2]|[null, 2]",
    ),
    ("array_position($, 3), array_contains($, NULL), array_sum($)", "[9007199254740993, NULL]", "0|1|9007199254740993"),
    ("array_join($, '-', 'x'), array_join([$, $], '')", "[true, NULL]", "1-x|11"),
    ("$", r"'x\fy\az\\f'", r"xfyaz\f"),
];

/// Statements in order, each with its sorted rows or a part of its error.
const SCRIPT: &[(&str, &str)] = &[
    ("SELECT last_value(nullif(id, 2), true) OVER (ORDER BY id) FROM t", "1; 1"),
    ("SELECT first_value(id, 7) OVER () FROM t", "error: second argument"),
    ("SELECT lag(id, 1, 0.5) OVER (ORDER BY id) FROM t", "0.5; 1.0"),
    ("SELECT median(price), covar(id, id), collect_list(nullif(id, id)) FROM t", "4.375|0.25|[]"),
    (
        "WITH RECURSIVE r AS (SELECT CASE WHEN false THEN 0 ELSE 0.5 END v UNION ALL SELECT 1 FROM r WHERE false) SELECT * FROM r",
        "error: CAST it",
    ),
    ("CREATE TABLE texts (k INT, s STRING) UNIQUE KEY (k)", ""),
    (r"INSERT INTO texts VALUES (1, 007), (2, .50), (3, 1e3), (4, -0), (5, '\f')", ""),
    ("SELECT s FROM texts", "0; 0.50; 1000; 7; f"),
    (
        "SET @last = (SELECT max(id) FROM t), @code = '007', @p = 1.50, @f = 1e20, @b = x'ff00', @n = NULL, @q = '@p'",
        "",
    ),
    ("SELECT @last + 1, @CODE, @p * 2, @f, hex(@b), @n IS NULL, @q, @unset IS NULL", "3|007|3.00|1e20|FF00|1|@p|1"),
    ("SET @d = DATE '2024-02-28', @t = CAST(@d AS DATETIME(3)), @a = [1, 2]", ""),
    ("SELECT @d + INTERVAL 1 DAY, concat(@t), array_size(@a)", "2024-02-29|2024-02-28 00:00:00.000|2"),
    ("SELECT count(*) FROM (VALUES (@t), (NULL)) x", "2"),
    ("DELETE FROM texts WHERE k > @last OR s = @code", ""),
    ("INSERT INTO texts VALUES (@last + 1, @code), (4, @p)", ""),
    ("SELECT * FROM texts", "1|7; 2|0.50; 3|007; 4|1.50"),
    ("SET @p = 0, @last = (SELECT id FROM t)", "error: more than one row"),
    ("SET @p = repeat('x', 20000)", "error: longer than"),
    ("SET @old = @@time_zone, @other = @@unknown, time_zone = '+02:00', @last = (SELECT id FROM t WHERE id > 9)", ""),
    ("SET time_zone = @old", ""),
    ("SELECT @p, @last, @@time_zone", "1.50|NULL|+00:00"),
];

/// The sorted rows of a statement, or its error.
async fn answer(sql: &mut Sql, statement: &str) -> String {
    match sql.table(statement).await {
        Ok(mut rows) => {
            rows.sort();
            rows.iter().map(|row| row.join("|")).collect::<Vec<_>>().join("; ")
        }
        Err(error) => format!("error: {}", error.root_cause()),
    }
}

fn statements() -> Vec<(String, &'static str)> {
    let mut all = Vec::new();
    for (at, &(query, rows)) in STORED.iter().enumerate() {
        all.push((format!("CREATE VIEW v{at} AS {query}"), ""));
        all.push((format!("CREATE TABLE c{at} DISTRIBUTED BY RANDOM BUCKETS 1 AS {query}"), ""));
        all.extend(["v", "c"].map(|kind| (format!("SELECT * FROM {kind}{at}"), rows)));
    }
    for &(expression, value, row) in FUNCTIONS {
        all.push((format!("SELECT {}", expression.replace('$', &format!("({value})"))), row));
        let column = format!("SELECT if(id = 1, {value}, NULL) v FROM t WHERE id < 2");
        all.push((format!("SELECT {} FROM ({column}) x", expression.replace('$', "v")), row));
    }
    all.extend(SCRIPT.iter().map(|&(statement, rows)| (statement.to_owned(), rows)));
    all
}

async fn warning_codes(sql: &mut Sql, statements: &str) -> Result<Vec<String>> {
    for statement in statements.split("; ") {
        sql.run(statement).await?;
    }
    Ok(sql.query("SHOW WARNINGS").await?.iter().map(|row| row.get("Code").to_owned()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_stored_as_computed() -> Outcome {
    let cluster = Cluster::builder().frontends(2).backends(1).brokers(0).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    // Use a follower, so that writes take their user variables to the leader.
    let leader = cluster.leader().await?;
    let follower = cluster.of("fe-").find(|node| node.name != leader.name).context("no follower")?;
    let mut sql = Sql::new(&follower.mysql).in_database("d");
    sql.run("CREATE TABLE t (id INT NOT NULL, price DECIMAL(9,2), at DATETIME(6), plain DATETIME)").await?;
    sql.run("INSERT INTO t VALUES (1, 1.25, '2024-12-31 23:59:59.654321', '2020-01-01'), (2, 7.5, NULL, NULL)").await?;
    let mut wrong = Vec::new();
    for (statement, expected) in statements() {
        let found = answer(&mut sql, &statement).await;
        if !expected.strip_prefix("error: ").map_or(found == expected, |part| found.contains(part)) {
            wrong.push(format!("{statement}: {found}, expected {expected}"));
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(sql.query("DESC v0").await?[0].get("Type"), "decimal(12,2)");
    sql.run("CREATE USER guest IDENTIFIED BY 'secret'").await?;
    let mut guest = cluster.sql().as_user("guest", "secret");
    assert_eq!(guest.error("SET @x = (SELECT max(id) FROM d.t)").await?.code, 1142);

    for (statements, warns) in [
        ("BEGIN; SELECT 1; ROLLBACK", false),
        ("BEGIN; SAVEPOINT a; DELETE FROM texts WHERE k = 1; ROLLBACK TO a", true),
        ("/* undo */ rollback work", true),
        ("ROLLBACK", false),
        ("INSERT INTO texts VALUES (1, ''); COMMIT; ROLLBACK", false),
    ] {
        assert_eq!(warning_codes(&mut sql, statements).await? == ["1196"], warns, "{statements}");
    }
    casts_in_loads(&cluster, &mut sql).await
}

async fn casts_in_loads(cluster: &Cluster, sql: &mut Sql) -> Outcome {
    let load = |expression: &str| {
        StreamLoad::new(cluster.frontend(), "d", "texts").header("columns", &format!("x, k = 9, s = {expression}"))
    };
    for (expression, field, expected) in [
        (
            "concat(CAST(x AS INT), cast(x as decimal(9, 1)), CAST(x AS CHAR(2)), CAST(x AS DOUBLE) * 2)",
            "-41.75",
            "-41-41.8-4-83.5",
        ),
        (
            "concat(CAST(x AS DATE), '/', CAST(x AS DATETIME))",
            "2024-02-29 23:59:59.6",
            "2024-02-29/2024-03-01 00:00:00",
        ),
        ("CAST(x AS BIGINT)", r"\N", "NULL"),
        ("concat(round(x, -2), '/', split_part(x, '2', -1), ifnull(lpad(x, -1, '0'), '!'))", "1250", "1300/50!"),
    ] {
        load(expression).must_succeed(field).await?;
        assert_eq!(answer(sql, "SELECT s FROM texts WHERE k = 9").await, expected, "{expression}");
    }
    for (expression, field) in [("CAST(x AS TINYINT)", "128"), ("CAST(x AS DATE)", "x"), ("CAST(x AS BITMAP)", "1")] {
        assert_eq!(load(expression).send(field).await?["Status"], "Fail", "{expression}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decimal_becomes_the_nearest_double() -> coffer_tests::Outcome {
    let cluster = coffer_tests::Cluster::builder().brokers(0).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let mut sql = cluster.sql().in_database("d");
    sql.run("CREATE TABLE t (k INT, wide DECIMAL(38,18), narrow DECIMAL(18,2), f DOUBLE)").await?;
    let row = |k: u32| format!("({k}, {0}, {0}, '{0}')", format_args!("{}.{:02}", 500 + k, k * 43 % 100));
    sql.run(&format!("INSERT INTO t VALUES {}", Vec::from_iter((0..200).map(row)).join(", "))).await?;
    let equal = "SELECT count(*) FROM t WHERE CAST(wide AS DOUBLE) = f AND wide = f AND narrow = f";
    assert_eq!(sql.scalar(equal).await?, "200");
    sql.run("CREATE TABLE stored (k INT, f DOUBLE)").await?;
    sql.run("INSERT INTO stored SELECT k, wide FROM t").await?;
    assert_eq!(sql.scalar("SELECT count(*) FROM stored JOIN t ON stored.k = t.k AND stored.f = t.f").await?, "200");
    Ok(())
}
