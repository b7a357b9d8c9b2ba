//! `--all-databases`, and several `--database`.

use super::cutover::{commit, precommit};
use super::pair::{FIRST_ROWS, Pair, READ_ONLY, TIMEOUT, wait_for_exit};
use anyhow::ensure;
use coffer_tests::{Cluster, Outcome, eventually};

const ALL: &str = "--all-databases";

/// The source also has an empty database, an attached snapshot, and a view across databases that is copied first.
async fn start() -> anyhow::Result<Pair> {
    let pair = Pair::local().await?;
    let mut sql = pair.source.sql();
    for statement in [
        "CREATE DATABASE analytics",
        "CREATE VIEW analytics.total AS SELECT count(*) AS n FROM shop.sales",
        "CREATE DATABASE vacant",
        "BACKUP SNAPSHOT shop.past TO r",
    ] {
        sql.run(statement).await?;
    }
    sql.job_finished("SHOW BACKUP FROM shop").await?;
    sql.run("CREATE DATABASE attached FROM SNAPSHOT past ON r").await?;
    Ok(pair)
}

/// How many of the databases take writes.
async fn writable(cluster: &Cluster) -> anyhow::Result<usize> {
    let (mut sql, mut count) = (cluster.sql(), 0);
    for name in ["analytics", "late", "shop", "vacant"] {
        let probe = format!("CREATE OR REPLACE VIEW {name}.probe AS SELECT 1");
        match sql.run(&probe).await {
            Ok(()) => count += 1,
            Err(_) => assert_eq!(sql.error(&probe).await?.code, READ_ONLY),
        }
    }
    Ok(count)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_copied_once_unless_one_database_is_in_the_way() -> Outcome {
    let pair = start().await?;
    let mut target = pair.target.sql();
    target.run("CREATE DATABASE shop").await?;
    target.run("CREATE VIEW shop.sales AS SELECT 1").await?;
    for options in [&[ALL][..], &[ALL, "--cutover"], &["--database", "vacant", "--follow"]] {
        assert!(pair.run(options, 2).await?.contains("CANNOT: shop: "));
        assert_eq!(target.table("SHOW DATABASES").await?.concat(), ["information_schema", "shop"]);
    }
    target.run("DROP VIEW shop.sales").await?;
    pair.source.sql().run("CREATE BACKUP SCHEDULE s FOR DATABASE shop TO r EVERY 1 WEEK").await?;
    let said = pair.run(&[ALL, "--parallel", "1"], 0).await?;
    assert!(!said.contains("does not exist") && !said.contains("fail on the target"), "{said}");
    assert!(said.contains("ALL EQUAL: 3 of 3 databases") && said.contains("DROP BACKUP SCHEDULE"), "{said}");
    assert_eq!(target.scalar("SELECT n FROM analytics.total").await?, FIRST_ROWS.to_string());
    assert_eq!(pair.file("status.json")?["databases"]["vacant"]["state"], "compared");

    target.run("DELETE FROM shop.sales WHERE id = 1").await?;
    let said = pair.run(&[ALL], 1).await?;
    assert!(said.contains("THE TARGET WAS CHANGED: 2 of 3") && !said.contains("DROP BACKUP SCHEDULE"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_database_joins_and_all_are_rolled_back_or_cut_over_together() -> Outcome {
    let pair = start().await?;
    let follower = pair.follow(&[ALL, "--parallel", "2"])?;
    pair.next_pass().await?;
    pair.source.sql().run("CREATE DATABASE late").await?;
    eventually("the new database has a standby", TIMEOUT, || async {
        ensure!(pair.file("status.json")?["databases"]["late"]["state"] == "passed");
        Ok(())
    })
    .await?;

    precommit(&pair, "open", FIRST_ROWS).await?;
    let said = pair.run(&[ALL, "--cutover", "--max-pause", "3s"], 1).await?;
    assert!(said.contains("ROLLED BACK") && said.contains("--max-pause"), "{said}");
    assert_eq!((writable(&pair.source).await?, writable(&pair.target).await?), (4, 0));

    let mut killed = pair.spawn(&[ALL, "--cutover"])?;
    eventually("all sources are paused", TIMEOUT, || async {
        ensure!(writable(&pair.source).await? == 0);
        Ok(())
    })
    .await?;
    killed.kill().await?;
    assert!(pair.run(&["--cutover"], 1).await?.contains("paused together with database analytics"));
    commit(&pair, "open").await?;
    pair.run(&[ALL, "--cutover"], 0).await?;
    assert_eq!((writable(&pair.source).await?, writable(&pair.target).await?), (0, 4));
    assert_eq!(
        pair.target.sql().scalar("SELECT n FROM analytics.total").await?,
        pair.source.sql().scalar("SELECT count(*) FROM shop.sales").await?
    );
    let report = pair.file("report.json")?;
    assert!(report["result"] == "cut_over" && report["databases"].as_array().unwrap().len() == 4, "{report}");
    wait_for_exit(follower, 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn all_standbys_are_promoted() -> Outcome {
    let pair = start().await?;
    pair.source.sql().run("CREATE DATABASE late").await?;
    let follower = pair.follow(&[ALL])?;
    pair.next_pass().await?;
    pair.source.sql().run("ALTER DATABASE analytics SET PROPERTIES ('read_only' = 'true')").await?;
    pair.run(&[ALL, "--promote"], 2).await?;
    assert_eq!(writable(&pair.target).await?, 0);
    drop(follower);
    pair.source.frontend().kill();
    pair.target.sql().run("CREATE DATABASE unfilled").await?;
    pair.target.sql().run("ALTER DATABASE unfilled SET PROPERTIES ('standby' = 'true')").await?;
    let said = pair.run(&[ALL, "--promote"], 3).await?;
    assert!(said.contains("cannot promote unfilled") && said.matches("counts as lost").count() == 1, "{said}");
    assert_eq!(writable(&pair.target).await?, 4);
    Ok(())
}
