//! End-to-end benchmark of BACKUP and RESTORE on a temporary cluster, against other tools that copy the same files to
//! the same storage in the same run. It covers many small tablets and hard links ([`small`]), large tablets ([`big`])
//! and each process's memory.
//!
//! Source files are in the page cache for all tools, and the backups in a local directory or `--server-dir` for none.
//! A backup's time includes making its objects durable, and a
//! restore's includes syncing and committing its files; other tools' downloads are timed with and without a final sync.
//! Each tool runs with its fastest concurrency, and fails the run unless its files arrive; these checks are untimed.
//! The cluster, the run's storage folder and all files are removed however the run ends.

mod big;
mod proxy;
mod report;
mod small;
mod stage;
mod tree;

use crate::cli::BackupBenchArgs;
use crate::common;
use crate::store::peers;
use coffer_ctl::cluster::state::Role;
use coffer_ctl::sql::{Login, Session};
use coffer_ctl::tour::load::Loader;
use coffer_ctl::{UpArgs, cluster, interrupt};
use coffer_stdx::Result;
use proxy::{Link, Proxy};
use report::Report;
use stage::{DATABASE, Stage};
use std::sync::Arc;
use std::time::Duration;

pub(crate) async fn run(args: &BackupBenchArgs) -> Result<()> {
    let mut properties = args.storage.properties.clone();
    let link = Link { latency: Duration::from_millis(args.latency), bytes_per_second: args.connection_rate.0 };
    let _proxy = Proxy::insert(link, &mut properties).await?;
    let place =
        peers::PeerOptions { location: &args.storage.location, properties: &properties, peers_dir: &args.peers_dir };
    // Report missing tools before creating anything.
    let mut peers = peers::find(&args.peers, &place)?;
    peers.iter_mut().for_each(|peer| peer.splits_files = args.compact);
    let up = UpArgs {
        dir: args.dir.clone(),
        frontends: 1,
        backends: args.backends,
        brokers: u16::from(!args.direct),
        port_base: args.port_base,
        repos: common::local_roots(&args.storage.location),
        timeout: common::UP_TIMEOUT_S,
    };
    let root = common::open_store(&args.storage.location, &args.storage.properties)?;
    // Compaction would merge the many small files that the hard-link measurement needs.
    let without_compaction = args.tablets > 0 && args.links > 0;
    let mut report = Report::new(Duration::from_secs(args.peer_limit));
    report.settings.extend(without_compaction.then(common::no_compaction_row));
    let (home, state) = cluster::create(&up, without_compaction).await?;
    let run = format!("bench-backup-{}", std::process::id());
    let measured = interrupt::run_until_signal(async {
        let login = Login::root(state.mysql()?);
        let http = &common::first(&state, Role::Frontend)?.addresses.http;
        let mut stage = Stage {
            args,
            home: &home,
            state: &state,
            loader: Loader::new(http, &login.user, &login.password, DATABASE)?,
            session: Session::new(login),
            root: Arc::clone(&root),
            run: run.clone(),
            peers,
            report,
        };
        stage.prepare(&properties).await?;
        if args.tablets > 0 {
            small::measure(&mut stage).await?;
        }
        if args.big.0 > 0 {
            big::measure(&mut stage).await?;
        }
        Ok(stage.report)
    })
    .await;
    let removed = root.delete(&run, true).await;
    cluster::destroy(&home, &state).await?;
    measured?.print();
    removed
}
