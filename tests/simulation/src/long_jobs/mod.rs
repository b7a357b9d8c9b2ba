//! A first backup, its copy, a verification and a recovery, each over a link that needs 4.6 days for the data, while every job
//! times out after one day. Nobody helps.
//!
//! The invariants are `duration` (work ends in about the time that the link allows), `traffic` (no byte is moved more often
//! than the faults explain), `health` and `rows`.

mod site;

use crate::cluster::{Cluster, Node, Role};
use crate::os::link::Link;
use crate::os::{bucket, events};
use crate::planted::thresholds;
use crate::sql::Client;
use crate::world::REPOSITORIES;
use crate::{lock, trace};
use anyhow::{Context, Result, ensure};
use futures::future::select;
use site::{DAY_MS, Site};
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::Ordering;

/// The time that the link needs for the data.
const LINK_MS: u64 = DAY_MS * 46 / 10;
const MAX_DURATION: f64 = 1.5;
/// Without faults, and relative to the data with what was loaded meanwhile.
const MAX_TRAFFIC: f64 = 1.15;
/// What a fault may add: the packs that three backends have in flight.
const TRAFFIC_PER_FAULT: f64 = 0.1;
/// A pass is spread over `verify_every`, even if the link is faster.
const PASS_MS: u64 = 7 * DAY_MS;
const POLL_MS: u64 = 3_000;

/// What a step has to move, the time that its link allows for that, and how often it may move each byte without faults.
struct Work {
    allowed_ms: u64,
    bytes: u64,
    max_traffic: f64,
}

struct Run {
    site: Site,
    data_bytes: u64,
}

fn cluster(name: &'static str, number: u8, root: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::new(name, number, root, 50)?;
    cluster.nodes.iter_mut().for_each(|node| node.options = format!("job_timeout_s = {}", DAY_MS / 1_000));
    Ok(cluster)
}

/// The size of the data files on one backend, which has a replica of every tablet.
fn data_bytes(cluster: &Cluster) -> Result<u64> {
    let (data, mut bytes) = (cluster.of(Role::Backend).next().context("a backend")?.dir.join("data"), 0);
    for tablet in std::fs::read_dir(data)? {
        for file in std::fs::read_dir(tablet?.path())?.collect::<Result<Vec<_>, _>>()? {
            bytes +=
                if file.path().extension().is_some_and(|kind| kind == "parquet") { file.metadata()?.len() } else { 0 };
        }
    }
    Ok(bytes)
}

fn has_snapshot(repository: &str) -> bool {
    bucket::named(repository).list("").iter().any(|one| one.path.contains("_shop_") && one.path.contains("/__info_"))
}

fn packs(repository: &str) -> Vec<String> {
    let paths = bucket::named(repository).list("").into_iter().map(|object| object.path);
    paths.filter(|path| path.contains("/packs/") && !path.contains("/archive/")).collect()
}

pub(crate) async fn run(root: &Path, seed: u64) -> Result<()> {
    thresholds::use_small_packs();
    let (first, second, site) = (cluster("a", 1, root)?, cluster("b", 2, root)?, Site::default());
    first.form().await?;
    events::sleep(6_000).await;
    site::create_repositories(&first.client()).await?;
    site.create_table(&first.client()).await?;
    let run = Run { site, data_bytes: data_bytes(&first)? };
    for bucket in REPOSITORIES.map(bucket::named) {
        for link in [&bucket.uplink, &bucket.downlink] {
            link.bytes_per_second.store(run.data_bytes * 1_000 / LINK_MS, Ordering::Relaxed);
        }
    }
    let has_faults = !seed.is_multiple_of(2);
    run.site.is_loading.set(true);
    let protecting =
        async { select(pin!(run.protect(&first)), pin!(run.site.keep_loading(first.client()))).await.factor_first().0 };
    run.under_faults(&first, has_faults, Box::pin(protecting)).await?;
    first.nodes.iter().for_each(Node::stop);
    second.form().await?;
    events::sleep(6_000).await;
    run.under_faults(&second, has_faults, Box::pin(run.recover(&second.client()))).await?;
    second.nodes.iter().for_each(Node::restart);
    events::sleep(15_000).await;
    run.site.check_rows(&second.client()).await
}

impl Run {
    async fn under_faults(
        &self,
        cluster: &Cluster,
        has_faults: bool,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let faults =
            async { if has_faults { self.site.keep_failing(cluster).await } else { std::future::pending().await } };
        let outcome = select(pin!(work), pin!(faults)).await.factor_first().0;
        REPOSITORIES.into_iter().for_each(|name| lock(&bucket::named(name).faults).refused_percent = 0);
        outcome
    }

    /// A backup or copy of the database. The rows that are loaded meanwhile give it no more time.
    fn database(&self) -> Work {
        Work {
            allowed_ms: LINK_MS,
            bytes: (self.data_bytes as f64 * self.site.growth()) as u64,
            max_traffic: MAX_TRAFFIC,
        }
    }

    /// A recovery, which comes after the loads of several weeks.
    fn grown_database(&self) -> Work {
        Work { allowed_ms: (LINK_MS as f64 * self.site.growth()) as u64, ..self.database() }
    }

    /// A pass over all packs of the copy, which include earlier versions of the rows and the archive.
    fn pass(&self) -> Work {
        let objects = bucket::named("offsite").list("");
        let bytes = objects.iter().filter(|object| object.path.contains("/packs/")).map(|object| object.bytes).sum();
        // Drills and the verification of new packs read beside a pass, and keep the link busy until it ends.
        Work { allowed_ms: PASS_MS.max(LINK_MS * bytes / self.data_bytes), bytes, max_traffic: MAX_DURATION }
    }

    /// Waits until `is_done`. `work` describes what is done meanwhile on `link`.
    async fn measure(
        &self,
        what: &str,
        link: &Link,
        work: fn(&Run) -> Work,
        mut is_done: impl AsyncFnMut() -> Result<bool>,
    ) -> Result<()> {
        let (site, moved) = (&self.site, || link.moved_bytes.load(Ordering::Relaxed));
        let (began_ms, before, faults, lost_ms) = (events::now(), moved(), site.faults.get(), site.lost_ms.get());
        loop {
            let (has_ended, faults) = (is_done().await?, site.faults.get() - faults);
            let Work { allowed_ms, bytes, max_traffic } = work(self);
            let duration = (events::now() - began_ms) as f64 / allowed_ms as f64;
            let traffic = (moved() - before) as f64 / bytes as f64;
            let figures = format!("{what}: {duration:.2} x the time, {traffic:.2} x the bytes, with {faults} faults");
            let excused = (site.lost_ms.get() - lost_ms) as f64 / allowed_ms as f64;
            ensure!(duration <= MAX_DURATION + excused, "duration: {figures}");
            ensure!(traffic <= max_traffic + TRAFFIC_PER_FAULT * faults as f64, "traffic: {figures}");
            if has_ended {
                trace::note(format_args!("{figures}"));
                trace::count(figures);
                return Ok(());
            }
            events::sleep(POLL_MS).await;
        }
    }

    async fn protect(&self, cluster: &Cluster) -> Result<()> {
        let (sql, [safe, offsite]) = (cluster.client(), REPOSITORIES.map(bucket::named));
        site::create_schedule(&sql, self.data_bytes).await?;
        sql.run("RUN BACKUP SCHEDULE hourly").await?;
        let mut has_shown_progress = false;
        let is_backed_up = async || {
            let rows = sql.rows("SHOW PROC '/protection'").await.unwrap_or_default();
            has_shown_progress |= rows.iter().flat_map(|row| row.values()).any(|cell| cell.contains("%), with about"));
            let is_safe = rows.iter().any(|row| row["Verdict"] == "SAFE");
            ensure!(has_snapshot("safe") || !is_safe, "health: there is no snapshot yet, but {rows:?}");
            Ok(has_snapshot("safe"))
        };
        self.measure("the first backup", &safe.uplink, Run::database, is_backed_up).await?;
        ensure!(has_shown_progress, "health: it never said how far the first backup was");
        self.measure("the first copy", &offsite.uplink, Run::database, async || Ok(has_snapshot("offsite"))).await?;
        let mut unread = packs("offsite");
        let is_read = async || {
            let reads = lock(&offsite.reads).clone();
            unread.retain(|pack| !reads.contains_key(pack) && offsite.stat(pack).is_ok());
            Ok(unread.is_empty())
        };
        self.measure("a verification of the copy", &offsite.downlink, Run::pass, is_read).await?;
        // The last rows reach the second repository with the archive or with the next runs.
        self.site.is_loading.set(false);
        events::sleep(DAY_MS).await;
        Ok(())
    }

    async fn recover(&self, sql: &Client) -> Result<()> {
        sql.run("CREATE REPOSITORY offsite WITH S3 ON LOCATION 's3://offsite'").await?;
        sql.run("RESTORE ALL DATABASES FROM offsite").await?;
        let is_restored = async || Ok(sql.rows("SHOW TABLES FROM shop").await.is_ok_and(|tables| !tables.is_empty()));
        self.measure("the recovery", &bucket::named("offsite").downlink, Run::grown_database, is_restored).await
    }
}
