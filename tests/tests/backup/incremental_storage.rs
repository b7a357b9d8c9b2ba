//! Incremental backups, leases, holds, DROP and PRUNE on each kind of storage, with and without a broker.

use crate::incremental_support::{Database, Site};
use anyhow::Context;
use coffer_test_servers::Hdfs;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome};

/// `create` builds CREATE REPOSITORY from the cluster, the repository's name and its WITH clause.
async fn with_and_without_a_broker(storage: &str, create: impl Fn(&Cluster, &str, &str) -> String) -> Outcome {
    let site = Site::start(Cluster::builder()).await?;
    for (name, with) in [("direct", storage), ("brokered", "BROKER local_broker")] {
        let db = site.database_with(name, create(&site.cluster, name, with)).await?;
        cycle(db).await.with_context(|| format!("WITH {with}"))?;
    }
    Ok(())
}

async fn cycle(mut db: Database<'_>) -> Outcome {
    let base = db.load_and_back_up("s1").await?;
    db.load("t", 1).await?;
    db.start_paused("s2", "SAVE_META").await?;
    db.check_drop_refused("s1", "in use").await?;
    db.prune(&["KEEP"]).await?;
    db.site.resume()?;
    db.finish_backup().await?.assert_extends(base);

    db.set_hold("s2", true).await?;
    assert_eq!(db.show_snapshot("s2").await?.get("Hold"), "true");
    db.check_drop_refused("s2", "on hold").await?;
    db.drop_snapshot("s1").await?;
    db.prune(&[]).await?;
    db.check_restore("s2").await?;

    db.set_hold("s2", false).await?;
    db.drop_snapshot("s2").await?;
    // PRUNE would list any pack that was left behind.
    db.prune(&[]).await?;
    let left = db.sql().query(&format!("SHOW SNAPSHOT ON {}", db.repository)).await?;
    assert!(left.is_empty(), "{left:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_file_system() -> Outcome {
    with_and_without_a_broker("LOCAL", |cluster, name, with| {
        format!("CREATE REPOSITORY {name} WITH {with} ON LOCATION '{}'", cluster.location(name))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn on_s3() -> Outcome {
    let Some(s3) = S3::of("incremental_storage::on_s3") else { return Ok(()) };
    with_and_without_a_broker("S3", |_, name, with| {
        let place = s3.place(&s3.bucket, &format!("-incremental-{name}"));
        s3.create_repository(with, &place).replace("REPOSITORY r ", &format!("REPOSITORY {name} "))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn on_hdfs() -> Outcome {
    let Some(hdfs) = Hdfs::shared("incremental_storage::on_hdfs")? else { return Ok(()) };
    hdfs.folder("/incremental")?;
    with_and_without_a_broker("HDFS", |_, name, with| {
        format!(
            "CREATE REPOSITORY {name} WITH {with} ON LOCATION 'hdfs://{}/incremental/{name}'
             PROPERTIES ('username' = 'alice', 'dfs.replication' = '1')",
            hdfs.fact("nn1")
        )
    })
    .await
}
