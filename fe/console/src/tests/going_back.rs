//! The timeline, the restore of a moment, and the recycle bin.

use super::{Browser, Reply};

const MOMENT: &str = "/moment?database=d&repository=r&time=2026-01-01+10:30:00.250&table=a";
const PLAN: [&str; 4] = ["Action", "Type", "Table", "Detail"];
const SNAPSHOT: [&str; 4] = ["READ", "SNAPSHOT", "", "'s' of 2026-01-01-10-00-00"];
const ROWS: [&str; 5] = ["Table", "Changed", "RowsThen", "RowsNow", "Message"];

async fn confirm(browser: &Browser, path: &str, form: &[(&str, &str)], review: &Reply) -> Reply {
    browser.post(path, &[form, &[("confirmed", &review.field("confirmed"))]].concat()).await
}

fn choices<'a>(source: &'a str, place: &'a str) -> Vec<(&'a str, &'a str)> {
    let moment = [("database", "d"), ("repository", "r"), ("time", "2026-01-01 10:30:00.250"), ("suffix", "_old")];
    [&moment[..], &[("table", "a"), ("source", source), ("place", place)]].concat()
}

#[tokio::test]
async fn the_timeline_of_ten_thousand_snapshots_stays_small_and_shows_the_one_damaged() {
    let browser = Browser::logged_in("root").await;
    let cells: Vec<[String; 2]> = (0..10_000)
        .map(|n| [format!("s{n}"), format!("2024-01-01 {:02}:{:02}:{:02}.000 UTC", n / 3_600, n / 60 % 60, n % 60)])
        .collect();
    let state = |label: &str| if label == "s77" { "DAMAGED" } else { "RESTORABLE" };
    let rows = cells.iter().map(|[label, time]| ["SNAPSHOT", state(label), time, time, "*", label]).collect();
    browser.cluster.answer(
        "SHOW RECOVERY POINTS",
        ["Kind", "State", "StartTime", "EndTime", "Tables", "Snapshot"],
        rows,
    );
    let text = browser.get("/timeline?database=d&repository=r").await.text;
    assert!(
        text.len() < 100_000 && text.contains("of 200") && text.matches("<rect class=\"damaged\"").count() == 1,
        "{text}"
    );
    let read = browser.cluster.read.lock().unwrap();
    let sample = read.iter().find(|sql| sql.contains("/snapshots/")).unwrap();
    assert!(sample.matches(',').count() == 23 && sample.contains("/s0,") && sample.contains("s9999"), "{sample}");
}

#[tokio::test]
async fn a_repository_that_cannot_be_listed_is_not_shown_as_empty() {
    let browser = Browser::logged_in("root").await;
    *browser.cluster.failing.lock().unwrap() = Some("SHOW RECOVERY POINTS");
    let text = browser.get("/timeline?database=d&repository=r").await.text;
    assert!(text.contains("are unknown") && !text.contains("Recovery points in"), "{text}");
}

#[tokio::test]
async fn the_preselected_source_has_the_moment_or_says_what_it_lacks() {
    let archive = ["READ", "ARCHIVE", "", "changes up to then"];
    for (has_archive, changed, source) in
        [(true, "true", "repository"), (false, "true", "history"), (false, "", "repository")]
    {
        let browser = Browser::logged_in("root").await;
        let plan = [SNAPSHOT, ["CREATE", "TABLE", "a", ""]].into_iter().chain(has_archive.then_some(archive));
        browser.cluster.answer("EXPLAIN", PLAN, plan.collect());
        browser.cluster.answer(
            "SHOW PROC '/history/d/2026-01-01 10:30:00.250 UTC'",
            ROWS,
            vec![["a", changed, "", "7", ""]],
        );
        let text = browser.get(MOMENT).await.text;
        assert!(
            text.contains(&format!("value=\"{source}\" checked")) && text.contains("value=\"beside\" checked"),
            "{text}"
        );
        assert_eq!(text.contains("Changes in the 30 min"), !has_archive, "{text}");
        assert_eq!(text.contains("as it was 30 min earlier"), !has_archive, "{text}");
    }
}

#[tokio::test]
async fn going_back_runs_exactly_the_statements_that_were_shown() {
    let (restore, time) = ("RESTORE DATABASE `d`", "AS OF '2026-01-01 10:30:00.250 UTC'");
    let query = format!("SELECT * FROM `d`.`a` FOR TIME {time}");
    let whole = "PROPERTIES ('atomic_restore' = 'true', 'force_replace' = 'true')";
    for (source, place, statements) in [
        ("repository", "beside", vec![format!("{restore} FROM `r` {time}\nON (`a` AS `a_old`)")]),
        ("repository", "database", vec![format!("{restore} AS `d_old` FROM `r` {time}\nON (`a`)")]),
        ("repository", "replace", vec![format!("{restore} FROM `r` {time}\nON (`a`)\n{whole}")]),
        ("history", "beside", vec![format!("CREATE TABLE `d`.`a_old` AS\n{query}")]),
        (
            "history",
            "database",
            vec!["CREATE DATABASE IF NOT EXISTS `d_old`".to_owned(), format!("CREATE TABLE `d_old`.`a` AS\n{query}")],
        ),
        ("history", "replace", vec![format!("INSERT OVERWRITE TABLE `d`.`a`\n{query}")]),
    ] {
        let (browser, form) = (Browser::logged_in("root").await, choices(source, place));
        browser.cluster.answer("SHOW PROC '/history", ROWS, vec![["a", "true", "9", "7", ""]]);
        let changes = || Vec::from_iter(browser.executed().into_iter().filter(|sql| !sql.starts_with("EXPLAIN")));
        let review = browser.post("/moment/review", &form).await;
        assert!(changes().is_empty() && review.text.contains(&statements.join(";\n")), "{}", review.text);
        assert!(confirm(&browser, "/moment/review", &form, &review).await.headers.contains_key("location"));
        assert_eq!(changes(), statements);
    }
}

#[tokio::test]
async fn a_moment_is_reviewed_again_if_its_source_has_changed() {
    let (browser, form) = (Browser::logged_in("root").await, choices("repository", "beside"));
    browser.cluster.answer("EXPLAIN", PLAN, vec![SNAPSHOT, ["READ", "ARCHIVE", "", "changes up to then"]]);
    let review = browser.post("/moment/review", &form).await;
    browser.cluster.answer("EXPLAIN", PLAN, vec![SNAPSHOT]);
    let text = confirm(&browser, "/moment/review", &form, &review).await.text;
    assert!(text.contains("Nothing was restored") && text.contains("are not included"), "{text}");

    browser.cluster.answer("SHOW PROC '/history", ROWS, vec![["a", "", "", "7", "It had other columns"]]);
    assert!(browser.post("/moment/review", &choices("history", "replace")).await.text.contains("It had other columns"));
    assert!(browser.executed().iter().all(|sql| sql.starts_with("EXPLAIN")));
}

#[tokio::test]
async fn a_dropped_table_leads_to_the_recycle_bin_while_it_is_there() {
    let browser = Browser::logged_in("root").await;
    let rows = vec![["2026-01-01 10:30:00.251 UTC", "DROP", "a"], ["2026-01-01 10:00:00.000 UTC", "DROP", "a"]];
    browser.cluster.answer("SHOW PROC '/history/d'", ["Time", "Kind", "Tables"], rows);
    browser.cluster.answer(
        "SHOW PROC '/recycle_bin",
        ["Type", "Name", "TableName", "DropTime"],
        vec![["Table", "a", "a", "2026-01-01 10:30:00"]],
    );
    let text = browser.get("/timeline?database=d").await.text;
    assert_eq!(
        ["Recover from the recycle bin: DROP a", "just before: DROP a"].map(|link| text.matches(link).count()),
        [1, 1]
    );
    assert!(browser.get(MOMENT).await.text.contains("The recycle bin still has a,"));
}

#[tokio::test]
async fn a_review_names_what_is_left_out_and_refuses_what_would_fail() {
    let browser = Browser::logged_in("root").await;
    browser.cluster.answer("SHOW PROC '/history", ["Table", "LacksPartition"], vec![["a", "true"]]);
    browser.cluster.answer("SHOW DATABASES", ["Database"], vec![["d"]]);
    browser.cluster.answer("SHOW TABLES", ["Tables_in_d"], vec![["a_old"]]);
    for (place, says) in
        [("database", "Not included: b."), ("replace", "a partition was dropped"), ("beside", "d.a_old exists already")]
    {
        let form = [choices("history", place), vec![("listed", "a"), ("listed", "b")]].concat();
        assert!(browser.post("/moment/review", &form).await.text.contains(says), "{says}");
    }
    assert!(browser.get("/moment?database=d&time=9000-01-01+00:00").await.text.contains("in the future"));
}

#[tokio::test]
async fn a_copy_that_has_more_or_cannot_be_listed_is_not_called_missing() {
    let browser = Browser::logged_in("root").await;
    browser.cluster.answer("SHOW PROC '/protection", ["Repository", "CopyRepository"], vec![["r", "far"]]);
    for (statement, end) in
        [("SHOW RECOVERY POINTS ON `r`", "2026-01-01 11:00"), ("SHOW RECOVERY POINTS ON `far`", "2026-01-01 12:00")]
    {
        browser.cluster.answer(
            statement,
            ["Kind", "State", "StartTime", "EndTime"],
            vec![["RANGE", "RESTORABLE", "2026-01-01 10:00", end]],
        );
    }
    assert!(browser.get("/timeline?database=d").await.text.contains("<div>in far<small>"));
    *browser.cluster.failing.lock().unwrap() = Some("`far`");
    assert!(!browser.get("/timeline?database=d").await.text.contains("not in far"));
}

#[tokio::test]
async fn recover_asks_first_only_if_it_takes_rows_out_of_a_table() {
    let browser = Browser::logged_in("root").await;
    let rows = vec![["Table", "t", "1", "d", "t", "NAME_TAKEN"], ["Partition", "p", "2", "d", "t", "NAME_TAKEN"]];
    browser.cluster.answer("SHOW PROC '/recycle_bin", ["Type", "Name", "Id", "DbName", "TableName", "State"], rows);
    browser.post("/recover", &[("id", "1"), ("database", "d"), ("as", "u")]).await;
    browser.post("/recover", &[("id", "3"), ("database", "d")]).await;
    let form = [("id", "2"), ("database", "d")];
    let review = browser.post("/recover", &form).await;
    assert_eq!(browser.executed(), ["RECOVER TABLE `d`.`t` 1 AS `u`"]);
    *browser.cluster.failing.lock().unwrap() = Some("RECOVER");
    confirm(&browser, "/recover", &form, &review).await;
    assert_eq!(browser.executed(), ["RECOVER PARTITION `p` 2 FROM `d`.`t` REPLACE"]);
    assert!(browser.get("/undo").await.text.contains("It is broken"));
}

#[tokio::test]
async fn detach_never_drops_an_ordinary_database() {
    let browser = Browser::logged_in("root").await;
    browser.cluster.answer("SHOW PROC '/attachments'", ["DbName"], vec![["monday"]]);
    for name in ["shop", "monday"] {
        browser.post("/detach", &[("database", name)]).await;
    }
    assert_eq!(browser.executed(), ["DROP DATABASE `monday`"]);
}

#[tokio::test]
async fn a_link_cannot_confirm_the_restore_of_lost_tablets() {
    let browser = Browser::logged_in("root").await;
    browser.cluster.answer("EXPLAIN", ["Action"], vec![["ROLL BACK"]]);
    let review = browser.get("/lost?database=d&repository=r").await;
    browser.get(&format!("/lost?database=d&repository=r&confirmed={}", review.field("confirmed"))).await;
    assert!(browser.executed().is_empty());
    confirm(&browser, "/lost", &[("database", "d"), ("repository", "r")], &review).await;
    assert_eq!(browser.executed(), ["RESTORE LOST TABLETS FROM `r` FOR DATABASE `d`"]);
}
