//! Keeps what an interrupted backup has uploaded for the next one, and removes it once that is over.

use crate::delete::collector::Collector;
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId};
use crate::protect::lease::{Lease, NewSnapshot, Remover};
use crate::read::ownership::{self, Evidence, Owner, Surveyed};
use crate::repository::Repository;
use coffer_stdx::{Error, Result};

fn owner(job: PackPrefix) -> Owner {
    Owner::Job(Evidence { jobs: [job].into(), ..Evidence::default() })
}

impl Repository {
    /// Replaces the lease `name` of a backup that has ended without a snapshot, so that its uploads stay. Returns the size of its
    /// packs, and the newest of their modification times. `None` if they cannot be kept: there are none, the lease is gone, or the job has written its info.
    pub async fn keep_uploads(&self, name: &str, lease: &Lease) -> Result<Option<(u64, u64)>> {
        let Some(NewSnapshot { snapshot, pack_prefix }) = &lease.writes else {
            return Err(Error::bug(format!("the lease '{name}' is not that of a backup")));
        };
        let (objects, packs) = (self.objects_of(snapshot).await?, self.packs_of(&[*pack_prefix].into()).await?);
        let was_committed = objects.iter().any(|object| matches!(object.kind, ObjectKind::Info | ObjectKind::Drop));
        if was_committed || packs.is_empty() || !self.prolong_lease(name, lease).await? {
            return self.check_there().await.map(|()| None);
        }
        // A meta that outlives the lease would be reported as a snapshot that has lost its info.
        if objects.iter().any(|object| object.kind == ObjectKind::Meta) {
            let folder = self.survey(snapshot).await?;
            let own = ownership::decide(&folder, owner(*pack_prefix)).objects;
            let metas = own.iter().filter(|found| found.object.kind == ObjectKind::Meta);
            self.delete_all(metas.map(|found| self.layout.path_of(snapshot, &found.object)).collect()).await?;
        }
        Ok(packs
            .values()
            .map(|stat| stat.modified_ms)
            .max()
            .map(|ms| (packs.values().map(|stat| stat.bytes).sum(), ms)))
    }

    /// Deletes the uploads of an interrupted backup, except the packs that snapshots or other leases need. `remover` must list
    /// the job's lease as ended. Returns false, and deletes nothing, if the job has an info.
    pub async fn discard_uploads(&self, snapshot: &SnapshotId, job: PackPrefix, remover: &Remover) -> Result<bool> {
        let folder: Vec<Surveyed> = self.survey(snapshot).await?;
        let owned = ownership::decide(&folder, owner(job));
        if !owned.infos().is_empty() {
            return Ok(false);
        }
        let mut garbage = self.garbage_of(snapshot, &owned).await?;
        let mut collector = Collector::new(self, remover);
        let scan = collector.scan().await?;
        collector.mark(&scan, &mut garbage).await?;
        collector.sweep(&mut garbage).await.map(|()| true)
    }
}
