//! Fences off requests from deposed leaders. The term is checked before a request is served, and again at the end of a
//! write's body, so that a deposed leader's object never becomes visible.
//!
//! A frontend that wakes from a pause may not know yet that it was replaced. Backend requests carry no term: backends
//! reject tasks from older leaders themselves, and a new leader reissues the tasks that are already running. Nothing is
//! persisted; after a broker restart, the leader's first ping restores the term.

use coffer_proto::v1::{LeaderMark, StorageSpec};
use coffer_stdx::{Error, Result};
use coffer_store::ByteStream;
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum number of clusters whose terms are tracked. A broker normally serves only a few.
const MAX_CLUSTERS: usize = 1_024;

/// The highest leader term seen for each cluster. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Fences {
    latest: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Fences {
    /// Rejects a term lower than the highest seen, and records a higher one.
    pub fn check(&self, mark: &LeaderMark) -> Result<()> {
        // Nothing panics while it holds the lock.
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.len() >= MAX_CLUSTERS && !latest.contains_key(&mark.cluster_id) {
            latest.clear();
        }
        let known = latest.entry(mark.cluster_id.clone()).or_default();
        if mark.term < *known {
            return Err(Error::not_leader(format!(
                "rejected a request from a former leader (term {} of cluster {}, current term {known})",
                mark.term, mark.cluster_id
            )));
        }
        *known = mark.term;
        Ok(())
    }

    /// Applies [`Fences::check`] if the request carries a leader's term.
    pub fn admit(&self, spec: Option<&StorageSpec>) -> Result<()> {
        spec.and_then(|spec| spec.leader.as_ref()).map_or(Ok(()), |mark| self.check(mark))
    }

    /// Wraps `body` so that it ends in an error if a newer leader has appeared in the meantime.
    pub fn guarded(&self, body: ByteStream, spec: Option<&StorageSpec>) -> ByteStream {
        let Some(mark) = spec.and_then(|spec| spec.leader.clone()) else { return body };
        let fences = self.clone();
        let last = stream::once(async move { fences.check(&mark) });
        body.chain(last.filter_map(|checked| async { checked.err().map(Err) })).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use coffer_stdx::ErrorKind;

    fn mark(cluster_id: &str, term: u64) -> LeaderMark {
        LeaderMark { cluster_id: cluster_id.to_owned(), term }
    }

    fn spec(term: u64) -> StorageSpec {
        StorageSpec { leader: Some(mark("c", term)), ..StorageSpec::default() }
    }

    #[test]
    fn older_terms_are_rejected_per_cluster() {
        let fences = Fences::default();
        for (cluster, term) in [("c", 5), ("c", 5), ("d", 1), ("c", 6)] {
            fences.check(&mark(cluster, term)).unwrap();
        }
        let refused = fences.clone().admit(Some(&spec(5))).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::NotLeader);
        assert_eq!(refused.message(), "rejected a request from a former leader (term 5 of cluster c, current term 6)");
        fences.admit(Some(&StorageSpec::default())).unwrap();
        fences.admit(None).unwrap();
    }

    #[test]
    fn the_number_of_tracked_clusters_is_bounded() {
        let fences = Fences::default();
        for n in 0..=MAX_CLUSTERS {
            fences.check(&mark(&n.to_string(), 9)).unwrap();
        }
        assert_eq!(fences.latest.lock().unwrap().len(), 1);
    }

    #[tokio::test]
    async fn a_write_fails_if_a_newer_leader_appears() {
        let fences = Fences::default();
        let body = || stream::iter([Ok(Bytes::from_static(b"x"))]).boxed();
        fences.admit(Some(&spec(3))).unwrap();
        let ended = |spec: StorageSpec| fences.guarded(body(), Some(&spec)).collect::<Vec<_>>();
        assert_eq!(ended(spec(3)).await.len(), 1);
        let overtaken = ended(spec(3));
        fences.check(&mark("c", 4)).unwrap();
        let overtaken = overtaken.await;
        assert!(overtaken.len() == 2 && overtaken[1].is_err());
        assert_eq!(ended(StorageSpec::default()).await.len(), 1);
    }
}
