//! Frontends that are unreachable or were down for long neither become leader nor disrupt the leader, and catch up when
//! they return.

use super::faults::{others, wait_for_new_leader};
use super::members::at;
use super::proxy::Network;
use anyhow::Context;
use coffer_tests::cluster::READY_LIMIT;
use coffer_tests::{Cluster, Node, Outcome, Sql, eventually};

/// Log messages of a frontend whose pre-vote fails, and of one whose pre-vote succeeds.
const PRE_VOTE_FAILED: &str = "it does not stand for election";
const PRE_VOTE_WON: &str = "this frontend stands for election";

async fn three() -> anyhow::Result<(Network, Cluster)> {
    let network = Network::new(3).await?;
    let cluster = network.start(Cluster::builder().frontends(3).backends(1).brokers(0)).await?;
    Ok((network, cluster))
}

async fn leader_and_follower(cluster: &Cluster) -> anyhow::Result<(&Node, &Node)> {
    let leader = cluster.leader().await?;
    let follower = cluster.of("fe-").find(|node| node.name != leader.name).context("a follower")?;
    Ok((leader, follower))
}

fn log_of(node: &Node) -> anyhow::Result<String> {
    Ok(std::fs::read_to_string(&node.log)?)
}

/// Number of times that `words` appears in the node's log.
fn count_in_log(node: &Node, words: &str) -> anyhow::Result<usize> {
    Ok(log_of(node)?.matches(words).count())
}

async fn until_pre_vote_fails(node: &Node) -> Outcome {
    let before = count_in_log(node, PRE_VOTE_FAILED)?;
    eventually("it asks for votes in vain", READY_LIMIT, || async {
        anyhow::ensure!(count_in_log(node, PRE_VOTE_FAILED)? > before, "{}", node.log_tail());
        Ok(())
    })
    .await
}

async fn done(sql: &mut Sql, statement: &str) -> Outcome {
    sql.run(statement).await.with_context(|| statement.to_owned())
}

async fn until_it_has(node: &Node, database: &'static str) -> Outcome {
    eventually("it is up to date", READY_LIMIT, || async {
        let mut local = at(node);
        local.run("SET enable_strong_consistency_read = 0").await?;
        let databases = local.table("SHOW DATABASES").await?;
        anyhow::ensure!(databases.contains(&vec![database.to_owned()]), "{databases:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_frontend_does_not_become_leader() -> Outcome {
    let (network, cluster) = three().await?;
    let (_, lonely) = leader_and_follower(&cluster).await?;
    let stood = count_in_log(lonely, PRE_VOTE_WON)?;
    // Block only the calls to this frontend; it can still call the others.
    network.cut_inbound(&lonely.name);
    until_pre_vote_fails(lonely).await?;
    let mut sql = others(&cluster, lonely);
    for n in 0..5 {
        done(&mut sql, &format!("CREATE DATABASE d{n}")).await?;
    }
    let log = log_of(lonely)?;
    assert!(log.contains("it hears a leader"), "{log}");
    network.heal();
    until_it_has(lonely, "d4").await?;
    done(&mut at(lonely), "CREATE DATABASE after").await?;
    cluster.until_alive().await?;
    assert_eq!(count_in_log(lonely, PRE_VOTE_WON)?, stood, "{}", lonely.log_tail());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_partitioned_or_frozen_follower_rejoins_without_an_election() -> Outcome {
    let (network, cluster) = three().await?;
    let (leader, away) = leader_and_follower(&cluster).await?;
    let stood = count_in_log(away, PRE_VOTE_WON)?;
    network.cut(&away.name);
    until_pre_vote_fails(away).await?;
    done(&mut at(leader), "CREATE DATABASE while_cut").await?;
    network.heal();
    until_it_has(away, "while_cut").await?;
    cluster.until_alive().await?;

    away.pause()?;
    eventually("the others miss it", READY_LIMIT, || async {
        let rows = others(&cluster, away).query("SHOW FRONTENDS").await?;
        let missed = rows.iter().any(|row| row.get("Alive") == "false");
        anyhow::ensure!(missed, "{rows:?}");
        Ok(())
    })
    .await?;
    done(&mut others(&cluster, away), "CREATE DATABASE while_frozen").await?;
    away.resume()?;
    until_it_has(away, "while_frozen").await?;
    done(&mut at(away), "CREATE DATABASE after").await?;
    assert_eq!(count_in_log(away, PRE_VOTE_WON)?, stood, "{}", away.log_tail());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_blocked_inbound_calls_hands_over_and_the_links_are_named() -> Outcome {
    let (network, cluster) = three().await?;
    let (leader, follower) = leader_and_follower(&cluster).await?;
    network.cut_inbound(&leader.name);
    until_not_ready(follower, "has not answered this frontend").await?;
    wait_for_new_leader(&cluster, leader).await?;
    done(&mut at(follower), "CREATE DATABASE meanwhile").await?;
    let links = at(follower).query("SHOW PROC '/links'").await?;
    assert_eq!(Vec::from_iter(links.iter().map(|row| row.get("To"))), [&leader.advertised()?; 2], "{links:?}");
    // The old leader still cannot be called, but fetches the log.
    until_it_has(leader, "meanwhile").await?;
    done(&mut at(leader), "CREATE DATABASE forwarded").await?;
    eventually("the metric names the link", READY_LIMIT, || async {
        let (_, page) = coffer_tests::http::get(cluster.leader().await?, "/metrics").await?;
        let (from, to) = (follower.advertised()?, leader.advertised()?);
        anyhow::ensure!(
            page.contains(&format!("coffer_fe_link_failing{{from=\"frontend {from}\",to=\"frontend {to}\"}} 1"))
        );
        Ok(())
    })
    .await?;
    network.heal();
    until_ready(follower).await
}

async fn until_not_ready(node: &Node, why: &str) -> Outcome {
    eventually("it is not ready and says why", READY_LIMIT, || async {
        let (code, text) = coffer_tests::http::get(node, "/api/ready").await?;
        anyhow::ensure!(code.as_u16() == 503 && text.contains(why), "{}: {code} {text}", node.name);
        Ok(())
    })
    .await
}

async fn until_ready(node: &Node) -> Outcome {
    eventually("it is ready", READY_LIMIT, || async {
        let (code, text) = coffer_tests::http::get(node, "/api/ready").await?;
        anyhow::ensure!(code.is_success(), "{}: {code} {text}", node.name);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frontend_without_a_leader_or_a_majority_is_not_ready() -> Outcome {
    let (network, cluster) = three().await?;
    let (leader, follower) = leader_and_follower(&cluster).await?;
    until_ready(leader).await?;
    network.cut(&follower.name);
    until_not_ready(follower, "no leader has contacted").await?;
    network.heal();
    until_ready(follower).await?;

    let leader = cluster.leader().await?;
    network.cut(&leader.name);
    until_not_ready(leader, "a majority of the frontends has not confirmed").await?;
    done(&mut others(&cluster, leader), "CREATE DATABASE meanwhile").await?;
    network.heal();
    until_ready(leader).await?;
    done(&mut at(leader), "CREATE DATABASE after").await
}
