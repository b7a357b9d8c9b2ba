//! Pauses jobs in each state, then cancels them, fills the repository or revokes permissions. The job must leave
//! nothing behind and free its label. Also checks what queries and loads see meanwhile.

use crate::incremental_support::files;
use anyhow::{Context, ensure};
use coffer_stdx::testing;
use coffer_test_servers::Hdfs;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::disk::SmallDisk;
use coffer_tests::http::StreamLoad;
use coffer_tests::mysql::Row;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const BACKUP: &str = "SHOW BACKUP FROM d";
const RESTORE: &str = "SHOW RESTORE FROM d";

/// A cluster with table `d.t`. A job pauses while the directory `holds` has a file named after the job's state.
struct PausableCluster {
    cluster: Cluster,
    sql: Sql,
    holds: tempfile::TempDir,
}

impl PausableCluster {
    async fn start() -> anyhow::Result<PausableCluster> {
        let holds = tempfile::tempdir()?;
        let config = format!("job_hold_dir = '{}'", holds.path().display());
        let cluster = Cluster::builder().backends(1).brokers(1).config("fe", &config).start().await?;
        let mut sql = cluster.sql();
        sql.run("CREATE DATABASE d").await?;
        sql.run(&create("d.t", 2, 1)).await?;
        StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(1, 0, 600)).await?;
        Ok(PausableCluster { cluster, sql, holds })
    }

    /// Run the statement and wait until its job pauses. `when` is a state name; with the suffix `.begun`, the state's
    /// tasks start before the job pauses.
    async fn hold(&mut self, statement: &str, show: &str, when: &str) -> Outcome {
        std::fs::write(self.holds.path().join(when), "")?;
        self.sql.run(statement).await?;
        let state = when.trim_end_matches(".begun");
        eventually(&format!("{statement}: held at {when}"), LIMIT, || async {
            let row = last(&mut self.cluster.sql(), show).await?;
            ensure!(row.get("State") == state, "{row:?}");
            Ok(())
        })
        .await
    }

    fn release(&self, when: &str) -> Outcome {
        Ok(std::fs::remove_file(self.holds.path().join(when))?)
    }

    /// Wait until no backend has files of any job.
    async fn backends_have_nothing(&self) -> Outcome {
        eventually("backends have nothing of the job", LIMIT, || async {
            for folder in ["snapshot", "restore"] {
                let left = files(&self.cluster.node("be-1").data.join(folder));
                ensure!(left.is_empty(), "{left:?}");
            }
            Ok(())
        })
        .await
    }

    /// Wait until no backend has job files and the repositories have exactly `objects` objects.
    async fn nothing_left(&self, objects: usize) -> Outcome {
        self.backends_have_nothing().await?;
        eventually("the repository has nothing of the job", LIMIT, || async {
            let left = files(&self.cluster.repos());
            ensure!(left.len() == objects, "expected {objects} objects: {left:?}");
            Ok(())
        })
        .await
    }

    /// Check that label `s` is free: a backup with it succeeds and contains the table's rows.
    async fn the_label_is_free(&mut self) -> Outcome {
        let before = fingerprint(&mut self.sql, "d.t").await?;
        self.sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
        self.sql.job_finished(BACKUP).await?;
        let timestamp = self.sql.timestamp("r", "s").await?;
        self.sql.run(&restore(&timestamp, "ON (t AS u)")).await?;
        self.sql.job_finished(RESTORE).await?;
        assert_eq!(fingerprint(&mut self.sql, "d.u").await?, before);
        self.sql.run("DROP TABLE d.u").await?;
        self.drop_snapshot().await
    }

    /// Drop snapshot `s`, retrying while cancelled jobs with that label are still cleaning up.
    async fn drop_snapshot(&self) -> Outcome {
        eventually("the snapshot can be dropped", LIMIT, || async {
            self.cluster.sql().run("DROP SNAPSHOT s ON r").await
        })
        .await
    }
}

fn restore(timestamp: &str, objects: &str) -> String {
    format!(
        "RESTORE SNAPSHOT d.s FROM r {objects} PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
    )
}

async fn last(sql: &mut Sql, show: &str) -> anyhow::Result<Row> {
    sql.query(show).await?.pop().with_context(|| format!("{show}: no job"))
}

fn was_cancelled(row: &Row) {
    assert_eq!(row.get("State"), "CANCELLED", "{row:?}");
    assert!(row.get("Status").starts_with("[COMMON_ERROR, msg: user cancelled"), "{row:?}");
    assert!(row.get("FinishedTime") > "20", "{row:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_works_in_every_state_before_commit_and_is_rejected_after() -> Outcome {
    let mut held = PausableCluster::start().await?;
    let location = held.cluster.location("r");
    held.sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
    let before = fingerprint(&mut held.sql, "d.t").await?;
    for when in [
        "PENDING",
        "SNAPSHOTING",
        "SNAPSHOTING.begun",
        "UPLOAD_SNAPSHOT",
        "UPLOADING",
        "UPLOADING.begun",
        "SAVE_META",
        "SAVE_META.begun",
        "UPLOAD_INFO",
        "UPLOAD_INFO.begun",
    ] {
        held.hold("BACKUP SNAPSHOT d.s TO r ON (t)", BACKUP, when).await?;
        for other in ["= \"other\"", "= \"S\"", "LIKE \"S%\""] {
            let none = held.sql.error(&format!("CANCEL BACKUP FROM d WHERE LABEL {other}")).await?;
            assert!(none.message.contains("is currently running in database 'd' under label"), "{}", none.message);
        }
        assert_eq!(last(&mut held.sql, BACKUP).await?.get("State"), when.trim_end_matches(".begun"));
        held.sql.run("CANCEL BACKUP FROM d WHERE LABEL = \"s\"").await?;
        was_cancelled(&last(&mut held.sql, BACKUP).await?);
        held.release(when)?;
        held.nothing_left(1).await?;
        let late = held.sql.error("CANCEL BACKUP FROM d").await?;
        assert!(late.message.contains("No backup job is currently running"), "{when}: {}", late.message);
    }
    held.sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    held.sql.job_finished(BACKUP).await?;
    // The last cancelled job may still be cleaning up, and its temporary objects do not count.
    let mut lasting = files(&held.cluster.repos());
    lasting.retain(|path| {
        ["/__repo_info", "/__ss_s/__", "/packs/"].iter().any(|part| path.to_string_lossy().contains(part))
    });
    let (timestamp, objects) = (held.sql.timestamp("r", "s").await?, lasting.len());
    let over = restore(&timestamp, "ON (t)");
    for when in [
        "PENDING",
        "SNAPSHOTING",
        "SNAPSHOTING.begun",
        "DOWNLOAD",
        "DOWNLOADING",
        "DOWNLOADING.begun",
        "COMMIT",
        "COMMIT.begun",
    ] {
        held.hold(&over, RESTORE, when).await?;
        held.sql.run("CANCEL RESTORE FROM d").await?;
        was_cancelled(&last(&mut held.sql, RESTORE).await?);
        held.release(when)?;
        held.nothing_left(objects).await?;
        assert_eq!(fingerprint(&mut held.sql, "d.t").await?, before, "{when}");
    }
    // In COMMITTING all tables already use the restored data, so CANCEL is rejected and the job finishes.
    held.hold(&over, RESTORE, "COMMITTING").await?;
    let late = held.sql.error("CANCEL RESTORE FROM d").await?;
    assert!(late.message.contains("can not be cancelled. state: COMMITTING"), "{}", late.message);
    held.release("COMMITTING")?;
    held.sql.job_finished(RESTORE).await?;
    assert_eq!(fingerprint(&mut held.sql, "d.t").await?, before);
    held.nothing_left(objects).await
}

async fn keys(sql: &mut Sql) -> anyhow::Result<String> {
    Ok(sql.table("SELECT k FROM d.k ORDER BY k").await?.concat().join(" "))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwritten_table_stays_usable_until_commit_and_is_recoverable() -> Outcome {
    let mut held = PausableCluster::start().await?;
    let location = held.cluster.location("r");
    held.sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION \"{location}\"")).await?;
    held.sql
        .run("CREATE TABLE d.k (k INT) DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES (\"replication_num\" = \"1\")")
        .await?;
    held.sql.run("INSERT INTO d.k VALUES (1), (2)").await?;
    held.sql.run("BACKUP SNAPSHOT d.s TO r ON (k)").await?;
    held.sql.job_finished(BACKUP).await?;
    let timestamp = held.sql.timestamp("r", "s").await?;
    for property in ["", "allow_load", "atomic_restore"] {
        held.sql.run("INSERT INTO d.k VALUES (3)").await?;
        let more = if property.is_empty() { String::new() } else { format!(", \"{property}\" = \"true\")") };
        let statement = restore(&timestamp, "ON (k)");
        let statement = if more.is_empty() { statement } else { statement.trim_end_matches(')').to_owned() + &more };
        held.hold(&statement, RESTORE, "DOWNLOADING").await?;
        assert_eq!(keys(&mut held.sql).await?, "1 2 3", "{property}");
        let before = if property.is_empty() {
            let refused = held.sql.error("INSERT INTO d.k VALUES (4)").await?;
            assert!(refused.message.contains("is being restored by job"), "{}", refused.message);
            "1 2 3"
        } else {
            held.sql.run("INSERT INTO d.k VALUES (4)").await?;
            "1 2 3 4"
        };
        std::fs::write(held.holds.path().join("COMMIT"), "")?;
        held.release("DOWNLOADING")?;
        eventually("the restore is held at COMMIT", LIMIT, || async {
            let row = last(&mut held.cluster.sql(), RESTORE).await?;
            ensure!(row.get("State") == "COMMIT", "{row:?}");
            Ok(())
        })
        .await?;
        let late = held.sql.error("INSERT INTO d.k VALUES (5)").await?;
        assert!(late.message.contains("is being restored by job"), "{property}: {}", late.message);
        assert_eq!(keys(&mut held.sql).await?, before, "{property}");
        held.release("COMMIT")?;
        let row = held.sql.job_finished(RESTORE).await?;
        assert!(!row.get("Warnings").contains("recycle bin"), "{row:?}");
        assert_eq!(keys(&mut held.sql).await?, "1 2", "{property}");
        // All replaced data can be recovered, including the last load.
        if property == "atomic_restore" {
            held.sql.run("ALTER TABLE d.k RENAME restored").await?;
            held.sql.run("RECOVER TABLE d.k").await?;
        } else {
            held.sql.run("RECOVER PARTITION k FROM d.k").await?;
            assert_eq!(keys(&mut held.sql).await?, before, "{property}");
            held.sql.run("RECOVER PARTITION k FROM d.k").await?;
        }
        let left = if property == "atomic_restore" { before } else { "1 2" };
        assert_eq!(keys(&mut held.sql).await?, left, "{property}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_comes_back_after_a_cancel_leaves_nothing_in_the_repository() -> Outcome {
    let mut held = PausableCluster::start().await?;
    let location = held.cluster.location("r");
    held.sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
    held.hold("BACKUP SNAPSHOT d.s TO r ON (t)", BACKUP, "UPLOADING.begun").await?;
    let pack = eventually("a pack is there", LIMIT, || async {
        let found =
            files(&held.cluster.repos()).into_iter().find(|path| path.display().to_string().contains("/packs/"));
        found.context("no pack")
    })
    .await?;
    held.cluster.node("be-1").kill();
    held.sql.run("CANCEL BACKUP FROM d").await?;
    held.release("UPLOADING.begun")?;
    eventually("the repository is cleaned without the backend", LIMIT, || async {
        let left = files(&held.cluster.repos());
        ensure!(left.len() == 1, "{left:?}");
        Ok(())
    })
    .await?;
    // Simulate a late upload by a backend that had only lost contact with the frontend.
    std::fs::create_dir_all(pack.parent().context("a folder")?)?;
    std::fs::write(&pack, "late")?;
    held.cluster.node("be-1").start()?;
    held.nothing_left(1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_repository_after_a_cancel_reports_the_leftovers() -> Outcome {
    let mut held = PausableCluster::start().await?;
    let location = held.cluster.location("r");
    let create = format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"");
    for stuck in [false, true] {
        held.sql.run(&create).await?;
        held.hold("BACKUP SNAPSHOT d.s TO r ON (t)", BACKUP, "UPLOADING").await?;
        if stuck {
            std::fs::write(held.holds.path().join("CANCELLED"), "")?;
        }
        held.sql.run("CANCEL BACKUP FROM d").await?;
        held.release("UPLOADING")?;
        held.sql.run("DROP REPOSITORY r").await?;
        let told = held.sql.query("SHOW WARNINGS").await?;
        let told: Vec<&str> = told.iter().map(|row| row.get("Message")).collect();
        assert_eq!(told.len(), usize::from(stuck), "{told:?}");
        assert!(told.iter().all(|text| text.contains("cancelled backup 's'") && text.contains("packs/")), "{told:?}");
    }
    held.release("CANCELLED")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_is_full_in_any_state_ends_the_job_with_the_cause_and_leaves_nothing() -> Outcome {
    let mut held = PausableCluster::start().await?;
    let Some(disk) = SmallDisk::mount(&held.cluster.repos().join("disk"), 4) else {
        let test = "job_states::a_disk_that_is_full_in_any_state_ends_the_job_with_the_cause_and_leaves_nothing";
        testing::skip(test, "this user may not mount a small file system");
        return Ok(());
    };
    let location = held.cluster.location("disk/r");
    held.sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
    for state in ["UPLOADING", "SAVE_META", "UPLOAD_INFO"] {
        held.hold("BACKUP SNAPSHOT d.s TO r ON (t)", BACKUP, state).await?;
        disk.fill()?;
        held.release(state)?;
        let row = held.sql.job_end(BACKUP).await?;
        assert_eq!(row.get("State"), "CANCELLED", "{state}: {row:?}");
        let status = row.get("Status");
        assert!(status.starts_with("[NO_SPACE, msg: ") && status.contains("/disk/r"), "{state}: {row:?}");
        disk.empty()?;
        held.nothing_left(1).await?;
    }
    held.the_label_is_free().await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_permissions_end_the_job_with_the_cause_hdfs() -> Outcome {
    let test = "job_states::revoked_permissions_end_the_job_with_the_cause_hdfs";
    let Some(hdfs) = Hdfs::shared(test)? else { return Ok(()) };
    hdfs.folder("/mine")?;
    let mut held = PausableCluster::start().await?;
    let location = format!("hdfs://{}/mine/r", hdfs.fact("nn1"));
    held.sql
        .run(&format!(
            "CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\" PROPERTIES \
             (\"username\" = \"alice\", \"dfs.replication\" = \"1\")"
        ))
        .await?;
    let rights = |mode: &str| hdfs.tell(&format!("web PUT /mine op=SETPERMISSION&permission={mode}"));
    let take = || rights("700").map(drop).context("take the rights");
    let give = || rights("777").map(drop).context("give them back");
    revoked(&mut held, &location, take, give).await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_permissions_end_the_job_with_the_cause_s3() -> Outcome {
    let test = "job_states::revoked_permissions_end_the_job_with_the_cause_s3";
    let Some(s3) = S3::of(test) else { return Ok(()) };
    // Locate the S3 server's ceph.conf, which its admin tool needs.
    let authority = coffer_stdx::testing::server_variable("COFFER_TEST_S3_CA").context("COFFER_TEST_S3_CA")?;
    let home = Path::new(&authority).parent().and_then(Path::parent).context("a home")?.join("ceph.conf");
    let admin = |arguments: &[&str]| {
        let mut program = Command::new("radosgw-admin");
        let output = program.arg("-c").arg(&home).args(["-n", "client.rgw.a"]).args(arguments).output();
        let output = output.context("radosgw-admin")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        anyhow::Ok(())
    };
    let name = format!("revoked-{}", std::process::id());
    let user = format!("--uid={name}");
    admin(&["user", "create", &user, "--display-name=revoked", "--access-key=rk", "--secret-key=revokedsecret"])?;
    let bucket = format!("{}/{name}", s3.endpoint);
    let signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "rk:revokedsecret", "-H"];
    let mut program = Command::new("curl");
    let put = program.args(["-sS", "-f", "-X", "PUT"]).args(signed);
    let output = put.args(["x-amz-content-sha256: UNSIGNED-PAYLOAD", &bucket]).output().context("curl")?;
    ensure!(output.status.success(), "{output:?}");

    let mut held = PausableCluster::start().await?;
    let s3 = S3 { key: "rk".to_owned(), secret: "revokedsecret".to_owned(), ..s3 };
    let place = format!("{name}/r");
    held.sql.run(&s3.create_repository("BROKER local_broker", &place)).await?;
    let (take, give) = (|| admin(&["user", "suspend", &user]), || admin(&["user", "enable", &user]));
    revoked(&mut held, &format!("s3://{place}"), take, give).await?;
    admin(&["user", "rm", &user, "--purge-data"])
}

/// Check that a backup and a restore fail cleanly if permissions are revoked before or while they use the repository.
async fn revoked(
    held: &mut PausableCluster,
    location: &str,
    take: impl Fn() -> Outcome,
    give: impl Fn() -> Outcome,
) -> Outcome {
    let ended = |row: &Row, when: &str| {
        let status = row.get("Status");
        assert_eq!((row.get("State"), row.get("TaskErrMsg")), ("CANCELLED", ""), "{when}: {row:?}");
        assert!(status.starts_with("[DENIED, msg: ") && status.contains(location), "{when}: {row:?}");
        assert!(!status.contains('\n') && !status.contains("revokedsecret"), "{when}: {row:?}");
    };
    for state in ["UPLOADING", "SAVE_META", "UPLOAD_INFO"] {
        held.hold("BACKUP SNAPSHOT d.s TO r ON (t)", BACKUP, state).await?;
        take()?;
        held.release(state)?;
        ended(&held.sql.job_end(BACKUP).await?, state);
        held.backends_have_nothing().await?;
        give()?;
        let seen = held.sql.query("SHOW SNAPSHOT ON r").await?;
        assert!(seen.iter().all(|row| row.get("Status") != "OK"), "{state}: {seen:?}");
    }
    let before = fingerprint(&mut held.sql, "d.t").await?;
    held.sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    held.sql.job_finished(BACKUP).await?;
    let timestamp = held.sql.timestamp("r", "s").await?;
    held.hold(&restore(&timestamp, "ON (t)"), RESTORE, "DOWNLOADING").await?;
    take()?;
    held.release("DOWNLOADING")?;
    ended(&held.sql.job_end(RESTORE).await?, "DOWNLOADING");
    held.backends_have_nothing().await?;
    assert_eq!(fingerprint(&mut held.sql, "d.t").await?, before);
    give()?;
    held.drop_snapshot().await?;
    held.the_label_is_free().await
}
