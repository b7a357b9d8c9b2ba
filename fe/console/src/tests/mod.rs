//! Tests of the routes against a mock cluster with fixed result tables.

mod going_back;
mod slow;

use crate::{Cluster, Identity, Options, Outcome, Table, router};
use async_trait::async_trait;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::ConnectInfo;
use axum::http::{HeaderMap, Request, StatusCode};
use coffer_stdx::{Error, Result};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tower::ServiceExt;

const HOSTILE: &str = "<script>x</script>\"'`";
/// An account with only the NODE privilege.
const NODE_USER: &str = "operator";

#[derive(Default)]
struct Fake {
    /// Results by statement prefix. The last match wins.
    tables: Mutex<Vec<(&'static str, Table)>>,
    read: Mutex<Vec<String>>,
    executed: Mutex<Vec<String>>,
    /// Statements that contain this text fail.
    failing: Mutex<Option<&'static str>>,
    /// Reads of statements that begin with this text take ten seconds.
    slow: Mutex<Option<&'static str>>,
}

impl Fake {
    fn answer<const N: usize>(&self, statement: &'static str, columns: [&str; N], rows: Vec<[&str; N]>) {
        let rows = rows.into_iter().map(|row| row.map(|cell| Some(cell.to_owned())).to_vec()).collect();
        self.tables.lock().unwrap().push((statement, Table::new(columns.map(str::to_owned).to_vec(), rows)));
    }

    fn table(&self, who: &Identity, sql: &str) -> Result<Table> {
        let needs_node = ["SHOW FRONTENDS", "SHOW BACKENDS", "SHOW BROKER"].contains(&sql);
        if !(who.user == "root" || (who.user == NODE_USER && needs_node)) {
            return Err(Error::denied("Access denied; you need ADMIN"));
        }
        if sql.contains("`missing`") {
            return Err(Error::not_found("Unknown database 'missing'"));
        }
        if self.failing.lock().unwrap().is_some_and(|text| sql.contains(text)) {
            return Err(Error::unavailable("It is broken"));
        }
        let tables = self.tables.lock().unwrap();
        Ok(tables.iter().rfind(|(start, _)| sql.starts_with(start)).map(|(_, table)| table.clone()).unwrap_or_default())
    }
}

#[async_trait]
impl Cluster for Fake {
    async fn log_in(&self, user: &str, password: &str, host: &str) -> Result<Identity> {
        let who = Identity { user: user.to_owned(), host: host.to_owned(), account: None };
        if password == "right" { Ok(who) } else { Err(Error::denied("Access denied")) }
    }

    async fn read(&self, who: &Identity, sql: &str) -> Result<Table> {
        self.read.lock().unwrap().push(sql.to_owned());
        if self.slow.lock().unwrap().is_some_and(|start| sql.starts_with(start)) {
            tokio::time::sleep(std::time::Duration::from_secs(10)).await;
        }
        self.table(who, sql)
    }

    async fn execute(&self, who: &Identity, sql: &str) -> Result<Outcome> {
        self.executed.lock().unwrap().push(sql.to_owned());
        Ok(Outcome { table: self.table(who, sql)?, warnings: Vec::new() })
    }
}

struct Browser {
    cluster: Arc<Fake>,
    routes: Router,
    cookie: String,
    csrf: String,
}

struct Reply {
    status: StatusCode,
    headers: HeaderMap,
    text: String,
}

impl Reply {
    fn field(&self, name: &str) -> String {
        let (_, rest) = self.text.split_once(&format!("name=\"{name}\" value=\"")).unwrap();
        rest.split('"').next().unwrap().to_owned()
    }
}

impl Browser {
    fn new() -> Browser {
        let cluster = Arc::new(Fake::default());
        let routes = router(Arc::clone(&cluster) as Arc<dyn Cluster>, Options { port: 8030, https: true });
        Browser { cluster, routes, cookie: String::new(), csrf: String::new() }
    }

    async fn logged_in(user: &str) -> Browser {
        let mut browser = Browser::new();
        let reply = browser.post("/login", &[("user", user), ("password", "right")]).await;
        let cookie = reply.headers["set-cookie"].to_str().unwrap();
        assert!(["HttpOnly", "SameSite=Lax", "Secure"].iter().all(|flag| cookie.contains(flag)), "{cookie}");
        browser.cookie = format!("other=1; {}", cookie.split(';').next().unwrap());
        browser.csrf = browser.get("/").await.field("csrf");
        browser
    }

    async fn send(&self, request: axum::http::request::Builder, body: String) -> Reply {
        let client = ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1)));
        let request = request.header("host", "fe:8030").header("cookie", &self.cookie).extension(client);
        let (head, body) =
            self.routes.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap().into_parts();
        let text = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().to_vec()).unwrap();
        assert!(head.headers["content-security-policy"].to_str().unwrap().starts_with("default-src 'none'"));
        Reply { status: head.status, headers: head.headers, text }
    }

    async fn get(&self, path: &str) -> Reply {
        self.send(Request::get(path), String::new()).await
    }

    fn form(&self, fields: &[(&str, &str)]) -> String {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).append_pair("csrf", &self.csrf).finish()
    }

    async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Reply {
        self.send(Request::post(path).header("origin", "https://fe:8030"), self.form(fields)).await
    }

    fn executed(&self) -> Vec<String> {
        std::mem::take(&mut self.cluster.executed.lock().unwrap())
    }
}

const PAGES: [&str; 19] = [
    "/",
    "/timeline?database=d",
    "/moment?database=d&repository=r&time=2026-01-01+00:00&before=%3Cscript%3Ex",
    "/undo",
    "/attach?repository=r&label=l",
    "/copy?repository=r",
    "/lost?repository=r&database=d",
    "/log?repository=r",
    "/archive?repository=r",
    "/notifications",
    "/jobs",
    "/job?id=1",
    "/rate?repository=r",
    "/repositories",
    "/repository?name=r",
    "/snapshot?repository=r&label=l&timestamp=t",
    "/schedules",
    "/nodes",
    "/backup?database=d",
];
const ACTIONS: [&str; 18] = [
    "/moment",
    "/moment/review",
    "/recover",
    "/attach",
    "/detach",
    "/lost",
    "/copy",
    "/notifications",
    "/job",
    "/rate",
    "/repair",
    "/logout",
    "/snapshot",
    "/schedules",
    "/backup",
    "/restore",
    "/verify",
    "/cancel",
];

#[tokio::test]
async fn nothing_runs_without_a_session() {
    let logged_out = Browser::logged_in("root").await;
    logged_out.post("/logout", &[]).await;
    logged_out.cluster.read.lock().unwrap().clear();
    for browser in [Browser::new(), logged_out] {
        let refused = browser.post("/login", &[("user", "root"), ("password", "hunter2")]).await;
        assert!(refused.status == StatusCode::FORBIDDEN && !refused.headers.contains_key("set-cookie"));
        assert!(!refused.text.contains("hunter2"));
        for path in PAGES {
            assert_eq!(browser.get(path).await.headers["location"], "/login", "{path}");
        }
        for path in ACTIONS {
            assert_eq!(browser.post(path, &[]).await.headers["location"], "/login", "{path}");
        }
        assert!(browser.cluster.read.lock().unwrap().is_empty() && browser.executed().is_empty());
    }
}

#[tokio::test]
async fn a_form_needs_its_token_and_the_same_origin() {
    let browser = Browser::logged_in("root").await;
    let pause = [("verb", "PAUSE"), ("name", "s")];
    for path in ACTIONS {
        assert_eq!(browser.post(path, &[pause[0], pause[1], ("csrf", "")]).await.status, StatusCode::FORBIDDEN);
    }
    for (name, value) in [("origin", "https://fe:8031"), ("origin", "null"), ("sec-fetch-site", "same-site")] {
        for path in ["/schedules", "/login"] {
            let form = browser.form(&[pause[0], pause[1], ("user", "root"), ("password", "right")]);
            assert_eq!(browser.send(Request::post(path).header(name, value), form).await.status, StatusCode::FORBIDDEN);
        }
    }
    assert_eq!(browser.post("/backup", &[("label", &"x".repeat(3 << 20))]).await.status, StatusCode::PAYLOAD_TOO_LARGE);
    assert!(browser.executed().is_empty());
    browser.post("/schedules", &pause).await;
    assert_eq!(browser.executed(), ["PAUSE BACKUP SCHEDULE `s`"]);
}

#[tokio::test]
async fn names_stay_text_in_pages_and_statements() {
    let (browser, h) = (Browser::logged_in("root").await, HOSTILE);
    let details =
        serde_json::json!({"olap_table_list": [{"name": h, "partition_names": [h]}], "view_list": []}).to_string();
    let cluster = &browser.cluster;
    cluster.answer(
        "SHOW",
        [
            "DbName",
            "Name",
            "Host",
            "Snapshot",
            "Timestamp",
            "Status",
            "ErrMsg",
            "State",
            "Label",
            "Cause",
            "Database",
            "Tables",
            "Table",
        ],
        vec![[h; 13]],
    );
    cluster.answer("EXPLAIN", ["Action", "Table", "Detail"], vec![[h; 3], ["WARNING", h, h]]);
    cluster.answer(
        "SHOW REPOSITORIES",
        ["RepoName", "Location", "RateLimitHours"],
        vec![["r", h, &format!("{h} UTC")], [h; 3]],
    );
    cluster.answer("SHOW SNAPSHOT ON `r` WHERE", ["Details"], vec![[&details]]);
    for path in PAGES {
        let page = browser.get(path).await;
        assert_eq!(page.status, StatusCode::OK, "{path}");
        assert!(page.text.contains("&lt;script&gt;x") && !page.text.contains("<script>x"), "{path}: {}", page.text);
    }
    browser.post("/cancel", &[("kind", "BACKUP"), ("database", "a`b"), ("label", "c'\\")]).await;
    browser.post("/cancel", &[("kind", "VERIFY"), ("job", "1 OR 1")]).await;
    browser.post("/schedules", &[("verb", "DROP"), ("name", "s")]).await;
    browser
        .post("/job", &[("verb", "PAUSE"), ("minutes", "1 DAY"), ("kind", "BACKUP"), ("database", "d"), ("label", "l")])
        .await;
    assert_eq!(browser.get("/jobs?label=a/limit=9").await.status, StatusCode::BAD_REQUEST);
    assert_eq!(browser.executed(), [r"CANCEL BACKUP FROM `a``b` WHERE LABEL = 'c''\\'"]);
}

#[tokio::test]
async fn an_account_without_admin_sees_the_refusal() {
    let browser = Browser::logged_in("eve").await;
    for path in PAGES {
        let page = browser.get(path).await;
        assert!(page.status == StatusCode::FORBIDDEN && page.text.contains("you need ADMIN"), "{path}");
    }
}

#[tokio::test]
async fn a_login_leads_to_the_first_page_that_the_account_may_see() {
    for (user, page) in [("root", "/"), (NODE_USER, "/nodes"), ("eve", "/")] {
        let reply = Browser::new().post("/login", &[("user", user), ("password", "right")]).await;
        assert_eq!(reply.headers["location"], page, "{user}");
    }
    assert_eq!(Browser::logged_in(NODE_USER).await.get("/nodes").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_database_that_does_not_exist_has_no_backup_form() {
    let browser = Browser::logged_in("root").await;
    browser.cluster.answer("SHOW REPOSITORIES", ["RepoName"], vec![["r"]]);
    assert!(browser.get("/backup?database=d").await.text.contains("Back up now"));
    let page = browser.get("/backup?database=missing").await;
    assert_eq!(page.status, StatusCode::NOT_FOUND);
    assert!(page.text.contains("Unknown database") && !page.text.contains("Back up now"), "{}", page.text);
}

#[tokio::test]
async fn a_restore_runs_only_if_the_confirmed_plan_still_holds() {
    let browser = Browser::logged_in("root").await;
    let mut form = vec![("repository", "r"), ("label", "l"), ("timestamp", "t"), ("database", "d")];
    assert!(browser.post("/restore", &form).await.text.contains("Select at least one table"));
    form.extend([("table", "a"), ("as:a", " b "), ("as:unselected", "c")]);
    let statement = "RESTORE SNAPSHOT `d`.`l` FROM `r`\nON (`a` AS `b`)\nPROPERTIES ('backup_timestamp' = 't')";
    let confirm = async |plan: &Reply| {
        browser.post("/restore", &[&form[..], &[("confirmed", &plan.field("confirmed"))]].concat()).await
    };
    browser.cluster.answer("EXPLAIN", ["Action", "Table"], vec![["CREATE", "b"]]);
    let harmless = browser.post("/restore", &form).await;
    browser.cluster.answer("EXPLAIN", ["Action", "Table"], vec![["REPLACE", "b"]]);
    let changed = confirm(&harmless).await;
    assert!(changed.text.contains("Nothing was restored") && changed.text.contains("Restore and replace"));
    assert_eq!(browser.executed(), vec![format!("EXPLAIN {statement}"); 2]);
    assert_eq!(confirm(&changed).await.headers["location"], "/jobs");
    assert_eq!(browser.executed()[1], statement);
}

#[tokio::test]
async fn ten_thousand_snapshots_are_listed_once_and_shown_page_by_page() {
    let browser = Browser::logged_in("root").await;
    let cells: Vec<[String; 2]> = (0..10_000)
        .map(|n| [format!("s{n}"), format!("2024-01-01-{:02}-{:02}-{:02}", n / 3_600, n / 60 % 60, n % 60)])
        .collect();
    browser.cluster.answer("SHOW REPOSITORIES", ["RepoId", "RepoName"], vec![["1", "r"]]);
    let rows = cells.iter().map(|[label, timestamp]| [label.as_str(), timestamp, "OK"]);
    let rows = rows.chain([["(verification results)", "", "ERROR: Cannot read the results"]]).collect();
    browser.cluster.answer("SHOW SNAPSHOT", ["Snapshot", "Timestamp", "Status"], rows);
    for (page, first, last) in [("", 9_999, 9_950), ("&page=2", 9_949, 9_900), ("&page=999", 49, 0)] {
        let text = browser.get(&format!("/repository?name=r{page}")).await.text;
        assert!(text.contains(&format!(">s{first}</a>")) && text.contains(&format!(">s{last}</a>")), "{page}");
        assert!(text.contains("Cannot read the results"));
        assert!(text.matches("/snapshot?").count() == 50 && text.contains("of 200") && text.len() < 100_000);
    }
    assert_eq!(browser.cluster.read.lock().unwrap().iter().filter(|sql| sql.starts_with("SHOW SNAPSHOT")).count(), 1);
}

#[tokio::test]
async fn the_verdict_is_yes_only_if_nothing_is_stalled_failing_or_behind() {
    for (statement, columns, row, verdict) in [
        ("SHOW PROC '/standbys'", ["DbName", "Status"], ["d", "CURRENT"], "Yes. Every"),
        ("SHOW PROC '/protection'", ["Verdict", "Cause"], ["AT_RISK", "STALLED,INCOMPLETE"], "No. At risk: 1 of 1"),
        ("SHOW PROC '/protection'", ["Verdict", "Cause"], ["CHECK", "CANCELLED"], "Check 1 of 1"),
        ("SHOW PROC '/protection'", ["Verdict", "Cause"], ["", ""], "Check 1 of 1"),
        // These have the levels of `cofferctl status`.
        ("SHOW PROC '/problems'", ["Severity", "Kind"], ["PROBLEM", "JOB"], "No. Something is stalled"),
        ("SHOW PROC '/problems'", ["Severity", "Kind"], ["WARNING", "STANDBY"], "Something needs attention"),
        ("SHOW PROC '/problems'", ["Subject", "Steps"], ["schedule s", "RUN <it>;"], "<pre>RUN &lt;it&gt;;</pre>"),
    ] {
        let browser = Browser::logged_in("root").await;
        browser.cluster.answer("SHOW PROC '/protection'", ["DbName", "Verdict"], vec![["d", "SAFE"]]);
        browser.cluster.answer(statement, columns, vec![row]);
        let text = browser.get("/").await.text;
        assert!(text.contains(verdict) && text.contains("Yes.") == verdict.starts_with("Yes."), "{verdict}: {text}");
    }
}

#[tokio::test]
async fn yes_needs_readable_tables_and_says_what_it_does_not_know() {
    let browser = Browser::logged_in("root").await;
    let columns =
        ["DbName", "Verdict", "Repository", "LastBackup", "LastReadBack", "LastPassedDrill", "CopyRepository"];
    let rows = vec![["a", "SAFE", "r", "1", "1", "1", "far"], ["b", "SAFE", "r", "1", "", "", ""]];
    browser.cluster.answer("SHOW PROC '/protection'", columns, rows);
    let text = browser.get("/").await.text;
    for expected in ["Yes.", "verification or drill: b<", "never tested by a drill: b<", "second repository: b<"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let rows = vec![["a", "SAFE", "r", "0"], ["b", "AT_RISK", "r", "3"]];
    browser.cluster.answer("SHOW PROC '/protection'", ["DbName", "Verdict", "Repository", "UnreadableTablets"], rows);
    let text = browser.get("/").await.text;
    assert!(text.contains("No. At risk: 1 of 2") && text.contains("cannot be read: b<"), "{text}");
    assert!(text.contains("Restore lost tablets: b") && !text.contains("Restore lost tablets: a"));
}

#[tokio::test]
async fn a_problem_of_many_databases_is_described_once_on_each_page() {
    let browser = Browser::logged_in("root").await;
    let rows = vec![["a", "key revoked", ""], ["b", "key revoked", "a"], ["bb", "key revoked", "a"]];
    browser.cluster.answer("SHOW PROC '/protection'", ["DbName", "Detail", "SameProblemAs"], rows);
    for page in ["/", "/?find=b"] {
        assert_eq!(browser.get(page).await.text.matches("key revoked").count(), 1, "{page}");
    }
}

#[tokio::test]
async fn nothing_would_be_lost_only_with_a_current_archive_of_everything() {
    for (row, answer) in [
        (["1", "0", "r", "false"], "nothing"),
        (["1", "0", "r", "true"], "up to"),
        (["1", "0", "", "false"], "up to"),
        (["1", "7", "r", ""], "up to <span class=\"figure\">7 s"),
        (["1", "119", "", ""], "up to <span class=\"figure\">2 min"),
        (["1", "250000", "", ""], "up to <span class=\"figure\">3 days"),
        (["1", "", "", ""], "unknown"),
        (["", "", "", ""], "everything"),
    ] {
        let browser = Browser::logged_in("root").await;
        browser.cluster.answer(
            "SHOW PROC '/protection'",
            ["LastBackup", "LossSeconds", "ArchiveRepository", "LeavesRowsOut"],
            vec![row],
        );
        let text = browser.get("/").await.text;
        assert!(text.contains(&format!("Would lose now\"><div><strong>{answer}")), "{row:?}: {text}");
    }
}

#[tokio::test]
async fn notifications_show_their_last_delivery_and_repositories_their_protection() {
    let browser = Browser::logged_in("root").await;
    let rows = vec![["a", "OK", ""], ["b", "FAILING", "2026-01-02 03:04:05"]];
    browser.cluster.answer("SHOW NOTIFICATIONS", ["Name", "State", "LastDeliveryTime"], rows);
    let text = browser.get("/notifications").await.text;
    assert!(text.contains("NO EVENT YET") && text.contains("03:04:05") && !text.contains(">OK<"), "{text}");
    browser.cluster.answer("SHOW REPOSITORIES", ["Encryption", "ObjectLock"], vec![["", "30d, compliance"]]);
    let text = browser.get("/repositories").await.text;
    assert!(text.contains("not encrypted") && text.contains("Object Lock: 30d, compliance"), "{text}");
}

#[tokio::test]
async fn the_job_list_is_one_bounded_statement_and_tells_failed_from_cancelled() {
    let browser = Browser::logged_in("root").await;
    let mut rows = vec![["FAILED", "Denied. Details: the chain"]];
    rows.extend([["CANCELLED", "user cancelled"]; 50]);
    browser.cluster.answer("SHOW PROC '/jobs/list", ["Activity", "Cause"], rows);
    let text = browser.get("/jobs?database=d&kind=BACKUP&label=&page=3").await.text;
    let statement = "SHOW PROC '/jobs/list/database=d/kind=BACKUP/offset=100/limit=51'".to_owned();
    assert!(browser.cluster.read.lock().unwrap().contains(&statement));
    assert!(text.contains("bad\">FAILED") && text.contains("Denied.<details>"), "{text}");
    assert!(text.matches("neutral\">CANCELLED").count() == 49 && text.contains("kind=BACKUP&amp;label=&amp;page=4"));
}

#[tokio::test]
async fn controls_name_their_job_repository_and_snapshot() {
    let browser = Browser::logged_in("root").await;
    let job =
        [("kind", "RESTORE"), ("database", "d"), ("label", "l"), ("job", "7"), ("minutes", "15"), ("stay", "true")];
    for verb in ["PAUSE", "RESUME"] {
        let reply = browser.post("/job", &[&job[..], &[("verb", verb)]].concat()).await;
        assert_eq!(reply.headers["location"], "/job?id=7");
    }
    browser.post("/repair", &[("repository", "r"), ("label", "l"), ("timestamp", "t")]).await;
    browser.post("/rate", &[("repository", "r"), ("upload", " 1M"), ("zone", "UTC")]).await;
    let expected = [
        "PAUSE RESTORE FROM `d` WHERE LABEL = 'l' FOR 15 MINUTE",
        "RESUME RESTORE FROM `d` WHERE LABEL = 'l'",
        "REPAIR SNAPSHOT `l` ON `r` WHERE TIMESTAMP = 't'",
        "ALTER REPOSITORY `r` SET PROPERTIES ('max_upload_bytes_per_second' = '1M', \
         'max_download_bytes_per_second' = '', 'rate_limit_hours' = '', 'rate_limit_time_zone' = '')",
    ];
    assert_eq!(browser.executed(), expected);
}

#[tokio::test]
async fn only_tables_that_are_known_to_be_intact_are_preselected() {
    let browser = Browser::logged_in("root").await;
    let tables = ["a", "b", "c"].map(|name| serde_json::json!({"name": name, "partition_names": ["p"]}));
    let details = serde_json::json!({"olap_table_list": tables, "view_list": []}).to_string();
    let two = "ERROR: Damaged: 2 packs are damaged; 2 partitions cannot be restored, such as d.a.p; see SHOW VERIFY";
    let both = r#"[{"snapshots": ["l"], "partitions": ["d.a.p", "d.c.p"]}]"#;
    let cut = r#"[{"snapshots": ["l"], "partitions": ["d.a.p", "d.c.p"], "truncated": true}]"#;
    for (status, finished, damage, expected) in [
        ("OK", "5", "[]", "abc"),
        ("ERROR: Damaged: a pack is damaged, but all rows can still be restored", "5", "[]", "abc"),
        ("ERROR: Damaged: a pack is damaged; partition d.b.p cannot be restored", "5", "[]", "ac"),
        (two, "5", both, "b"),
        (two, "5", cut, ""),
        (two, "5", r#"[{"snapshots": ["l"], "partitions": ["d.a.p"]}]"#, ""),
        // Another cluster has verified it since.
        (two, "3", both, ""),
    ] {
        let columns = ["Snapshot", "Database", "Status", "Details", "LastChecked"];
        browser.cluster.answer("SHOW SNAPSHOT", columns, vec![["l", "d", status, &details, "4"]]);
        let columns = ["State", "FinishedTime", "DamagedObjects", "Damage"];
        browser.cluster.answer("SHOW VERIFY", columns, vec![["FINISHED", finished, "1", damage]]);
        let text = browser.get("/snapshot?repository=r&label=l&timestamp=t").await.text;
        let checked: String =
            "abc".chars().filter(|name| text.contains(&format!("value=\"{name}\" checked"))).collect();
        assert_eq!((checked.as_str(), text.contains("Repair: l")), (expected, status != "OK"), "{status} {damage}");
    }
}

#[tokio::test]
async fn a_repository_s_size_includes_what_dropped_snapshots_uploaded() {
    let browser = Browser::logged_in("root").await;
    browser.cluster.answer("SHOW REPOSITORIES", ["RepoName"], vec![["r"]]);
    let rows = vec![["1", "OK", "54272", "5242880"], ["2", "OK", "0", "5297152"]];
    browser.cluster.answer("SHOW SNAPSHOT", ["Timestamp", "Status", "NewBytes", "ReusedBytes"], rows);
    assert!(browser.get("/repository?name=r").await.text.contains("<dd>5.1 MiB<small>estimated"));
    browser.cluster.answer("SHOW PROC '/repositories/r'", ["Bytes"], vec![["6291456"]]);
    assert!(browser.get("/repository?name=r").await.text.contains("<dd>6.0 MiB</dd>"));
}
