//! Spreads tablets over their replicas, and asks another replica, or asks again later, if one fails.

use super::call;
use super::read::Read;
use crate::context::Context;
use crate::job::retry_policy::is_transient;
use coffer_fe_meta::state::State;
use coffer_proto::ids::BackendId;
use coffer_proto::scan::CHECKSUM_TABLETS;
use coffer_proto::v1;
use coffer_stdx::{Error, Result};
use coffer_table::checksum::Sums;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A request ends after this many bytes of table definitions.
const REQUEST_BYTES: usize = 2 << 20;

/// A tablet without a result.
#[derive(Debug)]
struct Pending {
    /// Its position in the reads, and in that read's tablets.
    read: usize,
    tablet: usize,
    /// The replicas that have failed since it last waited.
    failures: Vec<(BackendId, Error)>,
    /// When it first had to wait for a replica.
    waiting_since: Option<Instant>,
}

/// What a backend has answered. The channel for these holds at most one for each tablet.
type Answers = Vec<(Pending, BackendId, Result<Sums>)>;

/// Calls `each` once for every tablet, with its position in `reads` and in that read. A tablet whose replicas are
/// unreachable waits for `patience`. If `each` fails, the backends stop.
pub(crate) async fn compute(
    context: &Context,
    reads: &[Read],
    patience: Duration,
    mut each: impl FnMut(usize, usize, Result<Sums>) -> Result<()> + Send,
) -> Result<()> {
    // A standby's next pass must not erase the tablets meanwhile.
    let _reading = context.meta.view(|state| context.backends.queries().begin(state));
    let pending = |read, tablet| Pending { read, tablet, failures: Vec::new(), waiting_since: None };
    let all = reads.iter().enumerate().flat_map(|(at, read)| (0..read.tablets.len()).map(move |tablet| (at, tablet)));
    let mut due = Vec::from_iter(all.map(|(read, tablet)| pending(read, tablet)));
    let ((sender, mut answers), mut calls) = (unbounded::<Answers>(), FuturesUnordered::new());
    let (mut left, mut waiting, mut retry_at) = (due.len(), Vec::new(), Instant::now());
    while left > 0 {
        let state = context.meta.view(State::clone);
        let is_usable = |backend| context.backends.alive(backend) && !state.recovery.awaits(backend);
        let (assigned, exhausted) =
            assign(std::mem::take(&mut due), |one| reads[one.read].replicas(&state, one.tablet), is_usable);
        calls.extend(
            assigned.into_iter().map(|(backend, all)| ask(context, reads, backend, all, sender.clone()).boxed()),
        );
        for mut one in exhausted {
            let error = one.error(&reads[one.read], &state);
            if is_transient(error.kind()) && one.waiting_since.get_or_insert_with(Instant::now).elapsed() < patience {
                if waiting.is_empty() {
                    tracing::info!(%error, "a tablet's checksum failed and will be asked for again");
                    retry_at = Instant::now() + RETRY_INTERVAL;
                }
                waiting.push(Pending { failures: Vec::new(), ..one });
            } else {
                left -= 1;
                each(one.read, one.tablet, Err(error))?;
            }
        }
        drop(state);
        tokio::select! {
            biased;
            () = std::future::ready(()), if left == 0 => {}
            Some(answered) = answers.next() => {
                for (mut one, backend, answer) in answered {
                    match answer {
                        Ok(sums) => {
                            left -= 1;
                            each(one.read, one.tablet, Ok(sums))?;
                        }
                        Err(error) => {
                            one.failures.push((backend, error));
                            due.push(one);
                        }
                    }
                }
            }
            () = sleep_until(retry_at), if !waiting.is_empty() => due.append(&mut waiting),
            Some(()) = calls.next() => {}
        }
    }
    Ok(())
}

/// Gives each tablet to the least busy of its usable replicas that have not failed. Also returns those without one. Pure.
fn assign<'a>(
    due: Vec<Pending>,
    replicas: impl Fn(&Pending) -> &'a [BackendId],
    is_usable: impl Fn(BackendId) -> bool,
) -> (BTreeMap<BackendId, Vec<Pending>>, Vec<Pending>) {
    let (mut assigned, mut exhausted) = (BTreeMap::<BackendId, Vec<Pending>>::new(), Vec::new());
    for one in due {
        let untried = replicas(&one).iter().copied().filter(|id| one.failures.iter().all(|(failed, _)| failed != id));
        match untried.filter(|id| is_usable(*id)).min_by_key(|id| assigned.get(id).map_or(0, Vec::len)) {
            Some(backend) => assigned.entry(backend).or_default().push(one),
            None => exhausted.push(one),
        }
    }
    (assigned, exhausted)
}

impl Pending {
    /// Why no replica has answered. The error is transient if one of them may still do so.
    fn error(&self, read: &Read, state: &State) -> Error {
        let cause = |backend: &BackendId| match self.failures.iter().find(|(failed, _)| failed == backend) {
            Some((_, error)) => error.clone(),
            None => Error::unavailable(format!(
                "backend {backend} is not alive, or not yet reconciled after a metadata recovery"
            )),
        };
        let (id, causes) =
            (read.tablets[self.tablet].id, Vec::from_iter(read.replicas(state, self.tablet).iter().map(cause)));
        let Some(first) = causes.iter().find(|error| is_transient(error.kind())).or(causes.first()) else {
            return Error::unavailable(format!("tablet {id} has no replica"));
        };
        let texts = Vec::from_iter(causes.iter().map(Error::message)).join("; ");
        Error::new(first.kind(), format!("no replica of tablet {id} can be read: {texts}"))
    }
}

/// Sends a backend's tablets in consecutive requests, and passes on exactly one answer for each.
async fn ask(
    context: &Context,
    reads: &[Read],
    backend: BackendId,
    all: Vec<Pending>,
    answers: UnboundedSender<Answers>,
) {
    let mut all = all.into_iter().peekable();
    while all.peek().is_some() {
        let (mut request, mut asked, mut bytes) = (v1::ComputeChecksums::default(), Vec::new(), 0);
        while let Some(read) =
            all.peek().map(|one| one.read).filter(|_| asked.len() < CHECKSUM_TABLETS && bytes < REQUEST_BYTES)
        {
            let same = Vec::from_iter(
                std::iter::from_fn(|| all.next_if(|one| one.read == read)).take(CHECKSUM_TABLETS - asked.len()),
            );
            request.scans.push(reads[read].scan(same.iter().map(|one| one.tablet)));
            bytes += reads[read].scan_bytes();
            asked.extend(same.into_iter().map(Some));
        }
        let deliver = |results: Vec<(usize, Result<Sums>)>| {
            let matched =
                results.into_iter().filter_map(|(at, result)| Some((asked.get_mut(at)?.take()?, backend, result)));
            answers.unbounded_send(matched.collect()).ok();
        };
        let error = call::ask(context, backend, request, deliver).await.err();
        let error =
            error.unwrap_or_else(|| Error::unavailable(format!("backend {backend} did not answer for the tablet")));
        answers
            .unbounded_send(asked.into_iter().flatten().map(|one| (one, backend, Err(error.clone()))).collect())
            .ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tablets_are_spread_over_the_usable_replicas_that_have_not_failed() {
        let replicas = [1, 2, 3].map(BackendId);
        let tablet = |(tablet, failed): (usize, &[u64])| Pending {
            read: 0,
            tablet,
            failures: failed.iter().map(|id| (BackendId(*id), Error::conflict("merged"))).collect(),
            waiting_since: None,
        };
        let due = [&[][..], &[], &[], &[1], &[1, 2]].into_iter().enumerate().map(tablet).collect();
        let (assigned, exhausted) = assign(due, |_| &replicas, |backend| backend != BackendId(3));
        let positions = |all: &Vec<Pending>| Vec::from_iter(all.iter().map(|one| one.tablet));
        assert_eq!(Vec::from_iter(assigned.values().map(positions)), [[0, 2], [1, 3]]);
        assert_eq!(positions(&exhausted), [4]);
    }
}
