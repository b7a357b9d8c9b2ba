//! Statements that wait, the tables about backups, `cofferctl status`, and the conditions of DELETE.

use crate::incremental_support::{Site, contents};
use anyhow::Result;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, Sql};
use std::time::Duration;

const WAIT: &str = "PROPERTIES ('wait' = 'true')";

/// The exit code, and both outputs.
pub(crate) async fn cofferctl(cluster: &Cluster, line: &str) -> Result<(Option<i32>, String)> {
    let mut command = tokio::process::Command::new(program("cofferctl")?);
    let output = command
        .args(line.split(' '))
        .args(["--mysql", &cluster.frontend().mysql])
        .current_dir(cluster.dir())
        .output()
        .await?;
    Ok((output.status.code(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_waits_through_a_failover_and_reports_what_went_wrong() -> Outcome {
    let site = Site::start(Cluster::builder().frontends(3).brokers(0)).await?;
    let mut db = site.database("d").await?;
    db.load("t", 2).await?;
    let before = contents(db.sql()).await?;
    for label in ["cancelled", "kept"] {
        let leader = site.cluster.leader().await?;
        let mut sql = Sql::new(&site.cluster.of("fe-").find(|node| node.name != leader.name).unwrap().mysql);
        site.pause_at("UPLOADING")?;
        let disturb = async {
            db.wait_for_state("SHOW BACKUP", "UPLOADING").await?;
            if label == "kept" {
                site.cluster.crash(&leader.name).await?;
            } else {
                db.run("CANCEL BACKUP FROM d").await?;
            }
            site.resume()
        };
        let backup = format!("BACKUP SNAPSHOT d.{label} TO d {WAIT}");
        let (result, disturbed) = tokio::join!(sql.query(&backup), disturb);
        disturbed?;
        match label {
            "kept" => assert_eq!(result?[0].texts()[1..3], ["FINISHED", "kept"]),
            _ => assert!(format!("{result:?}").contains("did not finish"), "{result:?}"),
        }
    }
    site.cluster.until_alive().await?;
    db.moments(&["INSERT INTO t (k) VALUES (1), (2000)", "TRUNCATE TABLE t", "INSERT INTO t (k) VALUES (3)"]).await?;
    let restored = db.sql().query(&format!("RESTORE DATABASE d FROM d {WAIT}")).await?;
    assert!(restored[0].get("Message").contains(": 3 in table 't'"), "{restored:?}");
    assert_eq!(contents(db.sql()).await?, before);
    db.files("packs").iter().try_for_each(|pack| std::fs::write(pack, "rot"))?;
    db.check_refused(&format!("VERIFY REPOSITORY d {WAIT}"), "damaged object").await?;
    db.run("CREATE BACKUP SCHEDULE s FOR DATABASE d TO d ON (t) EVERY 1 DAY").await?;

    db.run("DROP DATABASE d FORCE").await?;
    assert!(site.cluster.sql().error(&format!("RUN BACKUP SCHEDULE s {WAIT}")).await?.message.contains("1 failed"));
    Ok(())
}

/// The cluster is healthy, and has the snapshot `one` in repository `e`.
async fn profiles_and_dry_runs(cluster: &Cluster) -> Outcome {
    let (file, mysql) = (cluster.dir().join("profiles.toml"), &cluster.frontend().mysql);
    std::fs::write(&file, format!("[prod]\nmysql = '127.0.0.1:1,{mysql}'\nconfirm = true"))?;
    let drop = format!("repository drop --location {} --label one", cluster.location("e"));
    for (line, variable, code, said) in [
        ("status", ("COFFER_MYSQL", mysql.as_str()), 0, "Yes."),
        ("status --profile prod", ("COFFER_MYSQL", "127.0.0.1:1"), 0, "Yes."),
        ("status --profile prod", ("COFFER_USER", "nobody"), 1, "nobody"),
        ("restore --repository e --database e", ("COFFER_PROFILE", "prod"), 2, "--yes"),
        (&drop, ("COFFER_PROFILE", "prod"), 2, "--yes"),
        (&format!("{drop} --dry-run"), ("COFFER_PROFILE", "prod"), 0, "would drop snapshot"),
    ] {
        let mut command = tokio::process::Command::new(program("cofferctl")?);
        command.args(line.split(' ')).env("COFFER_PROFILES", &file).envs([variable]).stdin(std::process::Stdio::null());
        let output = command.output().await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        assert!(output.status.code() == Some(code) && text.contains(said), "{line}: {text}");
    }
    assert_eq!(cluster.sql().query("SHOW SNAPSHOT ON e").await?[0].get("Status"), "OK");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tables_and_the_status_show_backups_and_never_hide_a_repository() -> Outcome {
    let site = Site::small().await?;
    let (db, other, mut sql) = (site.database("d").await?, site.database("e").await?, site.cluster.sql());
    let (code, text) = cofferctl(&site.cluster, "status").await?;
    assert!(code == Some(1) && text.contains("At risk: 2 of 2") && text.contains("everything"), "{text}");
    db.start_archive("1 SECOND").await?;
    other.run(&format!("BACKUP SNAPSHOT e.one TO e {WAIT}")).await?;
    let (code, text) = cofferctl(&site.cluster, "status").await?;
    assert!(code == Some(0) && text.contains("Yes. 2") && !text.contains("unknown"), "{text}");

    sql.run("SET time_zone = '+08:00'").await?;
    let joined = "SELECT j.DB_NAME, p.verdict, NOT s.hold FROM information_schema.backup_jobs j
        JOIN information_schema.snapshots s ON s.snapshot = j.label JOIN information_schema.protection p ON p.db_name = j.db_name
        WHERE s.backup_time BETWEEN now() - INTERVAL 1 HOUR AND now() + INTERVAL 1 MINUTE ORDER BY j.job_id DESC";
    assert_eq!(sql.table(joined).await?, [["e", "SAFE", "1"], ["d", "SAFE", "1"]]);
    assert_eq!(
        sql.table("SELECT name FROM information_schema.backup_schedules WHERE last_error IS NULL").await?,
        [["d"]]
    );
    sql.run("CREATE DATABASE `NULL`").await?;
    let named_null = "SELECT count(*) FROM information_schema.protection WHERE db_name IS NULL";
    assert_eq!(sql.scalar(named_null).await?, "0");
    assert_eq!(sql.scalar("SELECT db_name FROM information_schema.protection WHERE db_name = 'NULL'").await?, "NULL");
    sql.run("DROP DATABASE `NULL` FORCE").await?;
    sql.run("CREATE USER eve").await?;
    assert_eq!(
        site.cluster
            .sql()
            .as_user("eve", "")
            .error("SELECT * FROM information_schema.protection WHERE db_name = 'x'")
            .await?
            .code,
        1227
    );

    profiles_and_dry_runs(&site.cluster).await?;
    std::fs::remove_dir_all(other.root())?;
    for table in ["snapshots", "recovery_points"] {
        let query = format!("SELECT DISTINCT db_name FROM information_schema.{table}");
        assert!(sql.error(&query).await?.message.contains("repository 'e'"));
        assert_eq!(
            sql.table(&format!("{query} WHERE repository IN ('d', 'absent') AND db_name = 'd'")).await?,
            [["d"]]
        );
    }
    site.cluster.frontend().kill();
    let (code, text) = cofferctl(&site.cluster, "status --output json").await?;
    assert!(code == Some(1) && text.contains("\"level\":\"problem\""), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_waits_for_a_slow_repository_instead_of_answering_from_an_outdated_lookup() -> Outcome {
    let site = Site::start(Cluster::builder()).await?;
    let place = site.cluster.location("d");
    let db =
        site.database_with("d", format!("CREATE REPOSITORY d WITH BROKER local_broker ON LOCATION '{place}'")).await?;
    db.run(&format!("BACKUP SNAPSHOT d.one TO d {WAIT}")).await?;
    assert_eq!(cofferctl(&site.cluster, "status").await?.0, Some(0));

    // The leader has an outdated lookup for `d`, whose backups are gone, and none for the first backup of `e`.
    db.run(&format!("BACKUP SNAPSHOT d.two TO d {WAIT}")).await?;
    db.run(&format!("RESTORE SNAPSHOT e.two FROM d {WAIT}")).await?;
    db.run(&format!("BACKUP SNAPSHOT e.first TO d {WAIT}")).await?;
    for label in ["one", "two"] {
        std::fs::remove_dir_all(site.cluster.repos().join(format!("d/__coffer_repository_d/__ss_{label}")))?;
    }
    let broker = site.cluster.node("broker-1");
    broker.pause()?;
    let delay = async {
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        broker.resume()
    };
    let ((code, text), ()) = tokio::try_join!(cofferctl(&site.cluster, "status --output json"), delay)?;
    let report: serde_json::Value = serde_json::from_str(&text)?;
    let verdicts =
        [0, 1].map(|at| ["name", "verdict"].map(|key| report["databases"][at][key].as_str().unwrap_or_default()));
    assert_eq!((code, verdicts), (Some(1), [["d", "UNPROTECTED"], ["e", "SAFE"]]), "{text}");
    assert!(report["databases"][1]["oldest_point"].is_string(), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_table_takes_any_delete_and_only_its_history_has_the_condition() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.create_table("u", "DUPLICATE").await?;
    db.run("INSERT INTO u (k, a) VALUES (1, 7), (1, 7), (1, 8), (1, 8), (1, NULL), (2, 9), (2000, 9), (2001, 5)")
        .await?;
    db.run("INSERT INTO t (k) VALUES (9), (9)").await?;
    db.start_archive("1 SECOND").await?;
    let conditions = ["a = 7 OR CAST(b AS STRING) = 'Zebedee'", "u.a = t.k", "`a` = 5", "`k` = 77"];
    for (clause, condition) in ["", "PARTITION p1 USING t", "", ""].iter().zip(conditions) {
        db.run(&format!("DELETE FROM u {clause} WHERE {condition}")).await?;
        assert_eq!(db.sql().query("SHOW HISTORY FROM u").await?[0].get("Condition"), condition);
    }
    let history = db.sql().query("SHOW HISTORY FROM u").await?;
    assert_eq!(Vec::from_iter(history[2..4].iter().map(|row| row.get("Deleted"))), ["1", "2"]);
    let rows = db.sql().table("SELECT k, coalesce(a, 0) AS v FROM u ORDER BY k, v").await?;
    assert_eq!(rows, [["1", "0"], ["1", "8"], ["1", "8"], ["2000", "9"]]);
    let moment = db.moment().await?;
    db.wait_for_archive().await?;
    for file in db.files("") {
        assert!(!String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).contains("Zebedee"), "{file:?}");
    }
    db.check_moments(&site, &[moment]).await
}
