//! A repository in S3, reached through the broker, on a real S3 server (`tests/servers/s3`).

use anyhow::{Context, ensure};
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::StreamLoad;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, eventually};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

fn s3(test: &str) -> Option<S3> {
    S3::of(&format!("s3::{test}"))
}

/// Run the S3 server's admin tool, `radosgw-admin`. Its `ceph.conf` is next to the CA certificate's folder.
fn admin(arguments: &[&str]) -> Outcome {
    let authority = coffer_stdx::testing::server_variable("COFFER_TEST_S3_CA").context("COFFER_TEST_S3_CA")?;
    let config = Path::new(&authority).parent().and_then(Path::parent).context("a home")?.join("ceph.conf");
    let mut program = Command::new("radosgw-admin");
    let output = program.arg("-c").arg(&config).args(["-n", "client.rgw.a"]).args(arguments).output();
    let output = output.context("radosgw-admin")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_survives_in_s3() -> Outcome {
    let Some(s3) = s3("a_table_survives_in_s3") else { return Ok(()) };
    let cluster = Cluster::builder().backends(2).brokers(1).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 2)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(9, 0, 3_000)).await?;
    let before = fingerprint(&mut sql, "d.t").await?;

    sql.run(&s3.create_repository("BROKER local_broker", &s3.place(&s3.bucket, "-broker"))).await?;
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    sql.run("DROP TABLE d.t").await?;
    sql.run(&format!(
        "RESTORE SNAPSHOT d.s FROM r PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
    ))
    .await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.t").await?, before);

    let shown =
        format!("{:?}{:?}", sql.query("SHOW REPOSITORIES").await?, sql.query("SHOW CREATE REPOSITORY FOR r").await?);
    assert!(!shown.contains(&s3.secret), "{shown}");
    for node in cluster.nodes() {
        let log = std::fs::read_to_string(&node.log)?;
        assert!(!log.contains(&s3.secret), "{} logs the secret", node.name);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_bucket_is_reported() -> Outcome {
    let Some(s3) = s3("a_missing_bucket_is_reported") else { return Ok(()) };
    let cluster = Cluster::builder().start().await?;
    let mut sql = cluster.sql();
    let error = sql.error(&s3.create_repository("BROKER local_broker", "no-such-bucket/x")).await?;
    assert!(error.message.contains("no-such-bucket"), "{}", error.message);
    assert!(sql.query("SHOW REPOSITORIES").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_survives_in_s3_without_a_broker() -> Outcome {
    let Some(s3) = s3("a_table_survives_in_s3_without_a_broker") else { return Ok(()) };
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 2)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(9, 0, 3_000)).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    let first = S3 { key: format!("first{}", std::process::id()), secret: "Hidden-first".to_owned(), ..s3.clone() };
    let keys = |verb: &str| {
        let (key, secret) = (format!("--access-key={}", first.key), format!("--secret-key={}", first.secret));
        admin(&["key", verb, "--uid=owner", "--key-type=s3", &key, &secret])
    };
    keys("create")?;
    sql.run(&first.create_repository("S3", &s3.place(&s3.bucket, "-direct"))).await?;

    // The backends start uploading with the old keys, are throttled, and continue with the new keys.
    let limit = |bytes: &str| format!("ALTER REPOSITORY r PROPERTIES (\"max_upload_bytes_per_second\" = \"{bytes}\")");
    sql.run(&limit("1K")).await?;
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    eventually("backends upload", Duration::from_secs(60), || async {
        let row = cluster.sql().query("SHOW BACKUP FROM d").await?.pop().context("a job")?;
        ensure!(row.get("State") == "UPLOADING" && !row.get("Progress").is_empty(), "{row:?}");
        Ok(())
    })
    .await?;
    let renewed = format!("\"s3.access_key\" = \"{}\", \"s3.secret_key\" = \"{}\"", s3.key, s3.secret);
    sql.run(&format!("ALTER REPOSITORY r PROPERTIES ({renewed})")).await?;
    keys("rm")?;
    sql.run(&limit("0")).await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;

    // New properties are validated before they apply, and the check times out quickly on an unresponsive endpoint.
    let known = sql.query("SHOW CREATE REPOSITORY FOR r").await?;
    let quiet = TcpListener::bind("127.0.0.1:0").await?;
    let silent = format!("http://{}", quiet.local_addr()?);
    for (key, value, says) in [
        ("s3.secret_key", "another", "ping failed"),
        ("s3.endpoint", "http://127.0.0.1:1", "refused"),
        ("s3.endpoint", silent.as_str(), "check s3.endpoint"),
    ] {
        let begun = Instant::now();
        let error = sql.error(&format!("ALTER REPOSITORY r SET PROPERTIES (\"{key}\" = \"{value}\")")).await?;
        assert!(begun.elapsed() < Duration::from_secs(20), "{key}: {:?}", begun.elapsed());
        assert!(error.message.contains(says), "{key}: {}", error.message);
        assert!(!error.message.contains(&s3.secret), "{key}: {}", error.message);
    }
    assert_eq!(sql.query("SHOW CREATE REPOSITORY FOR r").await?, known);
    sql.run(&format!("ALTER REPOSITORY r SET PROPERTIES (\"s3.secret_key\" = \"{}\")", s3.secret)).await?;

    sql.run("DROP TABLE d.t").await?;
    sql.run(&format!(
        "RESTORE SNAPSHOT d.s FROM r PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
    ))
    .await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.t").await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_is_recreated_at_the_same_location() -> Outcome {
    let Some(s3) = s3("a_repository_is_recreated_at_the_same_location") else { return Ok(()) };
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 1, 1)).await?;
    let place = s3.place(&s3.bucket, "-anew");
    // Use the `aws.s3.*` property names, as StarRocks does.
    let make = |name: &str, more: &str| {
        format!(
            "CREATE REPOSITORY {name} WITH S3 ON LOCATION \"s3://{place}\" PROPERTIES (\
             \"aws.s3.endpoint\" = \"{}\", \"aws.s3.region\" = \"us-east-1\", \"aws.s3.access_key\" = \"{}\", \
             \"aws.s3.secret_key\" = \"{}\", \"aws.s3.enable_path_style_access\" = \"true\", \
             \"provider\" = \"MINIO\"{more})",
            s3.endpoint, s3.key, s3.secret
        )
    };
    let recreate = ", \"delete_if_exists\" = \"true\"";
    for name in ["r", "r2"] {
        sql.run(&make(name, recreate)).await?;
        sql.run(&format!("BACKUP SNAPSHOT d.s_{name} TO {name}")).await?;
        sql.job_finished("SHOW BACKUP FROM d").await?;
    }
    // A registered repository cannot be recreated under another local name either.
    let error = sql.error(&make("other", &format!("{recreate}, \"remote_name\" = \"r\""))).await?;
    assert!(error.message.contains("DROP REPOSITORY r first"), "{}", error.message);
    sql.run("DROP REPOSITORY r").await?;
    sql.run(&make("r", ", \"delete_if_exists\" = \"false\"")).await?;
    assert_eq!(sql.query("SHOW SNAPSHOT ON r").await?.len(), 1);
    sql.run("DROP REPOSITORY r").await?;
    let error = sql.error(&make("r", recreate).replace("CREATE", "CREATE READ ONLY")).await?;
    assert!(error.message.contains("READ ONLY"), "{}", error.message);
    sql.run(&make("r", recreate)).await?;
    assert!(sql.query("SHOW SNAPSHOT ON r").await?.is_empty());
    assert_eq!(sql.query("SHOW SNAPSHOT ON r2").await?.len(), 1);
    let shown = format!("{:?}", sql.query("SHOW CREATE REPOSITORY FOR r").await?);
    assert!(!shown.contains("delete_if_exists") && !shown.contains(&s3.secret), "{shown}");
    assert!(shown.contains("provider"), "{shown}");

    // An endpoint without a scheme, for a server that only speaks plain HTTP.
    let host = s3.endpoint.replace("http://", "");
    let named = ", \"remote_name\" = \"p\"";
    let error = sql.error(&make("p", named).replace(&s3.endpoint, &host)).await?;
    assert!(error.message.contains("http://host:port"), "{}", error.message);
    sql.run(&make("p", &format!("{named}, \"aws.s3.enable_ssl\" = \"false\"")).replace(&s3.endpoint, &host)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn starrocks_statements_for_other_providers_work_and_hide_their_keys() -> Outcome {
    let Some(s3) = s3("starrocks_statements_for_other_providers_work_and_hide_their_keys") else { return Ok(()) };
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = cluster.sql();
    let S3 { endpoint, key, secret, .. } = &s3;
    for (scheme, key_name, secret_name) in [
        ("oss", "fs.oss.accessKeyId", "fs.oss.accessKeySecret"),
        ("cos", "cos.access_key", "cos.secret_key"),
        ("cosn", "fs.cosn.userinfo.secretId", "fs.cosn.userinfo.secretKey"),
        ("obs", "fs.obs.access.key", "fs.obs.secret.key"),
        ("gs", "gs.access_key", "gs.secret_key"),
    ] {
        let place = s3.place(&s3.bucket, scheme);
        sql.run(&format!(
            "CREATE REPOSITORY {scheme} WITH BROKER ON LOCATION '{scheme}://{place}' PROPERTIES ('use_path_style' = 'true', \
             's3.endpoint' = '{endpoint}', '{key_name}' = '{key}', 'aws.s3.secret_key' = '{secret}')"
        ))
        .await?;
        sql.run(&format!("ALTER REPOSITORY {scheme} PROPERTIES ('{secret_name}' = '{secret}')")).await?;
        let shown = format!("{:?}", sql.query(&format!("SHOW CREATE REPOSITORY FOR {scheme}")).await?);
        assert!(shown.contains("WITH S3") && !shown.contains("aws.s3.secret_key"), "{shown}");
        assert_eq!(shown.matches("*XXX").count(), 2, "{shown}");
    }
    for node in cluster.nodes() {
        assert!(!std::fs::read_to_string(&node.log)?.contains(secret), "{} logs the secret", node.name);
    }
    Ok(())
}
