//! Benchmarks of encryption and verification: BACKUP, RESTORE and a full VERIFY with a plain and an encrypted
//! repository, compared with restic on the same files.
//!
//! Each round has new repositories, so that nothing is deduplicated and a verification reads one snapshot. A missed
//! performance target is only printed; a failed job, wrong restored rows or reported damage fails the command.

mod stage;

use crate::cli::ProtectionArgs;
use crate::common::{self, Target};
use crate::cpu::Cpu;
use crate::report;
use crate::restic::{Restic, print_connections};
use crate::store::peers::{self, Peer};
use coffer_ctl::client::progress;
use coffer_ctl::{UpArgs, cluster, interrupt};
use coffer_stdx::Result;
use coffer_store::Store;
use stage::Stage;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Backup,
    Restore,
    Verify,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Contender {
    Plain,
    Encrypted,
    Restic,
}

type Times = BTreeMap<(Step, Contender), Vec<Duration>>;

/// Each entry is a step, two contenders, and the minimum ratio of the first one's throughput to the second's.
const TARGETS: [(Step, Contender, Contender, f64); 5] = [
    (Step::Backup, Contender::Encrypted, Contender::Plain, 0.9),
    (Step::Restore, Contender::Encrypted, Contender::Plain, 0.9),
    (Step::Backup, Contender::Encrypted, Contender::Restic, 1.5),
    (Step::Verify, Contender::Plain, Contender::Restic, 1.5),
    (Step::Verify, Contender::Encrypted, Contender::Restic, 1.5),
];

fn name(step: Step, contender: Contender) -> String {
    let (ours, restic) = match step {
        Step::Backup => ("BACKUP", "restic backup"),
        Step::Restore => ("RESTORE", "restic restore"),
        Step::Verify => ("VERIFY", "restic check --read-data"),
    };
    match contender {
        Contender::Plain => format!("plain {ours}"),
        Contender::Encrypted => format!("encrypted {ours}"),
        Contender::Restic => restic.to_owned(),
    }
}

pub(crate) async fn run(args: &ProtectionArgs) -> Result<()> {
    let place = peers::PeerOptions {
        location: &args.storage.location,
        properties: &args.storage.properties,
        peers_dir: &args.peers_dir,
    };
    let peers = peers::find(&args.peers, &place)?;
    let up = UpArgs {
        dir: args.dir.clone(),
        frontends: 1,
        // One backend holds the whole table, so restic finds it in one directory.
        backends: 1,
        brokers: 1,
        port_base: args.port_base,
        repos: common::local_roots(&args.storage.location),
        timeout: common::UP_TIMEOUT_S,
    };
    let store = common::open_store(&args.storage.location, &args.storage.properties)?;
    let folder = format!("bench-protection-{}-{}", coffer_ctl::client::seconds_now(), std::process::id());
    let (home, state) = cluster::create(&up, false).await?;
    let measured = interrupt::run_until_signal(async {
        let mut stage = Stage::load(args, &home, &state).await?;
        let mut times = Times::new();
        for number in 0..args.rounds {
            round(&mut stage, &*store, &folder, peers.first(), number, &mut times).await?;
        }
        summarize(&stage, &times);
        Ok(())
    })
    .await;
    // Stop the cluster first: an interrupted job may still be writing.
    let destroyed = cluster::destroy(&home, &state).await;
    let removed = store.delete(&folder, true).await;
    measured.and(destroyed).and(removed)
}

async fn round(
    stage: &mut Stage<'_>,
    store: &dyn Store,
    folder: &str,
    peer: Option<&Peer>,
    number: u32,
    times: &mut Times,
) -> Result<()> {
    progress::chapter(&format!("round {} of {}", number + 1, stage.args.rounds));
    let (folder, plain, encrypted) =
        (format!("{folder}/{number}"), format!("plain_{number}"), format!("encrypted_{number}"));
    stage.create_repository(&folder, &plain, false).await?;
    stage.create_repository(&folder, &encrypted, true).await?;
    let restic = match peer {
        Some(peer) => Some(Restic::init(peer, store, &folder, stage.files.clone(), stage.home, stage.limit()).await?),
        None => None,
    };
    let mut order = vec![Contender::Plain, Contender::Encrypted];
    order.extend(restic.as_ref().map(|_| Contender::Restic));
    let first = number as usize % order.len();
    order.rotate_left(first);
    for step in [Step::Backup, Step::Verify, Step::Restore] {
        for contender in order.iter().copied() {
            common::settle().await?;
            let cpu = Cpu::now(&stage.state.processes);
            let repository = if contender == Contender::Encrypted { &encrypted } else { &plain };
            let took = match (step, restic.as_ref().filter(|_| contender == Contender::Restic)) {
                (Step::Backup, Some(restic)) => restic.backup().await?,
                (Step::Verify, Some(restic)) => restic.check().await?,
                // Skip restic's restore, because no entry of `TARGETS` uses its time.
                (Step::Restore, Some(_)) => continue,
                (Step::Backup, None) => stage.backup(repository).await?,
                (Step::Verify, None) => stage.verify(repository).await?,
                (Step::Restore, None) => stage.restore(repository).await?,
            };
            let cpu = Cpu::now(&stage.state.processes).since(&cpu).shown(stage.bytes);
            let rate = stage.bytes as f64 / 1e6 / took.as_secs_f64();
            report::figure(&name(step, contender), &format!("{:.3} s, {rate:.1} MB/s, {cpu}", took.as_secs_f64()));
            times.entry((step, contender)).or_default().push(took);
            if step == Step::Restore {
                stage.drop_restored(repository, number == 0).await?;
            }
        }
    }
    stage.drop_repository(&plain).await?;
    stage.drop_repository(&encrypted).await?;
    store.delete(&folder, true).await
}

fn summarize(stage: &Stage<'_>, times: &Times) {
    progress::chapter("result");
    for ((step, contender), rounds) in times {
        report::times(&name(*step, *contender), rounds);
    }
    for (step, one, other, bound) in TARGETS {
        if let (Some(ours), Some(theirs)) = (times.get(&(step, one)), times.get(&(step, other))) {
            let what = format!("rate, {} / {}", name(step, one), name(step, other));
            report::target(&what, report::time_ratio(theirs, ours), Target::AtLeast(bound));
        }
    }
    if times.contains_key(&(Step::Backup, Contender::Restic)) {
        print_connections();
    }
    stage.peaks.print();
}
