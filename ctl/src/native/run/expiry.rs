//! Expires snapshots in the vault, finishes interrupted drops, and frees their space and that of failed attempts.

use super::report::{Action, Fate};
use super::state::Run;
use super::succession::{Older, Successors};
use crate::native::retention::{self, Decision};
use crate::native::vault::{Catalog, Packs, Stored, common_blobs, markers};
use coffer_repo::log::Note;
use coffer_stdx::{ErrorKind, Result};
use std::collections::BTreeSet;

impl Run<'_> {
    /// Finishes the drops that were interrupted, so that a backup which is wanted again is stored under its own label.
    /// It replaces the catalog, and so must precede every step that remembers a position in it.
    pub(super) async fn finish_drops(&mut self) -> Result<()> {
        let blocks_label = self.source.heads.iter().any(|head| self.catalog.unpruned.contains(&head.label));
        if self.catalog.half_dropped.is_empty() && !blocks_label {
            return Ok(());
        }
        let may_delete = !self.markers.contains(markers::UNCONFIRMED) && self.vault.lock_refusal().is_none();
        for Stored { id, is_held, .. } in self.catalog.half_dropped.clone() {
            let subject = format!("the drop of snapshot {} was interrupted", id.label());
            if self.options.dry_run || !may_delete {
                self.report.warn(format!(
                    "{subject}, so it does not count as stored. A run that may delete finishes the drop"
                ));
                continue;
            }
            match self.vault.expire_snapshot(&id, &self.remover(), &|| Ok(())).await {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(_) if is_held => self.report.fail(format!(
                    "{subject}, and its hold keeps this run from finishing that. It does not count as stored; release it \
                     with `cofferctl repository hold --release`"
                )),
                Err(error) if error.kind() == ErrorKind::Conflict => {
                    self.report.warn(format!("{subject}, and cannot be finished yet: {error}. The next run tries again"));
                }
                Err(error) => self.report.fail(format!("{subject}, and cannot be finished: {error}. The next run tries again")),
                Ok(()) => {
                    self.report.warn(format!("{subject}; this run has finished it"));
                    self.log(Note::new("EXPIRE", id.label(), "Interrupted drop finished by cofferctl native vault".to_owned())).await;
                    self.catalog.has_leftovers = true;
                }
            }
        }
        if may_delete && !self.options.dry_run {
            // A failure must not keep new backups out of the vault. The prune at the end of the run reports it.
            self.prune().await.ok();
            self.catalog = Catalog::read(self.vault).await?;
        }
        Ok(())
    }

    pub(super) async fn expire(&mut self) -> Result<()> {
        let all = self.stored_series();
        let own = || all.values().flatten().map(|at| &self.catalog.stored[*at]);
        let may_need_others = |one: &&Stored| {
            !one.native.self_contained && !self.catalog.siblings(one).any(|copy| copy.native.self_contained)
        };
        if let Some(label) = own().find(may_need_others).map(|one| one.id.label().to_owned()) {
            self.report.fail(format!(
                "nothing was expired, because snapshot {label} is not understood and may need others. If it does not, move it \
                 out of the source and drop it with `cofferctl repository drop`"
            ));
            return Ok(());
        }
        let others = self.catalog.stored.iter().filter(|one| !one.is_dropped).count() - own().count();
        self.report.remark((others > 0).then(|| {
            format!(
                "retention skipped the snapshots from other repositories, or from an earlier one of this name: {others}"
            )
        }));
        for (database, series) in all {
            self.expire_database(&database, &series).await?;
        }
        Ok(())
    }

    /// `series` has positions in the catalog.
    async fn expire_database(&mut self, database: &(String, u64), series: &[usize]) -> Result<()> {
        let (mut confirmed, mut successors) = (BTreeSet::new(), Successors::new());
        let decisions = loop {
            let stored = |at: usize| &self.catalog.stored[series[at]];
            let candidates: Vec<_> =
                (0..series.len()).map(|at| stored(at).candidate()).chain(self.unheld(database)).collect();
            let decisions = retention::decide(&candidates, &self.options.policy);
            let may_go = |at: usize| series.get(at).is_some_and(|at| self.protection(*at).is_none());
            let next = retention::relied_on(&decisions, may_go).into_iter().find(|at| !confirmed.contains(at));
            let Some(next) = next.filter(|_| !self.options.dry_run) else { break decisions };
            // Damage to the files that they all share would be no reason to keep the older snapshots.
            let is_replaced =
                |at: &usize| may_go(*at) && matches!(&decisions[*at], Decision::Replace(one) if one.by.contains(&next));
            let replaced: Vec<_> = (0..series.len()).filter(is_replaced).map(stored).collect();
            let shared = common_blobs(self.vault, &replaced).await?;
            confirmed.insert(next);
            self.check_copy(series[next], Packs::Beyond(&shared)).await?;
        };
        let mut decided: Vec<_> = series.iter().copied().zip(decisions).collect();
        decided.sort_by_key(|(at, _)| self.catalog.stored[*at].info.backup_time_ms);
        for (at, decision) in decided {
            let kept_for = match (&decision, self.protection(at)) {
                _ if self.catalog.stored[at].is_dropped => continue,
                (Decision::Keep(reason), _) => Some(reason.to_string()),
                (Decision::Replace(_), Some(protection)) => Some(protection.to_owned()),
                (Decision::Replace(replaced), None) => {
                    let by = replaced.by.iter().map(|by| series[*by]).collect();
                    match self.lost_file(Older::Stored(at), by, &mut successors).await? {
                        None => self.expire_one(at).await?,
                        reason => reason,
                    }
                }
            };
            self.report
                .retention
                .push(Fate::new(self.catalog.stored[at].id.label(), Action::Expired, kept_for).after(decision));
        }
        Ok(())
    }

    fn protection(&self, at: usize) -> Option<&'static str> {
        let awaited = self.awaited.contains(&at).then_some("--delete-source needs it until its source can be deleted");
        self.catalog.is_held(&self.catalog.stored[at]).then_some("it is on hold").or(awaited)
    }

    /// Returns why the snapshot stays, if it does.
    async fn expire_one(&mut self, at: usize) -> Result<Option<String>> {
        let id = self.catalog.stored[at].id.clone();
        if let Some(lock) = self.vault.snapshot_lock(&id).await? {
            return Ok(Some(format!("it is {lock}")));
        }
        if !self.options.dry_run {
            match self.vault.expire_snapshot(&id, &self.remover(), &|| Ok(())).await {
                Err(error) if error.kind() == ErrorKind::Conflict => return Ok(Some(error.to_string())),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error.while_doing(&format!("expire snapshot {id}"))),
                Ok(()) => {
                    self.log(Note::new("EXPIRE", id.label(), "Expired by cofferctl native vault".to_owned())).await
                }
            }
        }
        (self.catalog.stored[at].is_dropped, self.catalog.has_leftovers) = (true, true);
        Ok(None)
    }

    /// A prune reads every manifest, so it runs only if there may be something to free.
    pub(super) async fn prune(&mut self) -> Result<()> {
        if self.catalog.has_leftovers || !self.ended_leases.is_empty() || self.vault.has_expired_lease().await? {
            self.source.reader.meter.begin("pruning".to_owned(), None);
            let pruned = self.vault.prune(&self.remover(), false).await?;
            self.report.freed_bytes +=
                pruned.items.iter().filter(|item| item.deleted).map(|item| item.bytes).sum::<u64>();
            pruned.problems.into_iter().for_each(|problem| self.report.warn(problem));
        }
        Ok(())
    }
}
