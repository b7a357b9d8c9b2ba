//! Repositories in Azure Blob Storage, on the Azurite emulator (`tests/servers/azurite`).

use anyhow::{Context, Result, ensure};
use coffer_stdx::testing::server;
use coffer_stdx::time::now_ms;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::{StreamLoad, client};
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, eventually};
use std::time::Duration;

/// A new prefix in the test container.
struct Azure {
    endpoint: String,
    account: String,
    container: String,
    key: String,
    sas: String,
    prefix: String,
}

impl Azure {
    fn of(test: &str) -> Option<Azure> {
        let variable = |name: &str| server(&format!("COFFER_TEST_AZURE{name}"), &format!("azure::{test}"));
        Some(Azure {
            endpoint: variable("")?,
            account: variable("_ACCOUNT")?,
            container: variable("_CONTAINER")?,
            key: variable("_KEY")?,
            sas: variable("_SAS")?,
            prefix: format!("{test}-{}", now_ms()),
        })
    }

    /// The names of the blobs in a folder of the repository `r`.
    async fn blobs(&self, folder: &str) -> Result<Vec<String>> {
        let Azure { endpoint, container, sas, prefix, .. } = self;
        let query = format!("restype=container&comp=list&prefix={prefix}/__coffer_repository_r/{folder}/&{sas}");
        let response = client()?.get(format!("{endpoint}/{container}?{query}")).send().await?;
        let xml = response.error_for_status()?.text().await?;
        Ok(xml.split("<Name>").filter_map(|rest| Some(rest.split_once("</Name>")?.0.to_owned())).collect())
    }

    /// Adds an unreferenced pack to a finished job, as a retried upload does.
    async fn add_orphan(&self, sibling: &str) -> Outcome {
        let name = format!("{}0123456789", &sibling[..sibling.len() - 10]);
        let put = client()?.put(format!("{}/{}/{name}?{}", self.endpoint, self.container, self.sas));
        put.header("x-ms-blob-type", "BlockBlob").body("orphan").send().await?.error_for_status()?;
        Ok(())
    }
}

async fn back_up_prune_and_restore(azure: &Azure, cluster: &Cluster) -> Outcome {
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(9, 0, 3_000)).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    eventually("the backup releases its lease", Duration::from_secs(60), || async {
        let leases = azure.blobs("leases").await?;
        ensure!(leases.is_empty(), "{leases:?}");
        Ok(())
    })
    .await?;

    let packs = azure.blobs("packs").await?;
    azure.add_orphan(packs.first().context("the backup wrote no pack")?).await?;
    let report = sql.query("PRUNE REPOSITORY r").await?;
    assert_eq!(report.last().map(|total| total.get("Objects")), Some("1"), "{report:?}");
    assert_eq!(azure.blobs("packs").await?, packs);

    sql.run("DROP TABLE d.t").await?;
    sql.run("RESTORE SNAPSHOT d.s FROM r PROPERTIES ('force_download' = 'true')").await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.t").await?, before);

    let signature = azure.sas.split_once("sig=").context("the token has no signature")?.1;
    let has_secret = |text: &str| text.contains(&azure.key) || text.contains(signature);
    assert!(!has_secret(&format!("{:?}", sql.query("SHOW CREATE REPOSITORY FOR r").await?)));
    for node in cluster.nodes() {
        assert!(!has_secret(&std::fs::read_to_string(&node.log)?), "{} logs a secret", node.name);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doris_names_work_without_a_broker() -> Outcome {
    let Some(azure) = Azure::of("doris_names_work_without_a_broker") else { return Ok(()) };
    let Azure { endpoint, account, container, key, prefix, .. } = &azure;
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = cluster.sql();
    let statement = |container: &str, more: &str| {
        format!(
            "CREATE REPOSITORY r WITH S3 ON LOCATION 's3://{container}/{prefix}' PROPERTIES ('provider' = 'AZURE', \
             's3.endpoint' = '{endpoint}', 's3.region' = 'x', 's3.access_key' = '{account}', 's3.secret_key' = '{key}'{more})"
        )
    };
    for (refused, says) in [
        (statement("missing", ""), "container does not exist"),
        (statement(container, ", 'object_lock.retention' = '1d'"), "not supported on Azure"),
    ] {
        let error = sql.error(&refused).await?;
        assert!(error.message.contains(says), "{}", error.message);
    }
    sql.run(&statement(container, "")).await?;
    back_up_prune_and_restore(&azure, &cluster).await?;

    // A key under another name replaces the old one, and is tried first.
    let error = sql.error("ALTER REPOSITORY r PROPERTIES ('azure.account_key' = 'd3Jvbmc=')").await?;
    assert!(error.message.contains("denied access"), "{}", error.message);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn starrocks_names_work_through_a_broker() -> Outcome {
    let Some(azure) = Azure::of("starrocks_names_work_through_a_broker") else { return Ok(()) };
    let Azure { endpoint, container, sas, prefix, .. } = &azure;
    let cluster = Cluster::builder().brokers(1).start().await?;
    let mut sql = cluster.sql();
    let location = format!("wasb://{container}@{}/{prefix}", endpoint.split('/').nth(2).context("no host")?);
    let place = format!(
        "ON LOCATION '{location}' PROPERTIES ('azure.blob.endpoint' = '{endpoint}', 'azure.blob.sas_token' = '{sas}')"
    );
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker {place}")).await?;
    back_up_prune_and_restore(&azure, &cluster).await?;

    let timestamp = sql.timestamp("r", "s").await?;
    let mut list = tokio::process::Command::new(program("cofferctl")?);
    list.args([
        "repository",
        "list",
        "--location",
        &location,
        "--property",
        &format!("azure.blob.endpoint={endpoint}"),
    ]);
    list.env("SAS_TOKEN", &azure.sas);
    let output = list.args(["--property-env", "azure.blob.sas_token=SAS_TOKEN"]).output().await?;
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains(&timestamp), "{output:?}");

    sql.run(&format!("CREATE READ ONLY REPOSITORY unbrokered WITH BROKER {place}")).await?;
    assert_eq!(sql.timestamp("unbrokered", "s").await?, timestamp);
    Ok(())
}
