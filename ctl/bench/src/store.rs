//! Times uploads and downloads of the same files with Coffer's store (directly and through a broker) and with common
//! external tools. The clients run one after another against the same server.
//!
//! Uploads read from the page cache, and downloads are timed with and without a final sync. Outside the timed section,
//! every upload of an external tool is listed, and every download is compared with the original.

mod data;
mod leg;
mod ours;
pub(crate) mod peers;
mod streams;
pub(crate) mod transfers;

use crate::cli::StoreBenchArgs;
use crate::common::{median, print_settings, seconds};
use crate::files::Amount;
use coffer_ctl::cluster::process::{Identity, find_program};
use coffer_ctl::{interrupt, screen};
use coffer_proto::v1::StorageSpec;
use coffer_stdx::error::Context;
use coffer_stdx::{Result, fsx};
use coffer_store::{LocalAccess, Store};
use data::{Files, Workload};
use leg::Contender;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use transfers::Transfers;

const BROKER_TIMEOUT: Duration = Duration::from_secs(30);

/// A broker started for the benchmark; terminated on drop.
struct Broker {
    address: String,
    process: Child,
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Broker {
    fn start(dir: &Path, budget_mib: u64) -> Result<Broker> {
        let port = || std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
        let (address, http) = (port()?.to_string(), port()?.to_string());
        let config = dir.join("broker.toml");
        let roots = dir.display();
        let text = format!(
            "listen = \"{address}\"\nhttp_listen = \"{http}\"\nmemory_budget_mib = {budget_mib}\nlocal_roots = [\"{roots}\"]\n\
             [log]\nlevel = \"warn\"\n"
        );
        std::fs::write(&config, text).context(|| format!("write {}", config.display()))?;
        let mut command = Command::new(find_program("coffer-broker")?);
        let process = command.arg("--config").arg(&config).stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        Ok(Broker { address, process: process.context(|| "start coffer-broker")? })
    }

    fn identity(&self) -> Identity {
        Identity::of(self.process.id())
    }
}

#[derive(Debug, Default)]
struct Times {
    up: Vec<Duration>,
    down: Vec<Duration>,
    down_synced: Vec<Duration>,
}

type TimesSelector = fn(&Times) -> &Vec<Duration>;

pub(crate) async fn run(args: &StoreBenchArgs) -> Result<()> {
    let dir = args.dir.join(format!("coffer-bench-{}", std::process::id()));
    std::fs::create_dir_all(&dir).context(|| format!("create {}", dir.display()))?;
    let measured = interrupt::run_until_signal(measure(args, &dir)).await;
    fsx::remove(&dir)?;
    measured
}

async fn measure(args: &StoreBenchArgs, dir: &Path) -> Result<()> {
    let run = format!("bench-{}", std::process::id());
    let root = open(args, &[], dir)?;
    let broker = match &args.broker {
        Some(_) => None,
        None => Some(Broker::start(dir, args.broker_budget_mib)?),
    };
    let address = broker.as_ref().map(|broker| broker.address.clone()).or_else(|| args.broker.clone());
    let through = open(args, address.as_slice(), dir)?;
    reachable(&through).await?;
    let mut legs =
        vec![Contender::ours("coffer", Arc::clone(&root)), Contender::ours("coffer-broker", Arc::clone(&through))];
    let place = peers::PeerOptions {
        location: &args.storage.location,
        properties: &args.storage.properties,
        peers_dir: &args.peers_dir,
    };
    for peer in peers::find(&args.peers, &place)? {
        legs.push(Contender::peer(peer));
    }
    if args.files > 0 {
        let files = Files::make(&dir.join("big"), args.files, args.size.0)?;
        compare(args, &root, &legs, &Workload { files, streams: args.streams, run: format!("{run}/big") }).await?;
    }
    if args.small > 0 {
        let files = Files::make(&dir.join("small"), args.small, args.small_size.0)?;
        compare(args, &root, &legs, &Workload { files, streams: args.small_streams, run: format!("{run}/small") })
            .await?;
    }
    if args.many_streams > 0 {
        let broker = broker.as_ref().map(|broker| (broker.identity(), args.broker_budget_mib));
        streams::measure(&through, &format!("{run}/streams"), args.many_streams, broker).await?;
    }
    root.delete(&run, true).await
}

fn open(args: &StoreBenchArgs, brokers: &[String], dir: &Path) -> Result<Arc<dyn Store>> {
    let properties = args.storage.properties.iter().cloned().collect();
    let spec = StorageSpec {
        location: args.storage.location.clone(),
        properties,
        brokers: brokers.to_vec(),
        ..StorageSpec::default()
    };
    coffer_store::open(
        &spec,
        &LocalAccess { roots: vec![dir.to_owned(), PathBuf::from("/tmp")], ..LocalAccess::default() },
    )
}

async fn reachable(store: &Arc<dyn Store>) -> Result<()> {
    let deadline = Instant::now() + BROKER_TIMEOUT;
    loop {
        match store.children("").await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

async fn compare(args: &StoreBenchArgs, root: &Arc<dyn Store>, legs: &[Contender], load: &Workload) -> Result<()> {
    let dir = load.files.dir.parent().unwrap_or(&load.files.dir);
    let mut times: Vec<Times> = legs.iter().map(|_| Times::default()).collect();
    let transfers = Transfers {
        store: &**root,
        source: &load.files.dir,
        amount: Amount { files: load.files.count as u64, bytes: load.files.bytes },
        stored: args.storage.location.strip_prefix("file://").map(|dir| Path::new(dir).join(&load.run)),
        target: dir.join("down"),
        cluster: &[],
        limit: Duration::MAX,
    };
    let mut chosen = Vec::new();
    for leg in legs {
        chosen.push(leg.choose_streams(&transfers, load).await?);
    }
    for round in 0..args.rounds as usize {
        // Rotate the order each round, so that the same contender does not always run first.
        for turn in 0..legs.len() {
            let at = (round + turn) % legs.len();
            let leg = &legs[at];
            let folder = format!("{}/{}-{round}", load.run, leg.name());
            screen::stderr_line(&format!(
                "round {} of {}: {} {}",
                round + 1,
                args.rounds,
                leg.name(),
                load.files.describe()
            ));
            let up = leg.upload(&transfers, load, &folder, &chosen[at]).await;
            times[at].up.push(up.context(|| format!("{}: upload", leg.name()))?.synced);
            let down = leg.download(&transfers, load, &folder, &chosen[at]).await;
            let down = down.context(|| format!("{}: download", leg.name()))?;
            times[at].down.push(down.unsynced);
            times[at].down_synced.push(down.synced);
            load.files.compare(&transfers.target)?;
            transfers.remove(&folder).await?;
        }
    }
    print(legs, &times, load);
    let files = load.files.describe();
    let settings: Vec<Vec<String>> =
        legs.iter().zip(&chosen).flat_map(|(leg, streams)| streams.rows(leg.name(), &files)).collect();
    print_settings(&settings);
    Ok(())
}

fn print(legs: &[Contender], times: &[Times], load: &Workload) {
    let tables: [(&str, TimesSelector); 3] = [
        ("upload", |times| &times.up),
        ("download", |times| &times.down),
        ("download and sync", |times| &times.down_synced),
    ];
    for (what, of) in tables {
        let rate = |times: &Times| load.files.bytes as f64 / 1e6 / median(of(times)).as_secs_f64().max(1e-9);
        let best = legs.iter().zip(times).filter(|(leg, _)| leg.is_peer()).map(|(_, times)| rate(times));
        let best = best.fold(0.0, f64::max);
        let rows: Vec<Vec<String>> = legs
            .iter()
            .zip(times)
            .map(|(leg, times)| {
                let per_second = load.files.count as f64 / median(of(times)).as_secs_f64().max(1e-9);
                let ratio = if best > 0.0 { format!("{:.2}", rate(times) / best) } else { String::new() };
                let rates = [format!("{:.0} MB/s", rate(times)), format!("{per_second:.0} files/s")];
                [vec![leg.name().to_owned(), seconds(of(times))], rates.to_vec(), vec![ratio]].concat()
            })
            .collect();
        screen::line(&format!("\n{what} of {}", load.files.describe()));
        screen::line(&screen::table(&["who", "seconds", "median rate", "", "of best peer"], &rows));
    }
}
