//! `cofferctl native` on real stores, and its snapshots in a cluster. The tests in `tests/native` have the rules.

use anyhow::ensure;
use coffer_stdx::testing::server;
use coffer_test_servers::Hdfs;
use coffer_tests::node::program;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, crate_dir};
use serde_json::{Value, json};
use std::path::Path;
use tokio::process::Command;

#[derive(Clone)]
struct Place {
    location: String,
    properties: Vec<String>,
    secret: String,
}

impl Place {
    fn folder(path: &Path) -> Place {
        Place { location: path.display().to_string(), properties: Vec::new(), secret: "no secret".to_owned() }
    }

    fn s3(s3: &S3, bucket: &str) -> Place {
        let properties = format!(
            "s3.endpoint={} s3.region=us-east-1 s3.access_key={} s3.secret_key={} use_path_style=true",
            s3.endpoint, s3.key, s3.secret
        );
        let location = format!("s3://{}", s3.place(bucket, "-native"));
        Place { location, properties: properties.split(' ').map(str::to_owned).collect(), secret: s3.secret.clone() }
    }

    fn below(&self, folder: &str) -> Place {
        Place { location: format!("{}/{folder}", self.location), ..self.clone() }
    }
}

/// Runs cofferctl, which must end with `code`, and returns its JSON.
async fn ctl(words: &str, from: &Place, to: Option<&Place>, code: i32) -> anyhow::Result<Value> {
    let mut command = Command::new(program("cofferctl")?);
    command.args(words.split(' ')).args(["--output", "json"]).env_remove("COFFER_PASSPHRASE").kill_on_drop(true);
    for (place, [location, property]) in
        [Some(from), to].into_iter().flatten().zip([["--location", "--property"], ["--to", "--to-property"]])
    {
        command.args([location, &place.location]).args(place.properties.iter().flat_map(|value| [property, value]));
    }
    let output = command.output().await?;
    let text = String::from_utf8(output.stdout)? + &String::from_utf8(output.stderr)?;
    ensure!([Some(from), to].into_iter().flatten().all(|place| !text.contains(&place.secret)), "a secret is printed");
    ensure!(output.status.code() == Some(code), "{words}: {}: {text}", output.status);
    Ok(serde_json::from_str(text.lines().next().unwrap_or_default())?)
}

fn each(rows: &Value, field: &str) -> Value {
    rows.as_array().into_iter().flatten().map(|row| row[field].clone()).collect()
}

/// A StarRocks repository with `snap_1` and `snap_2`.
async fn generate(dir: &Path) -> anyhow::Result<Place> {
    let mut command = Command::new("python3");
    command.arg(crate_dir().join("native/generate.py")).arg(dir);
    let output = command.args("--layout starrocks-3.3 --snapshots 2 --bulk 1 2 2".split(' ')).output().await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(Place::folder(dir))
}

/// Uses `store` as the target of a write-back, as a source and as a vault. Returns its CREATE REPOSITORY.
async fn round_trip(store: &Place) -> anyhow::Result<String> {
    let scratch = tempfile::tempdir()?;
    let [original, first_vault, back] = ["original", "vault", "back"].map(|name| scratch.path().join(name));
    let (first_vault, native, vault) = (Place::folder(&first_vault), store.below("native"), store.below("vault"));
    ctl("native vault", &generate(&original).await?, Some(&first_vault), 0).await?;
    ctl("native restore --snapshot snap_1", &first_vault, Some(&native), 0).await?;
    let written = ctl("native restore --snapshot snap_2", &first_vault, Some(&native), 0).await?;
    ctl("native restore --snapshot snap_2", &first_vault, Some(&native), 2).await?;
    assert_eq!(each(&ctl("native verify", &native, None, 0).await?["snapshots"], "status"), json!(["ok", "ok"]));
    let moved = ctl("native vault --delete-source --min-age 0s", &native, Some(&vault), 0).await?;
    assert_eq!(each(&moved["source"], "action"), json!(["deleted", "kept"]));
    assert_eq!(each(&ctl("native list", &native, None, 0).await?["snapshots"], "snapshot"), json!(["snap_2"]));
    for label in ["snap_1", "snap_2"] {
        ctl(&format!("native restore --snapshot {label}"), &vault, Some(&Place::folder(&back)), 0).await?;
    }
    let difference = Command::new("diff").arg("-r").args([original, back]).output().await?;
    ensure!(difference.status.success(), "{difference:?}");
    Ok(written["statements"][0].as_str().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn snapshots_survive_s3() -> Outcome {
    let Some(s3) = S3::of("native::snapshots_survive_s3") else { return Ok(()) };
    let statement = round_trip(&Place::s3(&s3, &s3.bucket)).await?;
    assert!(statement.contains("WITH BROKER ON LOCATION \"s3a://") && statement.contains(&s3.endpoint), "{statement}");
    Ok(())
}

#[tokio::test]
async fn snapshots_survive_azure() -> Outcome {
    let variable = |name: &str| server(&format!("COFFER_TEST_AZURE{name}"), "native::snapshots_survive_azure");
    let [Some(endpoint), Some(container), Some(sas)] = ["", "_CONTAINER", "_SAS"].map(variable) else { return Ok(()) };
    let host = endpoint.split('/').nth(2).unwrap_or_default();
    let store = Place {
        location: format!("wasb://{container}@{host}/native-{}", std::process::id()),
        properties: vec![format!("azure.blob.endpoint={endpoint}"), format!("azure.blob.sas_token={sas}")],
        secret: sas,
    };
    assert!(round_trip(&store).await?.contains(&store.location));
    Ok(())
}

#[tokio::test]
async fn snapshots_survive_hdfs() -> Outcome {
    let Some(hdfs) = Hdfs::shared("native::snapshots_survive_hdfs")? else { return Ok(()) };
    hdfs.folder("/native")?;
    let store = Place {
        location: format!("hdfs://{}/native", hdfs.fact("nn1")),
        properties: vec!["username=alice".to_owned(), "dfs.replication=1".to_owned()],
        secret: "no secret".to_owned(),
    };
    assert!(round_trip(&store).await?.contains(&store.location));
    Ok(())
}

#[tokio::test]
async fn object_lock_keeps_snapshots_from_retention_and_drops() -> Outcome {
    let Some(s3) = S3::of("native::object_lock_keeps_snapshots_from_retention_and_drops") else { return Ok(()) };
    let scratch = tempfile::tempdir()?;
    let (source, vault) = (generate(scratch.path()).await?, Place::s3(&s3, &format!("{}-locked", s3.bucket)));
    // This snapshot gets its lock only in the second run, as after a crash between its info and its lock.
    ctl("native vault --snapshot snap_1", &source, Some(&vault), 0).await?;
    let locked =
        ctl("native vault --keep-last 1 --to-property object_lock.retention=1h", &source, Some(&vault), 0).await?;
    assert_eq!(each(&locked["retention"], "action"), json!(["kept", "kept"]));
    assert!(locked["retention"][0]["reason"].to_string().contains("Object Lock"), "{locked}");
    assert!(ctl("repository drop --snapshot snap_2", &vault, None, 1).await?.to_string().contains("Object Lock"));
    // A run without the property adopts the lock.
    assert_eq!(ctl("native vault", &source, Some(&vault), 0).await?["warnings"], json!([]));
    let unlockable = Place::s3(&s3, &s3.bucket).below("unlockable");
    assert!(
        ctl("native vault --to-property object_lock.retention=1h", &source, Some(&unlockable), 2).await?["error"]
            .is_object()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_manages_native_snapshots_but_restores_none() -> Outcome {
    let (cluster, scratch) = (Cluster::builder().start().await?, tempfile::tempdir()?);
    let (mut sql, vault) = (cluster.sql(), Place::folder(&cluster.repos().join("r")));
    for name in ["r", "second"] {
        sql.run(&format!("CREATE REPOSITORY {name} WITH BROKER local_broker ON LOCATION '{}'", cluster.location(name)))
            .await?;
    }
    ctl("native vault", &generate(scratch.path()).await?, Some(&vault), 0).await?;
    let rows = sql.query("SHOW SNAPSHOT ON r").await?;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| [row.get("Type"), row.get("Status")])), [["NATIVE", "OK"]; 2]);
    let (database, timestamp) = (rows[0].get("Database"), rows[0].get("Timestamp"));
    assert_eq!(
        sql.query(&format!("SHOW SNAPSHOT ON r WHERE SNAPSHOT = 'snap_1' AND TIMESTAMP = '{timestamp}'")).await?.len(),
        1
    );
    sql.run(&format!("CREATE DATABASE {database}")).await?;
    for statement in [
        format!("RESTORE SNAPSHOT {database}.snap_1 FROM r"),
        format!("RESTORE DATABASE {database} FROM r"),
        "CREATE DATABASE attached FROM SNAPSHOT snap_1 ON r".to_owned(),
        "RESTORE ALL DATABASES FROM r".to_owned(),
    ] {
        let error = sql.error(&statement).await?;
        assert!(error.message.contains("cofferctl native restore"), "{statement}: {}", error.message);
    }
    sql.run("COPY REPOSITORY r TO second").await?;
    sql.job_finished("SHOW COPY").await?;
    sql.run("VERIFY REPOSITORY second").await?;
    assert_eq!(sql.job_finished("SHOW VERIFY").await?.get("Status"), "[OK]");
    ctl("repository hold --snapshot snap_2", &vault, None, 0).await?;
    assert!(sql.error("DROP SNAPSHOT snap_2 ON r").await?.message.contains("on hold"));
    sql.run("DROP SNAPSHOT snap_1 ON r").await?;
    sql.query("PRUNE REPOSITORY r").await?;
    assert_eq!(sql.query("SHOW BACKUP LOG ON r WHERE Kind = 'HOLD'").await?.len(), 1);
    assert_eq!(ctl("repository verify", &vault, None, 0).await?["snapshots"], 1);
    Ok(())
}
