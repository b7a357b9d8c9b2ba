//! Maps each task type to its handler and its concurrency limit, with one exhaustive match each.

pub use crate::compat::in_dispatch::*;
use crate::config::Config;
use crate::limits::DISK_CHECK_TIMEOUT;
use crate::tablet::{Disk, TabletStore};
use crate::task::{self, TaskContext};
use crate::{repair, snapshot, transfer};
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::{Error, ErrorKind, Result, background};
use coffer_store::requests::{Activity, URGENT_TASK_SUFFIX};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The task kinds (id prefixes) that belong to a backup or restore job, except "release".
pub(super) const JOB_KINDS: [&str; 6] = ["snapshot", "upload", "unlink", "prepare", "download", "activate"];

/// A class of tasks that share a concurrency limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Short tasks on tablets: publish, discard, drop, activate, release, unlink, and emptying the trash.
    Tablets,
    /// Making snapshots, preparing restores, and estimating uploads.
    Snapshots,
    Uploads,
    /// Downloads and verifications.
    Downloads,
    /// Replica copies from other backends.
    Clones,
}

#[derive(Debug)]
pub struct Lanes {
    tablets: Arc<Semaphore>,
    snapshots: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
    /// Verifications and drills, so that a restore never waits for work of a low priority.
    background_downloads: Arc<Semaphore>,
    /// Downloads without a repository. They copy from other backends while the long downloads are running.
    peer_copies: Arc<Semaphore>,
    clones: Arc<Semaphore>,
}

impl Lanes {
    pub fn new(config: &Config) -> Lanes {
        let lane = |workers| Arc::new(Semaphore::new(workers));
        Lanes {
            tablets: lane(config.publish_workers),
            snapshots: lane(config.snapshot_workers),
            uploads: lane(config.upload_workers),
            downloads: lane(config.download_workers),
            background_downloads: lane(config.download_workers),
            peer_copies: lane(config.download_workers),
            clones: lane(config.clone_workers),
        }
    }

    pub(super) fn of_work(&self, work: &Work) -> Arc<Semaphore> {
        match lane(work) {
            Lane::Downloads if yields_to_users(work) => self.background_downloads.clone(),
            _ if matches!(work, Work::Download(work) if work.storage.is_none()) => self.peer_copies.clone(),
            lane => self.of(lane),
        }
    }

    pub fn of(&self, lane: Lane) -> Arc<Semaphore> {
        match lane {
            Lane::Tablets => self.tablets.clone(),
            Lane::Snapshots => self.snapshots.clone(),
            Lane::Uploads => self.uploads.clone(),
            Lane::Downloads => self.downloads.clone(),
            Lane::Clones => self.clones.clone(),
        }
    }
}

pub fn lane(work: &Work) -> Lane {
    match work {
        Work::Publish(_)
        | Work::Discard(_)
        | Work::Drop(_)
        | Work::Activate(_)
        | Work::Release(_)
        | Work::Unlink(_)
        | Work::CleanTrash(_) => Lane::Tablets,
        Work::MakeSnapshot(_) | Work::PrepareRestore(_) | Work::Estimate(_) => Lane::Snapshots,
        Work::Upload(_) => Lane::Uploads,
        Work::Download(_) | Work::CheckPacks(_) => Lane::Downloads,
        Work::Clone(_) => Lane::Clones,
    }
}

/// Id prefixes ("<kind>/<job or tablet>/") of the running tasks that must be cancelled before `work` starts. A new
/// leader does not know every task that its predecessor started. After a release, no task may still write for the job,
/// and two snapshot tasks would collide in one directory.
pub fn superseded_prefixes(work: &Work) -> Vec<String> {
    match work {
        // A pending removal of a surplus replica must not finish after the new copy is made.
        Work::Clone(work) => ["clone", "surplus"].map(|kind| format!("{kind}/{}/", work.tablet_id)).into(),
        Work::Release(work) => JOB_KINDS.iter().map(|kind| format!("{kind}/{}/", work.job_id)).collect(),
        Work::MakeSnapshot(work) => vec![format!("snapshot/{}/", work.job_id)],
        Work::Publish(_)
        | Work::Discard(_)
        | Work::Drop(_)
        | Work::Activate(_)
        | Work::PrepareRestore(_)
        | Work::Upload(_)
        | Work::Estimate(_)
        | Work::CheckPacks(_)
        | Work::Unlink(_)
        | Work::Download(_)
        | Work::CleanTrash(_) => Vec::new(),
    }
}

/// Whether the task runs at a low priority. A restore does not, unless it is a drill's, because users are waiting for it.
/// Nor does the last upload of a cutover.
fn yields_to_users(work: &Work) -> bool {
    match work {
        Work::Upload(work) => {
            !work.storage.as_ref().is_some_and(|storage| storage.task_id.ends_with(URGENT_TASK_SUFFIX))
        }
        Work::CheckPacks(_) => true,
        Work::Download(work) => {
            work.storage.as_ref().is_some_and(|storage| Activity::of_task(&storage.task_id) == Activity::Drill)
        }
        _ => false,
    }
}

/// Runs a task. If it fails while a disk has failed, the error becomes transient, so that it is retried without that
/// disk.
pub async fn run(ctx: &TaskContext, work: Work) -> Result<Output> {
    let disks: Vec<Arc<Disk>> = ctx.store.usable_disks().cloned().collect();
    let outcome = if yields_to_users(&work) {
        let ctx = ctx.clone();
        background::run(Box::pin(async move { execute(&ctx, work).await })).await
    } else {
        execute(ctx, work).await
    };
    let error = match outcome {
        Err(error) if error.kind() != ErrorKind::Cancelled => error,
        other => return other,
    };
    let look = fault_of(&disks, &ctx.store, DISK_CHECK_TIMEOUT);
    let fault = ctx.cancel.run_until_cancelled(look).await.flatten();
    Err(fault.map_or(error, |fault| Error::unavailable(format!("a data directory failed meanwhile: {fault}"))))
}

/// Probes the disks and returns the fault of the first failed one in `disks`. Only one probe runs at a time, and all
/// tasks that failed before it share its result, so a hung disk or a repository outage ties up at most one thread.
async fn fault_of(disks: &[Arc<Disk>], store: &Arc<TabletStore>, within: Duration) -> Option<String> {
    let failed = Instant::now();
    let look = async {
        let (mut last, store) = (Arc::clone(&store.last_disk_probe).lock_owned().await, Arc::clone(store));
        if last.is_some_and(|last| last > failed) {
            return Ok(());
        }
        let look = move || {
            let begun = Instant::now();
            store.probe_usable_disks();
            *last = Some(begun);
        };
        tokio::task::spawn_blocking(look).await
    };
    // Even if the probe timed out, use the faults known so far.
    let _ = tokio::time::timeout(within, look).await;
    disks.iter().find_map(|disk| disk.fault())
}

async fn execute(ctx: &TaskContext, work: Work) -> Result<Output> {
    match work {
        Work::Publish(work) => task::publish::run(ctx, work).await,
        Work::Discard(work) => task::discard::run(ctx, work).await,
        Work::Drop(work) => task::drop_tablets::run(ctx, work).await,
        Work::MakeSnapshot(work) => snapshot::make::run(ctx, work).await,
        Work::Upload(work) => transfer::upload::run(ctx, work).await,
        Work::Estimate(work) => transfer::estimate::run(ctx, work).await,
        Work::CheckPacks(work) => transfer::verify::run(ctx, work).await,
        Work::Release(work) => snapshot::release::run(ctx, work).await,
        Work::Unlink(work) => snapshot::release::unlink(ctx, work).await,
        Work::PrepareRestore(work) => transfer::prepare::run(ctx, work).await,
        Work::Download(work) => transfer::download::run(ctx, work).await,
        Work::Activate(work) => transfer::activate::run(ctx, work).await,
        Work::Clone(work) => repair::clone::run(ctx, work).await,
        Work::CleanTrash(_) => task::clean_trash::run(ctx).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::ProgressSink;
    use coffer_proto::v1;
    use std::path::PathBuf;
    use tokio_util::sync::CancellationToken;

    fn context(roots: &[PathBuf]) -> TaskContext {
        TaskContext {
            id: "prepare/1/1".to_owned(),
            cluster_id: String::new(),
            backend_id: 1,
            store: TabletStore::open(roots).unwrap(),
            config: Arc::new(Config::default()),
            progress: ProgressSink::default(),
            cancel: CancellationToken::new(),
        }
    }

    fn too_much() -> Work {
        Work::PrepareRestore(v1::PrepareRestore { job_id: 1, bytes: u64::MAX, tablets: 1 })
    }

    #[tokio::test]
    async fn a_hung_disk_probe_does_not_block_task_completion() {
        let dir = tempfile::tempdir().unwrap();
        let (root, aside) = (dir.path().join("a"), dir.path().join("aside"));
        let store = context(std::slice::from_ref(&root)).store;
        std::fs::rename(&root, &aside).unwrap();
        // Simulate a disk probe that hangs.
        let hangs = store.last_disk_probe.lock().await;
        assert_eq!(fault_of(store.disks(), &store, Duration::from_millis(1)).await, None);
        drop(hangs);
        assert!(fault_of(store.disks(), &store, DISK_CHECK_TIMEOUT).await.is_some());
    }

    #[tokio::test]
    async fn a_task_that_hit_a_failing_disk_is_retryable() {
        let dir = tempfile::tempdir().unwrap();
        let roots = ["a", "b"].map(|name| dir.path().join(name));
        let ctx = context(&roots);
        assert_eq!(run(&ctx, too_much()).await.unwrap_err().kind(), ErrorKind::NoSpace);
        std::fs::rename(&roots[0], dir.path().join("aside")).unwrap();
        let error = run(&ctx, too_much()).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Unavailable && error.message().contains("/a"), "{error}");
        assert_eq!(run(&ctx, too_much()).await.unwrap_err().kind(), ErrorKind::NoSpace);
    }

    #[test]
    fn an_upload_yields_to_users_unless_it_is_urgent() {
        let upload = |task_id: String| {
            let storage = Some(coffer_proto::v1::StorageSpec { task_id, ..Default::default() });
            Work::Upload(coffer_proto::v1::UploadSnapshot { storage, ..Default::default() })
        };
        assert!(yields_to_users(&upload("upload/7/1".to_owned())));
        assert!(!yields_to_users(&upload(format!("upload/7/1{URGENT_TASK_SUFFIX}"))));
    }

    #[test]
    fn a_download_yields_to_users_only_in_a_drill() {
        let download = |task_id: &str| {
            let storage = Some(coffer_proto::v1::StorageSpec { task_id: task_id.to_owned(), ..Default::default() });
            Work::Download(coffer_proto::v1::DownloadTablets { storage, ..Default::default() })
        };
        assert!(yields_to_users(&download("drill/download/7/1")));
        assert!(!yields_to_users(&download("download/7/1")));
        let lanes = Lanes::new(&Config { download_workers: 1, ..Config::default() });
        let _drill = lanes.of_work(&download("drill/download/7/1")).try_acquire_owned().unwrap();
        assert_eq!(lanes.of_work(&download("download/8/1")).available_permits(), 1);
    }
}
