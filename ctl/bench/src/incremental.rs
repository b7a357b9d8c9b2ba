//! Benchmarks of incremental backups. Each scenario gets a new cluster with one broker, and prints its own results.
//!
//! Sizes come from listing the storage, and request counts from the broker. A missed performance target is only
//! printed; a failed job or a restore with wrong rows fails the command.

mod console;
mod data;
mod growth;
mod many;
mod observe;
mod one_percent;
mod overwrite;
mod reads;
mod restore;
mod round_trips;
mod small_backups;
mod stage;
mod trace;
mod unchanged;

use crate::cli::{IncrementalArgs, Scenario};
use crate::common;
use crate::report;
use crate::restic::{Restic, print_connections};
use crate::store::peers;
use coffer_ctl::{UpArgs, cluster, interrupt, screen};
use coffer_stdx::Result;
use stage::{NO_HISTORY, Stage};
use std::time::{Duration, Instant};
use trace::Trace;

pub(crate) async fn run(args: &IncrementalArgs) -> Result<()> {
    let place = peers::PeerOptions {
        location: &args.storage.location,
        properties: &args.storage.properties,
        peers_dir: &args.peers_dir,
    };
    let peers = peers::find(&args.peers, &place)?;
    for scenario in &args.scenarios {
        let begun = Instant::now();
        in_new_cluster(args, *scenario, peers.first()).await?;
        screen::line(&format!("the scenario took {:.0} s", begun.elapsed().as_secs_f64()));
    }
    Ok(())
}

/// These scenarios measure what compaction costs backups that are hours apart, by when its input files are gone. They
/// run within minutes, so with the defaults BACKUP and RESTORE could still use those files.
fn without_history(scenario: Scenario) -> bool {
    matches!(scenario, Scenario::Growth | Scenario::Overwrite | Scenario::Restore | Scenario::SmallBackups)
}

async fn in_new_cluster(args: &IncrementalArgs, scenario: Scenario, peer: Option<&peers::Peer>) -> Result<()> {
    let up = UpArgs {
        dir: args.dir.clone(),
        frontends: 1,
        // Every backend holds every tablet, so restic sees the whole table in one data directory.
        backends: if matches!(scenario, Scenario::Growth | Scenario::Restore) { 3 } else { 1 },
        brokers: 1,
        port_base: args.port_base,
        repos: common::local_roots(&args.storage.location),
        timeout: common::UP_TIMEOUT_S,
    };
    let store = common::open_store(&args.storage.location, &args.storage.properties)?;
    let folder = format!("bench-incremental-{}-{}", coffer_ctl::client::seconds_now(), std::process::id());
    let mut properties = args.storage.properties.clone();
    let trace = match scenario {
        Scenario::RoundTrips => Trace::insert(round_trips::DELAY, &mut properties).await?,
        Scenario::Console => Trace::insert(Duration::ZERO, &mut properties).await?,
        _ => None,
    };
    let (home, state) = cluster::create(&up, false).await?;
    let measured = interrupt::run_until_signal(async {
        let mut stage = Stage::prepare(args, &home, &state, &*store, &folder, &properties).await?;
        if without_history(scenario) {
            stage.turn_off_history().await?;
        }
        measure(&mut stage, scenario, peer, trace.as_ref()).await
    })
    .await;
    // Stop the cluster first: an interrupted job may still be writing.
    let destroyed = cluster::destroy(&home, &state).await;
    let removed = store.delete(&folder, true).await;
    measured.and(destroyed).and(removed)
}

async fn measure(
    stage: &mut Stage<'_>,
    scenario: Scenario,
    peer: Option<&peers::Peer>,
    trace: Option<&Trace>,
) -> Result<()> {
    let has_peer =
        !matches!(scenario, Scenario::Many | Scenario::SmallBackups | Scenario::RoundTrips | Scenario::Console);
    let restic = match peer {
        Some(peer) if has_peer => {
            let source = common::data_dir(stage.home, stage.state)?;
            Some(Restic::init(peer, stage.store, stage.folder, source, stage.home, stage.limit()).await?)
        }
        _ => None,
    };
    match scenario {
        Scenario::Growth => growth::measure(stage, restic.as_ref()).await?,
        Scenario::OnePercent => one_percent::measure(stage, restic.as_ref()).await?,
        Scenario::Unchanged => unchanged::measure(stage, restic.as_ref()).await?,
        Scenario::Overwrite => overwrite::measure(stage, restic.as_ref()).await?,
        Scenario::Many => many::measure(stage).await?,
        Scenario::Restore => restore::measure(stage, restic.as_ref()).await?,
        Scenario::SmallBackups => small_backups::measure(stage).await?,
        Scenario::RoundTrips => round_trips::measure(stage, trace).await?,
        Scenario::Console => console::measure(stage, trace).await?,
    }
    if restic.is_some() {
        print_connections();
    }
    if without_history(scenario) {
        report::figure("changed settings", NO_HISTORY);
    }
    stage.peaks.print();
    Ok(())
}
