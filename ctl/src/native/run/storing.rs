//! The first step of a run: stores the finished snapshots that the vault lacks.

use super::report::{Action, Entry, Taken};
use super::state::Run;
use super::succession::{Older, Successors};
use crate::native::finding::{Fault, Status};
use crate::native::format::info::{Backup, UNKNOWN_DATABASE};
use crate::native::format::layout::Md5;
use crate::native::retention::{self, Decision, Extent};
use crate::native::source::{Head, Listing, Snapshot, unrecognised};
use crate::native::vault::{Done, Job, Packs, markers, name_of_writer};
use coffer_repo::PackPrefix;
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::{BTreeMap, HashSet};

/// Attempts per snapshot when other runs, drops or prunes get in the way.
const ATTEMPTS: u32 = 3;

/// The MD5 and size of each file that a dry run has counted.
type Counted = HashSet<(Option<Md5>, u64)>;

impl Run<'_> {
    pub(super) async fn store_all(&mut self) -> Result<()> {
        let mut pending = Vec::new();
        for at in 0..self.items.len() {
            if self.items[at].is_selected || self.options.delete_after_ms.is_some() {
                let surveyed = self.survey(at).await;
                pending.extend((self.settle(at, surveyed).await? == Some(true)).then_some(at));
            }
        }
        let (backups, mut counted) = (self.backups_to_weigh(&pending).await?, Counted::new());
        // A snapshot that fails makes room for an older one, so the choice is repeated.
        loop {
            let unwanted = self.would_expire(&pending, &backups);
            let mut wanted: Vec<usize> = pending.extract_if(.., |at| !unwanted.contains_key(at)).collect();
            if wanted.is_empty() {
                wanted = self.with_lost_files(unwanted).await?;
                pending.retain(|at| !wanted.contains(at));
            }
            if wanted.is_empty() {
                break;
            }
            for at in wanted {
                let before = self.source.reader.meter.source_bytes();
                let stored = self.store(at, &mut counted).await;
                self.items[at].entry.read_bytes = self.source.reader.meter.source_bytes() - before;
                self.settle(at, stored).await?;
            }
            self.options.declared.apply(&mut self.catalog);
        }
        pending
            .into_iter()
            .for_each(|at| self.items[at].entry.reason = Some("retention would expire it at once".to_owned()));
        Ok(())
    }

    /// Turns one snapshot's error into its entry. Only an outage ends the run.
    async fn settle<T>(&mut self, at: usize, result: Result<T>) -> Result<Option<T>> {
        let head = self.items[at].head;
        let is_suspect = result.is_err() || self.items[at].entry.status > Status::Ok;
        match result {
            Err(error) if error.kind().is_transient() => {
                Err(error.while_doing(&format!("store snapshot {}", head.label)))
            }
            _ if is_suspect && self.source.was_deleted(head).await? => {
                self.note_deletion(at);
                Ok(None)
            }
            Err(error) => {
                self.has_unlisted_label |= self.items[at].modified_ms.is_none();
                let entry = &mut self.items[at].entry;
                (entry.action, entry.reason) = (Action::Failed, Some(error.to_string()));
                self.report.is_vault_damaged |= error.kind() == ErrorKind::Corrupt;
                Ok(None)
            }
            Ok(value) => Ok(Some(value)),
        }
    }

    fn note_listing(&mut self, at: usize, listing: &Listing) {
        self.items[at].modified_ms = Some(listing.modified_ms);
        // Files that a running backup adds during the listing are listed as unreadable.
        let unreadable = listing.unreadable.first().filter(|_| self.items[at].head.info.is_some());
        if self.unrecognised.is_none() {
            let path = unrecognised(listing).or(unreadable.map(|(path, _)| path.clone()));
            self.unrecognised = path.map(|path| format!("{}/{path}", listing.root));
        }
    }

    /// Compares a label with its copies in the vault. Returns whether it is to be stored.
    async fn survey(&mut self, at: usize) -> Result<bool> {
        let (head, is_selected) = (self.items[at].head, self.items[at].is_selected);
        let mut copies = self.copies_of(head);
        copies.retain(|at| self.catalog.stored[*at].is_intact());
        copies.sort_by_key(|at| self.catalog.stored[*at].rank());
        // An earlier release may have stored it without understanding its info.
        if copies.first().is_some_and(|at| self.catalog.stored[*at].info.database == UNKNOWN_DATABASE)
            && self.source.backup_of(head).await?.is_some()
        {
            copies.retain(|at| self.catalog.stored[*at].info.database != UNKNOWN_DATABASE);
        }
        let is_new = head.info.is_some() && copies.is_empty() && is_selected;
        if is_new || copies.is_empty() && self.options.delete_after_ms.is_none() {
            return Ok(is_new);
        }
        self.source.reader.meter.begin(format!("listing {}", head.label), None);
        let listing = Listing::read(&*self.source.reader.store, &head.folder).await?;
        self.note_listing(at, &listing);
        let digest = listing.unreadable.is_empty().then(|| listing.digest.to_string());
        drop(listing);
        let same = copies.iter().copied().find(|at| Some(&self.catalog.stored[*at].native.listing) == digest.as_ref());
        let Some(copy) = same.or(copies.first().copied()) else {
            return Ok(false);
        };
        let (stored, item) = (&self.catalog.stored[copy], &mut self.items[at]);
        if !self.options.dry_run {
            match self.vault.lock_if_unlocked(&stored.info).await {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(is_selected),
                locked => locked?,
            }
        }
        (item.entry.action, item.entry.vault_label) = (Action::Present, Some(stored.id.label().to_owned()));
        (item.entry.status, item.entry.reason) = (stored.native.status, stored.native.problem.clone());
        item.copy = same;
        if same.is_some() { Ok(false) } else { self.survey_changed(at, copy).await }
    }

    /// The files differ from those of the copy. They are stored again only if they are sound and better than the copy.
    async fn survey_changed(&mut self, at: usize, copy: usize) -> Result<bool> {
        let mut snapshot = self.source.check(self.items[at].head, false).await?;
        let (stored, item) = (&self.catalog.stored[copy], &mut self.items[at]);
        if snapshot.findings.status() == Status::Ok {
            if stored.native.status != Status::Ok || snapshot.listing.files.len() as u64 > stored.info.totals.files {
                item.entry = Entry::new(item.head);
                return Ok(item.is_selected);
            }
            snapshot.report(Fault::Unknown, "", ".", "it lacks a file that it had when it was stored");
        }
        item.entry.found(snapshot.findings);
        item.unheld = Some(snapshot.backup);
        item.entry.reason = Some("its files have changed since, and the vault keeps them as they were".to_owned());
        Ok(false)
    }

    /// What retention needs to know of the pending snapshots. With `--delete-source` all are stored, so that they can go.
    async fn backups_to_weigh(&self, pending: &[usize]) -> Result<BTreeMap<usize, Backup>> {
        let mut backups = BTreeMap::new();
        if self.options.policy.rules.is_empty() || self.options.delete_after_ms.is_some() {
            return Ok(backups);
        }
        for (at, head) in pending.iter().map(|at| (*at, self.items[*at].head)) {
            // One that is held or better than its copy is stored in any case, and then takes that copy's place.
            let mut copies = self.copies_of(head).into_iter().map(|copy| &self.catalog.stored[copy]);
            if !copies.any(|copy| copy.is_intact() || copy.is_held) && !self.options.has_taken(head) {
                let backup =
                    self.source.backup_of(head).await?.filter(|backup| !self.catalog.may_be_held(backup.time_ms));
                backups.extend(backup.map(|backup| (at, backup)));
            }
        }
        Ok(backups)
    }

    /// Those of `pending` that retention would not keep if all of them were sound, each with the stored copies that replace it.
    fn would_expire(&self, pending: &[usize], backups: &BTreeMap<usize, Backup>) -> BTreeMap<usize, Vec<usize>> {
        let (mut stored, mut new) = (self.stored_series(), BTreeMap::<_, Vec<_>>::new());
        for (at, backup) in pending.iter().filter_map(|at| backups.get_key_value(at)) {
            let head = self.items[*at].head;
            let extent =
                if self.is_whole(head) { Extent::WholeDatabase } else { self.options.declared.extent_of(&head.label) };
            new.entry((backup.database.clone(), backup.database_id))
                .or_default()
                .push((*at, head.candidate(backup, extent)));
        }
        let mut unwanted = BTreeMap::new();
        for (database, new) in new {
            let old = stored.remove(&database).unwrap_or_default();
            let others = old.iter().map(|at| self.catalog.stored[*at].candidate()).chain(self.unheld(&database));
            // Of two with the same time the stored one wins, or else they would replace each other in every run.
            let series: Vec<_> = new.iter().map(|(_, candidate)| *candidate).chain(others).collect();
            for ((at, _), decision) in new.iter().zip(retention::decide(&series, &self.options.policy)) {
                if let Decision::Replace(replaced) = decision {
                    unwanted.insert(
                        *at,
                        replaced.by.iter().filter_map(|by| old.get(by.checked_sub(new.len())?).copied()).collect(),
                    );
                }
            }
        }
        unwanted
    }

    /// Those of the `unwanted` that are needed after all, because their successors lack one of their files.
    async fn with_lost_files(&mut self, unwanted: BTreeMap<usize, Vec<usize>>) -> Result<Vec<usize>> {
        let (mut unwanted, mut successors, mut needed) = (Vec::from_iter(unwanted), Successors::new(), Vec::new());
        unwanted.sort_by(|a, b| a.1.cmp(&b.1));
        for (at, by) in unwanted {
            successors.retain(|copy, _| by.contains(copy));
            // Storing it reports a label that cannot be listed.
            let is_replaced = matches!(self.lost_file(Older::InSource(at), by, &mut successors).await, Ok(None));
            needed.extend((!is_replaced).then_some(at));
        }
        Ok(needed)
    }

    /// Whether `native backup` has issued this backup, in any run, and nothing is known to be left out of it.
    fn is_whole(&self, head: &Head) -> bool {
        let is_issued = self.options.has_taken(head)
            || self.markers.iter().any(|marker| markers::issued_label(marker) == Some(&head.label));
        let lacks_tables = |one: &Taken| one.snapshot.as_ref() == Some(&head.label) && !one.left_out.is_empty();
        is_issued && !markers::is_partial(&head.label) && !self.options.taken.iter().any(lacks_tables)
            || self.copies_of(head).into_iter().any(|copy| self.catalog.stored[copy].native.whole)
    }

    async fn store(&mut self, at: usize, counted: &mut Counted) -> Result<()> {
        let (head, mut attempt) = (self.items[at].head, 1);
        loop {
            // Another run may have stored it, or taken its label, since the catalog was read.
            let known = self.catalog.stored.len();
            self.catalog.read_label(self.vault, &self.catalog.free_label(head)).await?;
            let copy = self.copies_of(head).into_iter().find(|copy| *copy >= known);
            if let Some(copy) = copy
                && self.check_copy(copy, Packs::None).await?
                && !self.survey(at).await?
            {
                return Ok(());
            }
            let mut snapshot = self.source.scan(head).await?;
            self.note_listing(at, &snapshot.listing);
            let done = self.attempt(&mut snapshot).await;
            let is_contested = |error: &Error| matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::Conflict);
            if attempt < ATTEMPTS && done.as_ref().is_err_and(is_contested) {
                attempt += 1;
                continue;
            }
            if done.is_ok() || snapshot.findings.worst().is_some() {
                self.items[at].entry.found(std::mem::take(&mut snapshot.findings));
            }
            self.items[at].unheld =
                (!done.as_ref().is_ok_and(|done| done.stored.is_some())).then(|| snapshot.backup.clone());
            return self.note_stored(at, &snapshot, done?, counted).await;
        }
    }

    async fn attempt(&mut self, snapshot: &mut Snapshot) -> Result<Done> {
        if !snapshot.is_self_contained {
            self.unrecognised.get_or_insert_with(|| snapshot.head.folder.clone());
        }
        if let Some((path, _)) = snapshot.listing.unreadable.first() {
            let text =
                format!("the vault cannot hold it whole, because '{path}' cannot be read; remove or rename that");
            return Err(Error::invalid(text));
        }
        let (label, prefix) = (&self.catalog.free_label(&snapshot.head), PackPrefix::random());
        let (repacks, is_whole) = (!self.options.policy.rules.is_empty(), self.is_whole(&snapshot.head));
        let job = Job { source: self.source, vault: self.vault, snapshot, label, prefix, repacks, is_whole };
        if self.options.dry_run {
            return job.estimate(&self.catalog).await;
        }
        let done = job.run(&self.catalog).await;
        if !done.as_ref().is_ok_and(|done| done.stored.is_some()) {
            self.ended_leases.insert(name_of_writer(prefix));
        }
        done
    }

    async fn note_stored(&mut self, at: usize, snapshot: &Snapshot, done: Done, counted: &mut Counted) -> Result<()> {
        let (item, is_dry) = (&mut self.items[at], self.options.dry_run);
        let Some(stored) = done.stored else {
            let reason =
                "a file is missing or damaged, and `cofferctl native verify` names all such files; take a new backup";
            (item.entry.action, item.entry.reason) = (Action::Failed, Some(reason.to_owned()));
            return Ok(());
        };
        let new = done.new_files.iter().map(|file| &snapshot.listing.files[*file]);
        let new = new.filter(|file| !is_dry || file.md5().is_none() || counted.insert((file.md5(), file.bytes)));
        let label = stored.id.label().to_owned();
        (item.entry.action, item.entry.stored_bytes) = (Action::Stored, new.map(|file| file.bytes).sum());
        let copy = self.catalog.push(stored);
        (item.entry.vault_label, item.copy) = (Some(label.clone()), Some(copy));
        let stored = &self.catalog.stored[copy];
        if !is_dry && self.catalog.is_held(stored) {
            self.vault.set_hold(&stored.id, true).await?;
        }
        // A dropped snapshot with the same label and time may have left a record of its damage, which a check clears.
        let listed = self.vault.summaries(vec![label]).await?;
        self.catalog.stored[copy].damage = listed.iter().find_map(|one| Some(one.health.damage()?.to_owned()));
        if self.catalog.stored[copy].damage.is_some() {
            self.check_copy(copy, Packs::None).await?;
        }
        Ok(())
    }
}
