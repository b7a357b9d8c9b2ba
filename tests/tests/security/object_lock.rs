//! Object Lock on the real S3 server. The bucket is inspected with curl, independently of Coffer's client.

use anyhow::Context;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::StreamLoad;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, Sql, advice, eventually};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::process::Command;

/// One test's key prefix in the S3 bucket that has Object Lock enabled.
struct Bucket {
    s3: S3,
    name: String,
    prefix: String,
}

fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    xml.split(&open).skip(1).filter_map(|rest| Some(rest.split_once(&close)?.0)).collect()
}

/// The seconds from one retention date to another that is less than a day later.
fn seconds_between(earlier: &str, later: &str) -> anyhow::Result<i64> {
    let of_day =
        |date: &str| date[11..19].split(':').try_fold(0, |sum, part| anyhow::Ok(sum * 60 + part.parse::<i64>()?));
    Ok((of_day(later)? - of_day(earlier)?).rem_euclid(86_400))
}

impl Bucket {
    fn of(test: &str) -> Option<Bucket> {
        let s3 = S3::of(&format!("object_lock::{test}"))?;
        let prefix = format!("{}-{test}", coffer_stdx::time::now_ms());
        Some(Bucket { name: format!("{}-locked", s3.bucket), s3, prefix })
    }

    fn repository(&self, access: &str, properties: &str) -> String {
        let statement = self.s3.create_repository(access, &format!("{}/{}", self.name, self.prefix));
        statement.replace("PROPERTIES (", &format!("PROPERTIES ({properties}"))
    }

    async fn curl(&self, target: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new("curl");
        command.args(["-sS", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user"]);
        command
            .arg(format!("{}:{}", self.s3.key, self.s3.secret))
            .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        let output =
            command.args(arguments).arg(format!("{}/{}{target}", self.s3.endpoint, self.name)).output().await?;
        anyhow::ensure!(output.status.success(), "curl {target}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The keys of all versions, and of all delete markers.
    async fn versions(&self) -> anyhow::Result<(Vec<String>, Vec<String>)> {
        let xml = self.curl(&format!("?prefix={}&versions=", self.prefix), &["--fail"]).await?;
        let keys = |kind| {
            elements(&xml, kind).into_iter().flat_map(|entry| elements(entry, "Key")).map(str::to_owned).collect()
        };
        Ok((keys("Version"), keys("DeleteMarker")))
    }

    /// The retention date of each object, or an empty string if it has none. The dates can be compared as strings.
    async fn locks(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let mut locks = BTreeMap::new();
        for key in self.versions().await?.0 {
            let xml = self.curl(&format!("/{key}?retention="), &[]).await?;
            locks.insert(key, elements(&xml, "RetainUntilDate").concat());
        }
        Ok(locks)
    }

    /// Lets the server's second user write to the bucket without any permission for Object Lock, and returns `statement` with
    /// that user's keys.
    async fn as_plain_writer(&self, statement: &str) -> anyhow::Result<String> {
        let policy = serde_json::json!({"Version": "2012-10-17", "Statement": [{
            "Effect": "Allow",
            "Principal": {"AWS": ["arn:aws:iam:::user/stranger"]},
            "Action": ["s3:GetObject", "s3:ListBucket", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"],
            "Resource": [format!("arn:aws:s3:::{}", self.name), format!("arn:aws:s3:::{}/*", self.name)],
        }]});
        let arguments =
            ["--fail", "-X", "PUT", "-H", "Content-Type: application/json", "--data-binary", &policy.to_string()];
        self.curl("?policy=", &arguments).await?;
        let variable = |name: &str| {
            coffer_stdx::testing::server_variable(&format!("COFFER_TEST_S3_STRANGER_{name}")).context("no second user")
        };
        Ok(statement.replace(&self.s3.key, &variable("KEY")?).replace(&self.s3.secret, &variable("SECRET")?))
    }

    async fn key_with(&self, part: &str) -> anyhow::Result<String> {
        self.versions()
            .await?
            .0
            .into_iter()
            .find(|key| key.contains(part))
            .with_context(|| format!("no key with {part}"))
    }

    async fn legal_hold(&self, key: &str, status: &str) -> Outcome {
        let body = format!("<LegalHold><Status>{status}</Status></LegalHold>");
        let arguments = ["--fail", "-X", "PUT", "-H", "Content-Type: application/xml", "--data-binary", &body];
        self.curl(&format!("/{key}?legal-hold="), &arguments).await.map(drop)
    }
}

async fn loaded() -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(1, 0, 2_000)).await?;
    Ok((cluster, sql))
}

async fn back_up(sql: &mut Sql, label: &str) -> Outcome {
    sql.run(&format!("BACKUP SNAPSHOT d.{label} TO r PROPERTIES ('type' = 'incremental')")).await?;
    sql.job_finished("SHOW BACKUP FROM d").await.map(drop)
}

async fn warnings(sql: &mut Sql) -> anyhow::Result<String> {
    Ok(sql.table("SHOW WARNINGS").await?.concat().concat())
}

async fn refused(sql: &mut Sql, statement: &str, says: &str) -> Outcome {
    let message = sql.error(statement).await?.message;
    anyhow::ensure!(message.contains(says), "{statement}: {message}");
    Ok(())
}

async fn locks_are_extended_and_respected(bucket: &Bucket, access: &str, key: &str) -> Outcome {
    let (_cluster, mut sql) = loaded().await?;
    let create = bucket.repository(access, &format!("{key} 'object_lock.retention' = '1h',"));
    refused(&mut sql, &create.replace(&bucket.name, &bucket.s3.bucket), "must have Object Lock enabled").await?;
    sql.run(&create).await?;
    back_up(&mut sql, "one").await?;
    let first = bucket.locks().await?;
    sql.run("ALTER REPOSITORY r SET PROPERTIES ('object_lock.retention' = '2h')").await?;
    back_up(&mut sql, "two").await?;
    sql.run("ALTER REPOSITORY r SET PROPERTIES ('object_lock.retention' = '30m')").await?;
    back_up(&mut sql, "three").await?;
    sql.run("ALTER SNAPSHOT two ON r SET ('hold' = 'true')").await?;

    let locks = bucket.locks().await?;
    let newest = locks.iter().find(|(key, _)| key.contains("__ss_two/__info_")).context("no info")?.1;
    assert!(first.keys().any(|key| key.contains("/packs/")) && first.values().all(|until| until < newest), "{first:?}");
    for (key, until) in &locks {
        if ["/holds/", "/leases/", "/__probe_", ".4294967295."].iter().any(|part| key.contains(part)) {
            assert_eq!(until, "", "{key}");
        } else if key.contains("__ss_one/") || key.contains("__ss_three/") {
            assert!(!until.is_empty() && until < newest, "{key}: {until}");
        } else if key.contains("/packs/") {
            // A reused pack is locked for up to a tenth of the period longer.
            assert!(until >= newest && seconds_between(newest, until)? <= 720, "{key}: {until}, not {newest}");
        } else {
            assert_eq!(until, newest, "{key}");
        }
    }

    refused(&mut sql, "DROP SNAPSHOT one ON r", "locked by S3 Object Lock until").await?;
    sql.run("DROP REPOSITORY r").await?;
    refused(&mut sql, &bucket.repository("S3", &format!("{key} 'delete_if_exists' = 'true',")), "locked by S3").await?;
    sql.run(&bucket.repository(access, key)).await?;
    assert!(warnings(&mut sql).await?.contains("New backups get the repository's Object Lock (30m, governance)"));
    refused(&mut sql, "DROP SNAPSHOT one ON r", "locked by S3 Object Lock until").await?;
    sql.run("PRUNE REPOSITORY r").await?;
    let hidden = bucket.versions().await?.1;
    assert!(hidden.iter().all(|key| key.contains("/__probe_")), "{hidden:?}");

    if !key.is_empty() {
        sql.run("ALTER REPOSITORY r SET PROPERTIES ('encryption.passphrase' = 'second')").await?;
        assert!(warnings(&mut sql).await?.contains("old key object"));
        let keys = bucket.locks().await?;
        assert!(keys.iter().any(|(key, until)| key.contains("/keys/") && !locks.contains_key(key) && until == newest));
        sql.run("DROP REPOSITORY r").await?;
        sql.run(&bucket.repository(access, "'encryption.passphrase' = 'second',")).await?;
        sql.run("DROP REPOSITORY r").await?;
        let reader = bucket.as_plain_writer(&bucket.repository(access, key)).await?;
        sql.run(&reader.replacen("CREATE", "CREATE READ ONLY", 1)).await?;
        assert!(warnings(&mut sql).await?.contains("This passphrase has been replaced"));
    }
    let (rows, timestamp) = (fingerprint(&mut sql, "d.t").await?, sql.timestamp("r", "one").await?);
    sql.run("DROP TABLE d.t").await?;
    sql.run(&format!(
        "RESTORE SNAPSHOT d.one FROM r PROPERTIES ('force_download' = 'true', 'backup_timestamp' = '{timestamp}', 'replication_num' = '1')"
    ))
    .await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.t").await?, rows);
    Ok(())
}

async fn space_is_freed_after_the_lock(bucket: &Bucket, access: &str) -> Outcome {
    let (cluster, mut sql) = loaded().await?;
    sql.run(&bucket.repository(access, "'object_lock.retention' = '10s', 'object_lock.mode' = 'compliance',")).await?;
    back_up(&mut sql, "one").await?;
    let pack = bucket.versions().await?.0.into_iter().find(|key| key.contains("/packs/")).context("no pack")?;
    assert!(bucket.curl(&format!("/{pack}?retention="), &[]).await?.contains("COMPLIANCE"));
    // Put a legal hold on the pack, so that it stays locked after the snapshot's retention, until the test lifts it.
    bucket.legal_hold(&pack, "ON").await?;
    let warnings = eventually("the snapshot's lock expires", Duration::from_secs(90), || async {
        let mut sql = cluster.sql();
        sql.run("DROP SNAPSHOT one ON r").await?;
        Ok(sql.table("SHOW WARNINGS").await?.concat().concat())
    })
    .await?;
    assert!(warnings.contains("still locked"), "{warnings}");
    for statement in ["EXPLAIN PRUNE REPOSITORY r", "PRUNE REPOSITORY r"] {
        let rows = sql.query(statement).await?;
        let kept = rows.iter().find(|row| row.get("Action") == "KEEP").with_context(|| format!("{rows:?}"))?;
        assert!(pack.contains(kept.get("Path")) && kept.get("Reason").contains("locked"), "{rows:?}");
    }
    let (versions, hidden) = bucket.versions().await?;
    assert!(versions.contains(&pack) && !hidden.contains(&pack), "{versions:?} {hidden:?}");

    bucket.legal_hold(&pack, "OFF").await?;
    sql.run("PRUNE REPOSITORY r").await?;
    let (mut left, hidden) = bucket.versions().await?;
    left.extend(hidden);
    left.retain(|key| !key.ends_with("/__repo_info") && !key.contains("/__probe_"));
    assert_eq!(left, [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_locked_snapshots_and_a_repaired_pack_is_locked_again() -> Outcome {
    let Some(bucket) = Bucket::of("retention_keeps_locked_snapshots_and_a_repaired_pack_is_locked_again") else {
        return Ok(());
    };
    let (cluster, mut sql) = loaded().await?;
    sql.run(&bucket.repository("S3", "'encryption.passphrase' = 'p', 'object_lock.retention' = '1h',")).await?;
    sql.run("CREATE BACKUP SCHEDULE s FOR DATABASE d TO r EVERY 1 WEEK PROPERTIES ('keep_last' = '1')").await?;
    let mut label = "NULL".to_owned();
    for _ in 0..2 {
        sql.run("RUN BACKUP SCHEDULE s").await?;
        let ended = eventually("the run and its retention end", Duration::from_secs(120), || async {
            let row = cluster.sql().query("SHOW BACKUP SCHEDULES").await?.remove(0);
            let is_done = row.get("Activity") == "IDLE" && row.get("LastSnapshot") != label;
            anyhow::ensure!(is_done && row.get("LastError") == "NULL", "{row:?}");
            Ok(row.get("LastSnapshot").to_owned())
        });
        label = ended.await?;
    }
    assert_eq!(sql.query("SHOW SNAPSHOT ON r").await?.len(), 2);

    let before = bucket.locks().await?;
    let pack = before.keys().find(|key| key.contains("/packs/")).context("no pack")?;
    bucket.curl(&format!("/{pack}"), &["--fail", "-X", "PUT", "--data-binary", "damage"]).await?;
    assert_eq!(bucket.locks().await?[pack], "");
    sql.run(&format!("REPAIR SNAPSHOT `{label}` ON r")).await?;
    assert_eq!(sql.job_finished("SHOW VERIFY").await?.get("Status"), "[OK]");
    let after = bucket.locks().await?;
    let newest = before.iter().find(|(key, _)| key.contains(&format!("{label}/__info_"))).context("no info")?.1;
    assert!(!newest.is_empty() && after[pack] >= *newest, "{after:?}");
    let records: Vec<_> = after.iter().filter(|(key, _)| key.contains("/verification/")).collect();
    assert!(!records.is_empty() && records.iter().all(|(_, until)| until.is_empty()), "{records:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_hold_without_a_broker() -> Outcome {
    let Some(bucket) = Bucket::of("locks_hold_without_a_broker") else { return Ok(()) };
    locks_are_extended_and_respected(&bucket, "S3", "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_hold_encrypted_through_a_broker() -> Outcome {
    let Some(bucket) = Bucket::of("locks_hold_encrypted_through_a_broker") else { return Ok(()) };
    locks_are_extended_and_respected(&bucket, "BROKER local_broker", "'encryption.passphrase' = 'first',").await
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_frees_versions_without_a_broker() -> Outcome {
    let Some(bucket) = Bucket::of("prune_frees_versions_without_a_broker") else { return Ok(()) };
    space_is_freed_after_the_lock(&bucket, "S3").await
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_frees_versions_through_a_broker() -> Outcome {
    let Some(bucket) = Bucket::of("prune_frees_versions_through_a_broker") else { return Ok(()) };
    space_is_freed_after_the_lock(&bucket, "BROKER local_broker").await
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_that_cannot_see_locks_remove_nothing() -> Outcome {
    let Some(bucket) = Bucket::of("credentials_that_cannot_see_locks_remove_nothing") else { return Ok(()) };
    let (_cluster, mut sql) = loaded().await?;
    sql.run(&bucket.repository("S3", "'object_lock.retention' = '1h', 'object_lock.mode' = 'compliance',")).await?;
    back_up(&mut sql, "one").await?;
    for access in ["S3", "BROKER local_broker"] {
        sql.run("DROP REPOSITORY r").await?;
        let wipe = bucket.as_plain_writer(&bucket.repository("S3", "'delete_if_exists' = 'true',")).await?;
        refused(&mut sql, &wipe, "s3:GetObjectRetention").await?;
        sql.run(&bucket.as_plain_writer(&bucket.repository(access, "")).await?).await?;
        for statement in ["DROP SNAPSHOT one ON r", "PRUNE REPOSITORY r"] {
            refused(&mut sql, statement, "s3:GetObjectRetention").await?;
        }
    }
    let hidden = bucket.versions().await?.1;
    assert!(hidden.iter().all(|key| key.contains("/__probe_")), "{hidden:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_without_retention_respects_legal_holds_and_needs_no_permission_for_locks() -> Outcome {
    let Some(bucket) = Bucket::of("a_repository_without_retention") else { return Ok(()) };
    let (_cluster, mut sql) = loaded().await?;
    sql.run(&bucket.repository("S3", "")).await?;
    back_up(&mut sql, "one").await?;
    let (info, pack) = (bucket.key_with("/__info_").await?, bucket.key_with("/packs/").await?);
    bucket.legal_hold(&info, "ON").await?;
    refused(&mut sql, "DROP SNAPSHOT one ON r", "legal hold").await?;
    bucket.legal_hold(&info, "OFF").await?;
    bucket.legal_hold(&pack, "ON").await?;
    sql.run("DROP SNAPSHOT one ON r").await?;
    let shown = sql.table("SHOW WARNINGS").await?;
    assert!(shown.len() == 1 && shown[0].concat().contains("on its info object"), "{shown:?}");
    assert!(!bucket.versions().await?.1.contains(&pack));
    bucket.legal_hold(&pack, "OFF").await?;

    back_up(&mut sql, "two").await?;
    sql.run("DROP REPOSITORY r").await?;
    sql.run(&bucket.as_plain_writer(&bucket.repository("S3", "")).await?).await?;
    sql.run("DROP SNAPSHOT two ON r").await?;
    assert!(warnings(&mut sql).await?.contains("locks were not checked"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compliance_snapshot_needs_nothing_that_is_locked_in_governance_mode() -> Outcome {
    let Some(bucket) = Bucket::of("a_compliance_snapshot") else { return Ok(()) };
    let (_cluster, mut sql) = loaded().await?;
    sql.run(&bucket.repository("S3", "'encryption.passphrase' = 'p', 'object_lock.retention' = '2h',")).await?;
    back_up(&mut sql, "one").await?;
    let first = bucket.locks().await?;
    sql.run("ALTER REPOSITORY r SET PROPERTIES ('object_lock.retention' = '1h', 'object_lock.mode' = 'compliance')")
        .await?;
    for (label, reuses) in [("two", false), ("three", true)] {
        back_up(&mut sql, label).await?;
        let shown = sql.query(&format!("SHOW SNAPSHOT ON r WHERE SNAPSHOT = '{label}'")).await?;
        assert_eq!(shown[0].get("ReusedBytes") != "0", reuses, "{shown:?}");
    }
    for (key, until) in bucket.locks().await? {
        let is_shared = key.contains("/keys/") || key.ends_with("/__repo_info");
        if is_shared || (!until.is_empty() && !first.contains_key(&key)) {
            assert!(bucket.curl(&format!("/{key}?retention="), &[]).await?.contains("COMPLIANCE"), "{key}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_in_compliance_mode_gets_new_versions_of_packs_in_governance_mode() -> Outcome {
    let Some(bucket) = Bucket::of("a_copy_in_compliance_mode") else { return Ok(()) };
    let (cluster, mut sql) = loaded().await?;
    sql.run(&bucket.repository("S3", "'encryption.passphrase' = 'p', 'object_lock.retention' = '1h',")).await?;
    sql.run(&format!("CREATE REPOSITORY source WITH LOCAL ON LOCATION '{}'", cluster.location("source"))).await?;
    for (label, mode) in [("one", "governance"), ("two", "compliance")] {
        sql.run(&format!("ALTER REPOSITORY r SET PROPERTIES ('object_lock.mode' = '{mode}')")).await?;
        sql.run(&format!("BACKUP SNAPSHOT d.{label} TO source PROPERTIES ('type' = 'incremental')")).await?;
        sql.job_finished("SHOW BACKUP FROM d").await?;
        sql.run("COPY REPOSITORY source TO r").await?;
        sql.job_finished("SHOW COPY").await?;
    }
    let mut needed = bucket.versions().await?.0;
    needed.retain(|key| key.contains("/__ss_two/__info_") || key.contains("/packs/"));
    for key in &needed {
        assert!(bucket.curl(&format!("/{key}?retention="), &[]).await?.contains("COMPLIANCE"), "{key}");
    }
    assert!(needed.len() > 2, "{needed:?}");
    sql.run("VERIFY REPOSITORY r").await?;
    assert_eq!(sql.job_finished("SHOW VERIFY").await?.get("Status"), "[OK]");
    Ok(())
}

#[tokio::test]
async fn the_archive_is_locked_and_so_is_its_snapshot() -> Outcome {
    let Some(bucket) = Bucket::of("the_archive_is_locked_and_so_is_its_snapshot") else { return Ok(()) };
    let (cluster, mut sql) = loaded().await?;
    sql.run(&bucket.repository("S3", "'object_lock.retention' = '1h',")).await?;
    sql.run("CREATE BACKUP SCHEDULE s FOR DATABASE d TO r EVERY 1 DAY PROPERTIES ('continuous' = '1 SECOND')").await?;
    for seed in [2, 3] {
        StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(seed, 0, 100)).await?;
        eventually("the load is archived", std::time::Duration::from_secs(60), || async {
            let rows = cluster.sql().query("SHOW BACKUP SCHEDULES").await?;
            anyhow::ensure!((rows[0].get("ArchiveLag"), rows[0].get("Activity")) == ("0", "IDLE"), "{rows:?}");
            Ok(())
        })
        .await?;
    }
    let locks = bucket.locks().await?;
    let dates = |part: &str| Vec::from_iter(locks.iter().filter(|(key, _)| key.contains(part)).map(|(_, date)| date));
    let (archived, records) = (dates("/archive/"), dates("/records/"));
    assert!(records.len() >= 2 && archived.len() > records.len(), "{locks:?}");
    assert!(archived.iter().chain(&dates("/__info_")).all(|date| !date.is_empty()), "{locks:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_binds_writers_without_properties_until_it_is_altered() -> Outcome {
    let Some(bucket) = Bucket::of("the_policy_binds_writers") else { return Ok(()) };
    let (cluster, mut sql) = loaded().await?;
    sql.run(&bucket.repository("S3", "'object_lock.retention' = '1h',")).await?;
    back_up(&mut sql, "one").await?;
    let attach = bucket.repository("S3", "");
    let steps = [
        (attach.clone(), "adopted", true, "OK"),
        (bucket.as_plain_writer(&attach).await?, "unable", false, "WARNING"),
        (bucket.repository("S3", "'object_lock.retention' = '10m',"), "shorter", true, "WARNING"),
        (attach.clone(), "again", true, "OK"),
        ("ALTER REPOSITORY r SET PROPERTIES ('object_lock.retention' = '')".to_owned(), "lifted", false, "OK"),
        (attach, "free", false, "OK"),
    ];
    for (statement, label, is_locked, status) in steps {
        if statement.starts_with("CREATE") {
            sql.run("DROP REPOSITORY r").await?;
        }
        sql.run(&statement).await?;
        back_up(&mut sql, label).await?;
        let info = bucket.key_with(&format!("__ss_{label}/__info_")).await?;
        let lock = bucket.curl(&format!("/{info}?retention="), &[]).await?;
        let health = sql.query("SHOW PROC '/protection'").await?.remove(0);
        assert_eq!((lock.contains("GOVERNANCE"), health.get("Status")), (is_locked, status), "{label}: {health:?}");
        if label == "shorter" {
            let screen = advice::reported(&cluster, "UNLOCKED").await?;
            assert!(screen.contains("set object_lock.retention with ALTER REPOSITORY"), "{screen}");
            sql.run("ALTER REPOSITORY r SET PROPERTIES ('object_lock.retention' = '1h')").await?;
            advice::clears(&cluster, &screen, "UNLOCKED").await?;
        }
    }
    let weakened = sql.query("SHOW BACKUP LOG ON r WHERE Weakens = 'true'").await?;
    assert!(weakened.len() == 1 && weakened[0].get("Detail").contains("(1h, governance) to none"), "{weakened:?}");
    Ok(())
}
