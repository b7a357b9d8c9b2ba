//! Unmodified tools for Doris and StarRocks from PyPI, and the SHOW layouts that they read.

use coffer_tests::{Cluster, Outcome, Sql};
use std::path::PathBuf;
use tokio::process::Command;

async fn run(script: &str) -> Outcome {
    let Some(tools) = std::env::var_os("COFFER_TEST_TOOLS").map(PathBuf::from) else {
        coffer_stdx::testing::not_installed("tests/clients/tools/requirements.txt");
        return Ok(());
    };
    let cluster = Cluster::builder().start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let mut command = Command::new(tools.join("bin/python"));
    command.arg(coffer_tests::crate_dir().join("clients/tools").join(script)).current_dir(cluster.dir());
    let output =
        command.args([&cluster.frontend().mysql, &cluster.frontend().http, &cluster.location("r")]).output().await?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pydoris_works() -> Outcome {
    run("check_pydoris.py").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_starrocks_dialect_works() -> Outcome {
    run("check_starrocks.py").await
}

#[tokio::test(flavor = "multi_thread")]
async fn starrocks_br_works() -> Outcome {
    run("check_starrocks_br.py").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_show_dialect_is_global_and_survives_failover() -> Outcome {
    let cluster = Cluster::builder().frontends(3).backends(1).brokers(0).start().await?;
    let leader = cluster.leader().await?;
    let follower = cluster.of("fe-").find(|node| node.name != leader.name).unwrap();
    let mut sql = Sql::new(&follower.mysql);
    sql.run("CREATE USER plain").await?;
    let set = "SET GLOBAL show_dialect = 'StarRocks'";
    assert_eq!(Sql::new(&follower.mysql).as_user("plain", "").error(set).await?.code, 1227);
    assert_eq!(sql.error("SET GLOBAL show_dialect = 'oracle'").await?.code, 1231);
    assert_eq!(sql.error("SET @a = 1, GLOBAL show_dialect = 'starrocks'").await?.code, 1235);
    assert_eq!(sql.table("SHOW BACKENDS").await?[0][9], "true");

    assert_eq!(sql.error("SET GLOBAL show_dialect = 'doris_exact'").await?.code, 1231);

    sql.run(set).await?;
    let backend = sql.query("SHOW BACKENDS").await?.remove(0);
    assert_eq!((backend.texts()[8], backend.get("IP")), ("true", backend.get("Host")));
    assert_eq!(sql.table("SHOW FRONTENDS").await?.iter().filter(|row| row[7] == "LEADER").count(), 1);
    sql.run("SET show_dialect = doris").await?;
    assert_eq!(sql.table("SHOW BACKENDS").await?[0][9], "true");

    leader.kill();
    let mut sql = Sql::new(&cluster.leader().await?.mysql);
    sql.run("CREATE DATABASE d").await?;
    assert_eq!(sql.scalar("SELECT @@show_dialect").await?, "starrocks");
    sql.run("SET @@global.show_dialect = DEFAULT").await?;
    assert_eq!(sql.scalar("SELECT @@show_dialect").await?, "doris");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_has_a_default_dialect_that_cofferctl_ignores() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let (mut root, login) = (cluster.sql(), || cluster.sql().as_user("nightly", ""));
    root.run("CREATE USER nightly").await?;
    assert_eq!(login().error("SET PROPERTY FOR root 'show_dialect' = 'doris_exact'").await?.code, 1227);
    assert_eq!(login().error("SET PROPERTY 'show_dialect' = 'oracle'").await?.code, 1231);
    assert_eq!(login().error("SET PROPERTY 'max_user_connections' = '5'").await?.code, 1235);
    assert_eq!(root.error("SET PROPERTY FOR nobody 'show_dialect' = 'doris'").await?.code, 1396);
    login().run("SET PROPERTY 'show_dialect' = 'doris_exact'").await?;
    assert_eq!(login().scalar("SELECT @@show_dialect").await?, "doris_exact");
    assert_eq!(cluster.sql().scalar("SELECT @@show_dialect").await?, "doris");
    root.run("DROP USER nightly").await?;
    root.run("CREATE USER nightly").await?;
    assert_eq!(login().scalar("SELECT @@show_dialect").await?, "doris");

    root.run("CREATE DATABASE d").await?;
    root.run("CREATE TABLE d.t AS SELECT 1 AS k").await?;
    root.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION '{}'", cluster.location("r"))).await?;
    root.query("BACKUP SNAPSHOT d.s TO r PROPERTIES ('wait' = 'true')").await?;
    let report = || async {
        let mut command = tokio::process::Command::new(coffer_tests::node::program("cofferctl")?);
        let arguments = ["verify", "--repository", "r", "--label", "s", "--mysql", &cluster.frontend().mysql];
        anyhow::Ok(command.args(arguments).output().await?)
    };
    root.run("SET PROPERTY 'show_dialect' = 'doris_exact'").await?;
    assert_eq!(cluster.sql().table("SHOW SNAPSHOT ON r").await?[0].last().unwrap(), "OK");
    let verified = report().await?;
    assert!(verified.status.success(), "{verified:?}");
    root.run("SET PROPERTY 'show_dialect' = ''").await?;
    assert_eq!(cluster.sql().scalar("SELECT @@show_dialect").await?, "doris");
    Ok(())
}
