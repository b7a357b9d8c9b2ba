//! Pages whose statements take long. Time is virtual.

use super::Browser;
use std::time::Duration;
use tokio::time::{Instant, advance};

/// Loads a page as a browser does. Returns its text, and how often it was requested.
async fn follow(browser: &Browser, path: &str) -> (String, usize) {
    let (mut path, mut requests) = (path.to_owned(), 0);
    loop {
        let began = Instant::now();
        let reply = browser.get(&path).await;
        requests += 1;
        assert!(began.elapsed() < Duration::from_secs(1) && requests < 100, "{path}");
        let Some(refresh) = reply.headers.get("refresh") else { return (reply.text, requests) };
        assert!(reply.text.contains("Still reading") && !reply.text.contains("Yes."));
        path = refresh.to_str().unwrap().strip_prefix("0; url=").unwrap().to_owned();
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_statement_runs_once_while_the_page_keeps_answering() {
    for (path, statement) in [
        ("/repository?name=r", "SHOW SNAPSHOT"),
        ("/timeline?database=d", "SHOW RECOVERY POINTS"),
        ("/moment?database=d&repository=r&time=2026-01-01+00:00", "EXPLAIN"),
        ("/log?repository=r", "SHOW BACKUP LOG"),
        ("/archive?repository=r", "SHOW ARCHIVE"),
    ] {
        let browser = Browser::logged_in("root").await;
        browser.cluster.answer("SHOW REPOSITORIES", ["RepoName"], vec![["r"]]);
        *browser.cluster.slow.lock().unwrap() = Some(statement);
        let runs = || browser.cluster.read.lock().unwrap().iter().filter(|sql| sql.starts_with(statement)).count();
        let (text, requests) = follow(&browser, path).await;
        assert!(requests > 10 && runs() == 1 && text.contains("As of 10 s ago"), "{path}: {text}");
        follow(&browser, path).await;
        assert_eq!(runs(), 2, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_cluster_s_verdict_is_never_older_than_a_minute() {
    let browser = Browser::logged_in("root").await;
    browser.cluster.answer("SHOW DATABASES", ["Database"], vec![["d"]; 1_000]);
    browser.cluster.answer("SHOW PROC '/protection'", ["Verdict"], vec![["SAFE"]]);
    *browser.cluster.slow.lock().unwrap() = Some("SHOW PROC '/protection'");
    assert!(follow(&browser, "/").await.0.contains("Yes."));
    let (text, requests) = follow(&browser, "/").await;
    assert!(requests == 1 && text.contains("Yes.") && text.contains("As of 10 s ago"), "{text}");
    advance(Duration::from_secs(70)).await;
    tokio::task::yield_now().await;
    browser.cluster.answer("SHOW PROC '/protection'", ["Verdict"], vec![["AT_RISK"]]);
    assert!(follow(&browser, "/").await.0.contains("No. At risk"));
}

#[tokio::test(start_paused = true)]
async fn a_kept_result_is_not_shown_without_the_privilege() {
    let browser = Browser::logged_in("root").await;
    browser.cluster.answer("SHOW REPOSITORIES", ["RepoName"], vec![["r"]]);
    browser.cluster.answer("SHOW SNAPSHOT", ["Snapshot", "Timestamp"], vec![["monday", "1"]]);
    assert!(browser.get("/repository?name=r").await.text.contains("monday"));
    *browser.cluster.failing.lock().unwrap() = Some("SHOW");
    assert!(!browser.get("/repository?name=r&reuse=true").await.text.contains("monday"));
}

#[tokio::test(start_paused = true)]
async fn a_timeline_shows_a_listing_of_the_last_minutes_with_its_age() {
    let (browser, path) = (Browser::logged_in("root").await, "/timeline?database=d");
    browser.cluster.answer("SHOW REPOSITORIES", ["RepoName"], vec![["r"]]);
    *browser.cluster.slow.lock().unwrap() = Some("SHOW RECOVERY POINTS");
    follow(&browser, path).await;
    advance(Duration::from_secs(170)).await;
    let (text, requests) = follow(&browser, path).await;
    assert!(requests == 1 && text.contains("As of 3 min"), "{text}");
    advance(Duration::from_secs(400)).await;
    tokio::task::yield_now().await;
    assert!(follow(&browser, path).await.1 > 10);
}

#[tokio::test(start_paused = true)]
async fn a_range_is_not_extended_by_what_was_archived_after_its_listing() {
    let (browser, path) = (Browser::logged_in("root").await, "/timeline?database=d");
    browser.cluster.answer("SHOW PROC '/protection", ["ArchiveRepository", "LossSeconds"], vec![["r", "0"]]);
    let range = ["RANGE", "RESTORABLE", "2026-01-01 10:00", "2026-01-01 11:00"];
    browser.cluster.answer("SHOW RECOVERY POINTS", ["Kind", "State", "StartTime", "EndTime"], vec![range]);
    *browser.cluster.slow.lock().unwrap() = Some("SHOW RECOVERY POINTS");
    assert!(!follow(&browser, path).await.0.contains("2026-01-01 11:00"));
    advance(Duration::from_secs(60)).await;
    let (text, _) = follow(&browser, path).await;
    assert!(text.contains("2026-01-01 11:00"), "{text}");
}
