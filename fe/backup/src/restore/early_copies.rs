//! Lets the further replicas of a tablet copy it as soon as the first one has it, while that one's task is still downloading.
//!
//! This only saves time. Each replica's own task still follows, and finds the copied tablets finished. So a failure here is
//! not reported, and a copy never falls back to the repository.

use crate::job::action::Key;
use crate::job::placement::Placement;
use crate::job::progress::JobProgress;
use crate::job_context::JobContext;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::Result;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The reader is asked for its finished tablets after a twentieth of the time that it has run, within these limits.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// The tablets that were copied ahead of each task. The first tablet of a batch has the size of all, and the others 0.
#[derive(Default)]
pub(super) struct EarlyCopies(Mutex<BTreeMap<u32, BTreeMap<TabletId, u64>>>);

impl EarlyCopies {
    fn copied(&self) -> MutexGuard<'_, BTreeMap<u32, BTreeMap<TabletId, u64>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The bytes that no task counts yet, because theirs has not started.
    pub(super) fn bytes(&self, done: &[u32], progress: &JobProgress) -> u64 {
        let copied = self.copied();
        copied.iter().filter(|(task, _)| is_waiting(**task, done, progress)).flat_map(|(_, all)| all.values()).sum()
    }

    /// Runs beside the task `reader`, whose request is `work`, until it is dropped.
    pub(super) async fn follow(
        &self,
        job: &JobContext,
        placement: &Placement,
        reader: u32,
        work: v1::DownloadTablets,
    ) -> ! {
        let (began, backend) = (Instant::now(), placement.backend(reader));
        let mut open = BTreeSet::from_iter(work.tablets.iter().map(|tablet| tablet.tablet_id));
        open.retain(|tablet| placement.followers(reader, TabletId(*tablet)).next().is_some());
        while !open.is_empty() {
            tokio::time::sleep((began.elapsed() / 20).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
            let mut by_task: BTreeMap<u32, Vec<v1::RestoreTablet>> = BTreeMap::new();
            let finished = finished(job, backend, &open).await.unwrap_or_default();
            for tablet in work.tablets.iter().filter(|tablet| finished.contains(&tablet.tablet_id)) {
                open.remove(&tablet.tablet_id);
                for task in placement.followers(reader, TabletId(tablet.tablet_id)) {
                    by_task.entry(task).or_default().push(tablet.clone());
                }
            }
            let template = v1::DownloadTablets { tablets: Vec::new(), ..work.clone() };
            let copy = |(task, tablets)| {
                self.copy(
                    job,
                    (backend, placement.backend(task)),
                    task,
                    v1::DownloadTablets { tablets, ..template.clone() },
                )
            };
            for error in join_all(by_task.into_iter().map(copy)).await.into_iter().filter_map(Result::err) {
                tracing::debug!(job = job.id.0, %error, "tablets were not copied ahead of their task");
            }
        }
        std::future::pending().await
    }

    async fn copy(
        &self,
        job: &JobContext,
        (from, to): (BackendId, BackendId),
        task: u32,
        mut work: v1::DownloadTablets,
    ) -> Result<()> {
        let (context, peer) = (&job.context, job.context.backend(from)?.address());
        let progress = context.shared.board.job(job.id).unwrap_or_default();
        let mut known = self.copied().get(&task).cloned().unwrap_or_default();
        work.tablets.retain(|tablet| known.remove(&TabletId(tablet.tablet_id)).is_none());
        if work.tablets.is_empty() || !context.backends.alive(to) || !is_waiting(task, &[], &progress) {
            return Ok(());
        }
        work.tablets.iter_mut().for_each(|tablet| tablet.peer.clone_from(&peer));
        let tablets = Vec::from_iter(work.tablets.iter().map(|tablet| TabletId(tablet.tablet_id)));
        let id = format!("download/{}/{task}/early-{}", job.id, context.backends.unique());
        if let Some(Output::Downloaded(mut done)) = context.backends.run(to, id, Work::Download(work)).await? {
            let sizes = tablets.into_iter().map(|tablet| (tablet, std::mem::take(&mut done.bytes)));
            self.copied().entry(task).or_default().extend(sizes);
        }
        Ok(())
    }
}

fn is_waiting(task: u32, done: &[u32], progress: &JobProgress) -> bool {
    done.binary_search(&task).is_err() && !progress.tasks.get(&Key::Download(task)).is_some_and(|task| task.running)
}

/// Those of the `tablets` that a backend has downloaded.
async fn finished(job: &JobContext, backend: BackendId, tablets: &BTreeSet<u64>) -> Result<BTreeSet<u64>> {
    let mut request = v1::RestoredTablets::default();
    (request.job_id, request.tablet_ids) = (job.id.0, tablets.iter().copied().collect());
    let ask = async |channel| v1::resume_client::ResumeClient::new(channel).find_downloaded(request).await;
    let reply = job.context.backends.call(&job.context.backend(backend)?, ask).await?;
    Ok(reply.into_inner().tablet_ids.into_iter().collect())
}
