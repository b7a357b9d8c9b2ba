//! Statements that a rewrite can get wrong. The expected rows follow from SQL's rules.

use super::*;

/// `x(id, v, g, price)`, and `u(id, v, g)` with a NULL in `v`.
const TABLES: &str = "WITH x (id, v, g, price) AS (VALUES (1, 1, 1, 1.00), (2, 2, 2, 1.25), (3, NULL, 3, 2.04)), \
                      u (id, v, g) AS (VALUES (1, 1, 1), (2, NULL, 1))";

async fn shown(stream: Result<QueryStream>) -> Result<String> {
    let batches: Vec<Vec<coffer_mysql::Row>> = stream?.into_rows().try_collect().await?;
    Ok(batches.iter().flatten().flatten().map(ToString::to_string).collect::<Vec<_>>().join(" "))
}

fn with_optional_rules(value: &str) -> Caller {
    Caller { variables: Arc::new([("enable_optional_rules".to_owned(), value.to_owned())].into()), ..caller() }
}

async fn check_rows(engine: &Engine, query: &str, expected: &str) {
    for value in ["true", "false"] {
        let rows = shown(engine.query(&with_optional_rules(value), &format!("{TABLES} {query}")).await).await;
        assert_eq!(rows.as_deref(), Ok(expected), "optional rules {value}: {query}");
    }
}

#[tokio::test]
async fn conditions_select_their_rows() {
    let (engine, _, _) = engine().await;
    let long_list = format!("(g, v) NOT IN ({}(1, 1), (3, 3))", "(9, 9), ".repeat(70));
    for (condition, ids) in [
        ("coalesce(price, 0) % 1 = 0", "1"),
        ("CAST(price AS INT) > 1", "3"),
        ("CAST(price AS DECIMAL(9, 1)) = 2.0", "3"),
        ("1 IN (id, price) AND 1 IN (v, g)", "1"),
        ("id IN (CASE WHEN v IS NULL THEN 0 ELSE v END, 7, 8, 9)", "1 2"),
        ("id = 1 AND 1 = id", "1"),
        ("(id - 1) * -1e0 IN (0e0, 5e0, 6e0, 7e0)", "1"),
        ("(g, v) = (3, NULL)", ""),
        ("(g, v) <= (3, 0)", "1 2"),
        ("(g, v) NOT IN ((1, 1), (3, 3))", "2"),
        (&long_list, "2"),
        ("v IN (SELECT u.id FROM u WHERE u.g <= x.g GROUP BY u.id)", "1 2"),
        ("(SELECT max(u.id) FROM u WHERE (u.g = x.g AND u.id = 1) OR (u.g = x.g AND u.id = 2)) = 2", "1"),
        ("3 NOT IN (SELECT v FROM u)", ""),
        ("v NOT IN (SELECT id FROM u WHERE id > 1)", "1"),
        ("(v IN (SELECT v FROM u)) IS NULL", "2 3"),
        ("v > ALL (SELECT v FROM u WHERE id > 9)", "1 2 3"),
        ("(SELECT 1 FROM u WHERE id > 9) IS NULL", "1 2 3"),
        ("v NOT IN (SELECT u.v FROM u WHERE u.g > x.g)", "1 2 3"),
        ("(v IN (SELECT u.v FROM u WHERE u.id = x.id)) IS NULL", "2"),
        ("EXISTS (SELECT max(u.v) FROM u WHERE u.g = x.g)", "1 2 3"),
        ("NOT EXISTS (SELECT 1 FROM u WHERE u.g = x.g HAVING count(*) < 2)", "1"),
        ("0 IN (SELECT count(*) FROM u WHERE u.g = x.g)", "2 3"),
        ("(SELECT count(*) FROM u WHERE u.g = x.g GROUP BY u.g) IS NULL", "2 3"),
        ("EXISTS (SELECT 1 FROM u WHERE u.id = x.id LIMIT 1 OFFSET 1)", ""),
        ("1 IN (SELECT row_number() OVER (ORDER BY u.id) FROM u WHERE u.id = x.id)", "1 2"),
    ] {
        let query = format!("SELECT id FROM x WHERE {condition} ORDER BY id");
        check_rows(&engine, &query, ids).await;
        let changed = shown(engine.query_to_change(&caller(), &format!("{TABLES} {query}"), 0).await).await;
        assert_eq!(changed.as_deref(), Ok(ids), "{condition}");
    }
}

#[tokio::test]
async fn joins_groups_and_sorts_keep_their_meaning() {
    let (engine, _, _) = engine().await;
    let unnested = "(SELECT g, unnest([1, 2]) e FROM u GROUP BY g) y";
    for (query, expected) in [
        ("SELECT a + 1 AS a FROM (SELECT a + 1 AS a FROM (SELECT 1 a))", "3"),
        (&format!("SELECT count(*) FROM (SELECT g, e FROM {unnested} GROUP BY g, e) z"), "2"),
        (&format!("SELECT count(*) FROM {unnested} GROUP BY g"), "2"),
        ("SELECT count(*) FROM x HAVING (SELECT max(id) FROM u) > 5", ""),
        ("SELECT count(*) FROM x JOIN u ON x.v <=> u.v JOIN u w ON w.id = u.id", "2"),
        ("SELECT CAST(sum(id + 8) AS CHAR) FROM x GROUP BY id ORDER BY sum(id + 8)", "9 10 11"),
        ("SELECT (SELECT id FROM x ORDER BY price DESC LIMIT 1 OFFSET 2)", "1"),
        (
            &format!(
                "SELECT id FROM (SELECT id, 0e0 * -id z FROM x) y WHERE (z, id) IN ({}(0, 2))",
                "(9, 9), ".repeat(70)
            ),
            "2",
        ),
        (
            "SELECT count(elt(1 + floor(rand() * 2), 'a', 'b')), sum(rand() BETWEEN 0.5 AND 0.5) FROM x, x a, x b, x c",
            "81 0",
        ),
        ("SELECT count(*) FROM x, x a, x b, x c WHERE (floor(rand() * 2), 1) NOT IN ((0, 1), (1, 1))", "0"),
        ("SELECT ((SELECT rand()), 1) BETWEEN (0.5, 1) AND (0.5, 1)", "0"),
        ("SELECT c FROM (SELECT id, 0 c FROM u) y GROUP BY id, c WITH ROLLUP ORDER BY c", "NULL NULL NULL 0 0"),
        ("SELECT sum(price), count(DISTINCT g) FROM x UNION ALL SELECT 0.0, 0 ORDER BY 2", "0.00 0 4.29 3"),
        ("SELECT a = b, rand() = rand() FROM (SELECT rand() a, rand() b) y", "0 0"),
        ("SELECT id FROM x ORDER BY price LIMIT 0", ""),
        ("SELECT n FROM x, LATERAL (SELECT count(*) n FROM u WHERE u.g = x.g) y ORDER BY id", "2 0 0"),
        ("SELECT count(*) FROM (SELECT 1 a UNION SELECT 1.5) y WHERE EXISTS (SELECT 1 FROM u WHERE id = a)", "1"),
    ] {
        check_rows(&engine, query, expected).await;
    }
}

#[tokio::test]
async fn the_advice_for_a_refused_subquery_works() {
    let (engine, _, _) = engine().await;
    let error = ask(&engine, &format!("{TABLES} SELECT (SELECT max(u.v) FROM u WHERE u.g < x.g) FROM x")).await;
    let error = error.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotSupported);
    let advice = error.message().split_once("as in ").unwrap().1;
    check_rows(&engine, &format!(", t AS (SELECT * FROM x) SELECT {advice} FROM t ORDER BY id"), "NULL 1 1").await;
    let several = format!("{TABLES} SELECT (SELECT u.id FROM u WHERE u.g = x.g) FROM x");
    assert_eq!(ask(&engine, &several).await.unwrap_err().number(), 1242);
}

#[tokio::test]
async fn a_wrongly_selected_row_is_not_changed() {
    let (engine, memory, _) = engine().await;
    memory.ignore_conditions();
    for rest in ["", "AND rand() < 2", "AND id IN (SELECT id FROM t)", "AND id <= (SELECT max(id) FROM t)"] {
        let query = format!("SELECT id FROM t WHERE id = 11 {rest} ORDER BY id");
        assert_eq!(all(&engine, &query).await, "11 / 12");
        let error = shown(engine.query_to_change(&caller(), &query, 0).await).await.unwrap_err();
        assert!(error.message().contains("does not satisfy the WHERE condition"), "{error}");
        assert_eq!(shown(engine.query_to_change(&with_optional_rules("false"), &query, 0).await).await.unwrap(), "11");
    }
}

#[tokio::test]
async fn the_second_evaluation_reuses_volatile_values() {
    let (engine, _, _) = engine().await;
    let numbers = (0..200).map(|number| format!("({number})")).collect::<Vec<_>>().join(", ");
    for condition in [
        "rand() BETWEEN 0.2 AND 0.7",
        "value / 200 < (SELECT rand()) OR value = 0",
        "value IN (SELECT value FROM n WHERE rand() < 0.5) OR value = 0",
    ] {
        let query = format!("WITH n (value) AS (VALUES {numbers}) SELECT value FROM n WHERE {condition}");
        assert!(!shown(engine.query_to_change(&caller(), &query, 0).await).await.unwrap().is_empty(), "{condition}");
    }
}

#[tokio::test]
async fn conditions_prune_through_joins_and_negations() {
    let (engine, _, _) = engine().await;
    for from in [
        "t a LEFT JOIN t b ON a.id = b.id WHERE b.id = 11",
        "t a LEFT JOIN t b ON a.id = b.id WHERE a.id = 11",
        "t a WHERE id = 11 AND EXISTS (SELECT 1 FROM t b WHERE b.id = a.id)",
        "t WHERE NOT (id < 11 OR id > 11)",
        "t WHERE if(1 = 1, id = 11, true)",
    ] {
        let plan = all(&engine, &format!("EXPLAIN SELECT count(*) FROM {from}")).await;
        assert!(plan.contains("partitions=1/2") && !plan.contains("partitions=2/2"), "{plan}");
        assert_eq!(one(&engine, &format!("SELECT count(*) FROM {from}")).await, "1", "{from}");
    }
}

#[tokio::test]
async fn join_keys_do_not_filter_another_column_of_the_same_name() {
    let (engine, _, _) = engine().await;
    let keys = "(SELECT min(id) AS k FROM t) m";
    for (key, other) in [("a", "b"), ("b", "a")] {
        let query = format!(
            "SELECT count({other}.id) FROM t a JOIN t b ON length(a.Name) % 3 = length(b.Name) % 3 JOIN {keys} ON k = {key}.id"
        );
        assert_eq!(one(&engine, &query).await, "3", "{query}");
    }
}
