//! The prunes that are running on this frontend, for SHOW REPOSITORIES.

use coffer_proto::ids::RepositoryId;
use coffer_repo::PruneProgress;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

type Entries = Vec<(RepositoryId, Weak<PruneProgress>)>;

/// Clones share the same list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Prunes(Arc<Mutex<Entries>>);

impl Prunes {
    /// Lists a prune until the result is dropped.
    pub(crate) fn register(&self, repository: RepositoryId) -> Arc<PruneProgress> {
        let (progress, mut entries) = (Arc::default(), self.entries());
        entries.retain(|(_, progress)| progress.strong_count() > 0);
        entries.push((repository, Arc::downgrade(&progress)));
        progress
    }

    /// The progress of the oldest running prune of `repository`.
    pub(crate) fn progress(&self, repository: RepositoryId) -> Option<String> {
        let running = self.entries().iter().filter(|(id, _)| *id == repository).find_map(|(_, one)| one.upgrade());
        running.map(|progress| progress.to_string())
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        // Nothing panics while it holds the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prune_is_listed_for_its_repository_while_it_runs() {
        let prunes = Prunes::default();
        let running = prunes.register(RepositoryId(1));
        assert_eq!([1, 2].map(|id| prunes.progress(RepositoryId(id))), [Some("starting".to_owned()), None]);
        drop(running);
        assert_eq!(prunes.progress(RepositoryId(1)), None);
    }
}
