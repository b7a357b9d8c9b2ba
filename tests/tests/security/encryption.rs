//! Encrypted repositories on a real cluster: what the storage and the logs see, keys, and refusing plaintext.

use crate::secrets::found_below;
use coffer_stdx::testing;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;

const OLD: &str = "Hidden-Phrase-old";
const NEW: &str = "Hidden-Phrase-new";
const WRONG: &str = "Hidden-Phrase-wrong";
const TABLE: &str = "d.confidential_orders";

fn repository(kind: &str, location: &str, property: &str) -> String {
    let properties = if property.is_empty() { String::new() } else { format!("PROPERTIES ({property})") };
    format!("CREATE {kind} REPOSITORY r WITH BROKER local_broker ON LOCATION '{location}' {properties}")
}

fn passphrase(text: &str) -> String {
    format!("'encryption.passphrase' = '{text}'")
}

async fn refused(sql: &mut Sql, statement: &str, says: &str) -> Outcome {
    let message = sql.error(statement).await?.message;
    anyhow::ensure!(message.contains(says) && !message.contains("Hidden-Phrase"), "{statement}: {message}");
    Ok(())
}

/// A cluster with a table that spans several encryption chunks, and its snapshot `one` in the encrypted repository `r`.
async fn backed_up() -> anyhow::Result<(Cluster, Sql)> {
    let cluster = Cluster::builder().start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create(TABLE, 2, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "confidential_orders").must_succeed(csv(1, 0, 10_000)).await?;
    sql.run(&repository("", &cluster.location("r"), &passphrase(OLD))).await?;
    sql.run("BACKUP SNAPSHOT d.one TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    Ok((cluster, sql))
}

fn bytes_below(dir: &Path) -> anyhow::Result<u64> {
    let size = |path: &Path| if path.is_dir() { bytes_below(path) } else { Ok(path.metadata()?.len()) };
    std::fs::read_dir(dir)?.map(|entry| size(&entry?.path())).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_restores_an_incremental_backup_with_the_changed_passphrase() -> Outcome {
    let (cluster, mut sql) = backed_up().await?;
    let packs = cluster.repos().join("r/__coffer_repository_r/packs");
    let full = bytes_below(&packs)?;
    StreamLoad::new(cluster.frontend(), "d", "confidential_orders").must_succeed(csv(2, 10_000, 10)).await?;
    sql.run(&format!("ALTER REPOSITORY r SET PROPERTIES ({})", passphrase(NEW))).await?;
    sql.run("BACKUP SNAPSHOT d.two TO r PROPERTIES ('type' = 'incremental')").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    assert!(bytes_below(&packs)? < full + full / 4, "the second backup reused nothing");
    sql.run("DROP SNAPSHOT one ON r").await?;

    let shown = sql.table("SHOW CREATE REPOSITORY FOR r").await?.concat().concat();
    assert!(shown.contains("(\n\"encryption.passphrase\" = \"*XXX\"\n)"), "{shown}");
    for plain in ["confidential_orders", "PAR1", "CFRPACK"] {
        assert_eq!(found_below(&cluster.repos(), plain.as_bytes(), "")?, [""; 0], "{plain}");
    }

    let other = Cluster::builder().start().await?;
    std::fs::create_dir_all(other.repos())?;
    std::fs::rename(cluster.repos().join("r"), other.repos().join("r"))?;
    let (mut there, location) = (other.sql(), other.location("r"));
    for kind in ["", "READ ONLY"] {
        refused(&mut there, &repository(kind, &location, ""), "missing encryption key").await?;
        refused(&mut there, &repository(kind, &location, &passphrase(OLD)), "wrong encryption key").await?;
    }
    let keys = tempfile::tempdir()?;
    let file = keys.path().join("backup.key");
    std::fs::write(&file, format!("{NEW}\n"))?;
    there.run(&repository("READ ONLY", &location, &format!("'encryption.key_file' = '{}'", file.display()))).await?;
    refused(&mut there, &format!("ALTER REPOSITORY r SET PROPERTIES ({})", passphrase(WRONG)), "wrong encryption key")
        .await?;
    let timestamp = there.timestamp("r", "two").await?;
    there.run("CREATE DATABASE d").await?;
    there
        .run(&format!(
            "RESTORE SNAPSHOT d.two FROM r PROPERTIES ('backup_timestamp' = '{timestamp}', 'replication_num' = '1')"
        ))
        .await?;
    there.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut there, TABLE).await?, fingerprint(&mut sql, TABLE).await?);

    // The passphrase appears in no process's logs, audit logs or metadata.
    for cluster in [&cluster, &other] {
        assert_eq!(found_below(cluster.dir(), b"Hidden-Phrase", "")?, [""; 0]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_makes_an_encrypted_repository_plain() -> Outcome {
    let (cluster, mut sql) = backed_up().await?;
    let (folder, location) = (cluster.repos().join("r/__coffer_repository_r"), cluster.location("r"));
    let alter = |property: &str| format!("ALTER REPOSITORY r SET PROPERTIES ({property})");
    refused(&mut sql, &alter(&passphrase("")), "cannot be turned off").await?;
    refused(&mut sql, &alter("'encryption.key.master' = ''"), "is unknown").await?;
    refused(&mut sql, &alter(&format!("'Encryption.Passphrase' = '{WRONG}'")), "is unknown").await?;
    refused(&mut sql, &alter("'object_lock.retention' = '1d'"), "needs an S3 location").await?;

    std::fs::remove_file(folder.join("__repo_info"))?;
    std::fs::remove_dir_all(folder.join("keys"))?;
    sql.run("BACKUP SNAPSHOT d.two TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    assert_eq!(found_below(&cluster.repos(), b"PAR1", "")?, [""; 0]);

    // Create another repository, because a catalog change triggers a health check of `r`.
    let plain = cluster.location("plain");
    sql.run(&format!("CREATE REPOSITORY p WITH LOCAL ON LOCATION '{plain}' PROPERTIES ('remote_name' = 'r')")).await?;
    eventually("the lost key object is reported", Duration::from_secs(60), || async {
        let rows = cluster.sql().query("SHOW REPOSITORIES").await?;
        anyhow::ensure!(rows[0].get("ErrMsg").contains("key object is missing"), "{rows:?}");
        Ok(())
    })
    .await?;
    sql.run(&alter(&passphrase(NEW))).await?;
    refused(&mut sql, &format!("ALTER REPOSITORY p SET PROPERTIES ({})", passphrase(NEW)), "cannot be added later")
        .await?;
    sql.run("DROP REPOSITORY p").await?;

    std::fs::copy(cluster.repos().join("plain/__coffer_repository_r/__repo_info"), folder.join("__repo_info"))?;
    refused(&mut sql, "BACKUP SNAPSHOT d.three TO r", "never falls back to plaintext").await?;
    sql.run("DROP REPOSITORY r").await?;
    refused(&mut sql, &repository("", &location, ""), "never falls back to plaintext").await?;
    refused(&mut sql, &repository("", &plain, &passphrase(NEW)), "cannot be added later").await?;
    std::fs::remove_file(folder.join("__repo_info"))?;
    refused(&mut sql, &repository("", &location, ""), "missing encryption key").await?;
    sql.run(&repository("", &location, &passphrase(NEW))).await?;
    sql.timestamp("r", "two").await.map(drop)
}

/// Follows "Rotate the master key" in `docs/encryption.md`.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_key_rotation_the_old_passphrase_opens_nothing_new() -> Outcome {
    let (cluster, mut sql) = backed_up().await?;
    let warnings = async |sql: &mut Sql| anyhow::Ok(sql.table("SHOW WARNINGS").await?.concat().concat());
    let runs = async || {
        cluster.sql().run("RUN BACKUP SCHEDULE s").await?;
        eventually("the schedule is idle", Duration::from_secs(60), || async {
            let row = cluster.sql().query("SHOW BACKUP SCHEDULES").await?.remove(0);
            anyhow::ensure!(row.get("Activity") == "IDLE" && row.get("LastSnapshot") != "NULL", "{row:?}");
            Ok(())
        })
        .await
    };
    sql.run("CREATE BACKUP SCHEDULE s FOR ALL DATABASES TO r EVERY 1 DAY").await?;
    assert_eq!(warnings(&mut sql).await?, "");
    runs().await?;
    let create = format!("CREATE REPOSITORY fresh WITH LOCAL ON LOCATION '{}' PROPERTIES", cluster.location("fresh"));
    refused(&mut sql, &format!("{create} ('encryption.in_global_snapshots' = 'false')"), "is not encrypted").await?;
    sql.run(&format!("{create} ({})", passphrase(NEW))).await?;
    let warning = warnings(&mut sql).await?;
    assert!(warning.contains("The passphrase of r also opens repository fresh"), "{warning}");
    sql.run(&warning[warning.find("ALTER").unwrap_or_default()..]).await?;
    sql.run("BACKUP GLOBAL SNAPSHOT meanwhile TO r").await?;
    assert_eq!(warnings(&mut sql).await?, "");
    sql.run("COPY REPOSITORY r TO fresh").await?;
    assert!(sql.job_finished("SHOW COPY").await?.get("Warnings").contains("Global snapshots"));
    sql.run("ALTER BACKUP SCHEDULE s SET ('repository' = 'fresh')").await?;
    runs().await?;
    sql.run("COPY REPOSITORY r TO fresh").await?;
    sql.job_finished("SHOW COPY").await?;
    sql.run("DROP REPOSITORY r").await?;
    sql.run("DROP BACKUP SCHEDULE s").await?;

    // Someone with the old passphrase gets the new repository's definition, but not its key.
    eventually("nothing uses the repository", Duration::from_secs(60), || async {
        cluster.sql().run("DROP REPOSITORY fresh").await
    })
    .await?;
    sql.run(&repository("", &cluster.location("r"), &passphrase(OLD))).await?;
    let rows = sql.query("RESTORE GLOBAL SNAPSHOT meanwhile FROM r").await?;
    let detail = rows.iter().find(|row| row.get("Name") == "fresh").map_or("", |row| row.get("Detail"));
    let alter = &detail[detail.find("ALTER").unwrap_or_default()..];
    refused(&mut sql, "SHOW SNAPSHOT ON fresh", "missing encryption key").await?;
    refused(&mut sql, &alter.replace("...", OLD), "wrong encryption key").await?;
    sql.run(&alter.replace("...", NEW)).await?;
    sql.run("RESTORE SNAPSHOT back.one FROM fresh PROPERTIES ('force_download' = 'true', 'replication_num' = '1')")
        .await?;
    sql.job_finished("SHOW RESTORE FROM back").await?;
    assert_eq!(fingerprint(&mut sql, "back.confidential_orders").await?, fingerprint(&mut sql, TABLE).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_reader_decrypts_a_snapshot_and_finds_damage() -> Outcome {
    let test = "encryption::the_python_reader_decrypts_a_snapshot_and_finds_damage";
    let Some(python) = testing::server("COFFER_TEST_PYTHON", test) else { return Ok(()) };
    let (cluster, _) = backed_up().await?;
    let (folder, out) = (cluster.repos().join("r/__coffer_repository_r"), tempfile::tempdir()?);
    let read = async |passphrase: &str, to: &str| {
        let mut command = Command::new(&python);
        command.arg(coffer_tests::crate_dir().join("clients/read_repository.py")).arg(&folder).args(["one", "--to"]);
        let output = command.arg(out.path().join(to)).env("COFFER_PASSPHRASE", passphrase).output().await?;
        anyhow::Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    };
    for (passphrase, succeeds, says) in [
        ("", false, "missing encryption key"),
        (WRONG, false, "wrong encryption key"),
        (OLD, true, "whole, 10000 rows written"),
    ] {
        let (succeeded, said) = read(passphrase, "intact").await?;
        assert!(succeeded == succeeds && said.contains(says), "{said}");
    }
    let key = std::fs::read_dir(folder.join("keys"))?.next().transpose()?.map(|entry| entry.path()).unwrap_or_default();
    let name = key.file_name().unwrap_or_default().to_string_lossy();
    std::fs::rename(&key, key.with_file_name(format!("replaced.{}.{name}", i64::MAX)))?;
    let pack = found_below(&folder.join("packs"), b"CFRE", "")?.remove(0);
    let mut bytes = std::fs::read(&pack)?;
    bytes[70_000] ^= 1;
    std::fs::write(&pack, bytes)?;
    let (succeeded, said) = read(OLD, "damaged").await?;
    assert!(!succeeded && said.contains("chunk 1 fails authentication"), "{said}");
    Ok(())
}
