//! Passes the repository that a BACKUP statement has opened on to its job, which saves a round trip.

use coffer_repo::Repository;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Bounds the handles of statements whose job was never created.
const MAX_HANDLES: usize = 16;

/// Open repositories by the pack prefix of their job.
#[derive(Debug, Clone, Default)]
pub(crate) struct Handover(Arc<Mutex<VecDeque<(String, Repository)>>>);

impl Handover {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(String, Repository)>> {
        // Poisoning is harmless: a job without a handle opens the repository itself.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn put(&self, pack_prefix: String, repository: Repository) {
        // On a file system, only opening finds a broker that has the repository mounted.
        if !repository.may_be_mount_point() {
            let mut handles = self.lock();
            handles.push_front((pack_prefix, repository));
            handles.truncate(MAX_HANDLES);
        }
    }

    pub(crate) fn take(&self, pack_prefix: &str) -> Option<Repository> {
        let mut handles = self.lock();
        let at = handles.iter().position(|(job, _)| job == pack_prefix)?;
        handles.remove(at).map(|(_, repository)| repository)
    }
}
