//! ALTER SYSTEM TRANSFER LEADER.

use super::members::at;
use anyhow::Context;
use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Node, Outcome};
use std::cell::Cell;

fn transfer_to(node: &Node) -> anyhow::Result<String> {
    Ok(format!("ALTER SYSTEM TRANSFER LEADER TO '{}'", node.advertised()?))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_moves_as_asked_and_no_load_fails() -> Outcome {
    let cluster = Cluster::builder().frontends(3).backends(1).brokers(0).start().await?;
    let (mut sql, is_over) = (cluster.sql(), Cell::new(false));
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE TABLE d.t (k INT) DUPLICATE KEY (k) DISTRIBUTED BY HASH (k) BUCKETS 1").await?;
    let writer = async {
        let mut rows = 0;
        while !is_over.get() {
            sql.run("INSERT INTO d.t VALUES (1)").await?;
            for frontend in cluster.of("fe-") {
                StreamLoad::new(frontend, "d", "t").must_succeed("1").await?;
            }
            rows += 4;
        }
        anyhow::Ok(rows)
    };
    let operator = async {
        for (through, to) in [("fe-1", "fe-3"), ("fe-1", "fe-2"), ("fe-3", "fe-2")] {
            at(cluster.node(through)).run(&transfer_to(cluster.node(to))?).await?;
            assert_eq!(cluster.leader().await?.name, to);
        }
        at(cluster.node("fe-3")).run("ALTER SYSTEM TRANSFER LEADER").await?;
        assert_ne!(cluster.leader().await?.name, "fe-2");
        is_over.set(true);
        Ok(())
    };
    let (rows, ()) = tokio::try_join!(writer, operator)?;
    assert_eq!(sql.scalar("SELECT COUNT(*) FROM d.t").await?, rows.to_string());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_needs_the_privilege_and_a_running_follower() -> Outcome {
    let cluster = Cluster::builder().frontends(3).backends(0).brokers(0).start().await?;
    let leader = cluster.leader().await?;
    let (mut sql, mut followers) = (at(leader), cluster.of("fe-").filter(|node| node.name != leader.name));
    let (dead, alive) = followers.next().zip(followers.next()).context("two followers")?;
    let refused = at(alive).as_user("admin", "").error("ALTER SYSTEM TRANSFER LEADER").await?;
    assert!(refused.message.contains("NODE"), "{refused:?}");
    let refused = sql.error("ALTER SYSTEM TRANSFER LEADER TO '127.0.0.1:1'").await?;
    assert!(refused.message.contains("does not exist"), "{refused:?}");
    dead.kill();
    let refused = sql.error(&transfer_to(dead)?).await?;
    assert!(refused.message.contains("is not a running voter"), "{refused:?}");
    // This election needs the old leader's vote.
    sql.run("ALTER SYSTEM TRANSFER LEADER").await?;
    assert_eq!(cluster.leader().await?.name, alive.name);
    Ok(())
}
