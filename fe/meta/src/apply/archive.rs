//! Starts, advances and ends the archives of continuous backup schedules.

use super::archive_copy;
use crate::catalog::archive::{Anchor, Archive, OpenSegment};
use crate::catalog::history::Journal;
use crate::catalog::job::BackupState;
use crate::catalog::schedule::{CONTINUOUS, Failure, GLOBAL, Selection};
use crate::catalog::table::Table;
use crate::command::{ArchiveStep, Outcome};
use crate::error::{Error, Result};
use crate::feature_version;
use crate::limits::MAX_PENDING_SEGMENTS;
use crate::state::State;
use coffer_proto::ids::{DbId, JobId};
use std::collections::BTreeMap;

pub(super) fn check_selection(selection: &Selection, properties: &BTreeMap<String, String>) -> Result<()> {
    if *selection == Selection::default() || properties.get(CONTINUOUS).is_none_or(String::is_empty) {
        return Ok(());
    }
    Err(Error::invalid(
        "Cannot make the schedule continuous: that covers whole databases; use a schedule without ON or EXCLUDE",
    ))
}

/// Refuses to drop columns while an archive lacks merged rowsets of the table, from which compaction would omit them.
pub(super) fn check_may_drop_columns(state: &State, db: DbId, table: &Table) -> Result<()> {
    if !state.history.journal(db).is_some_and(|journal| journal.has_unarchived_partitions(table.id)) {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "Cannot drop columns of table '{}': its new partitions are not archived yet; retry when SHOW BACKUP SCHEDULES \
         shows no ArchiveLag",
        table.name
    )))
}

/// Marks the journal position that a new backup of a continuous schedule has pinned.
pub(super) fn anchor(state: &mut State, id: JobId, at_ms: u64) {
    let Some(job) = state.backups.get(&id) else { return };
    let schedule = job.schedule.as_ref().and_then(|run| state.schedules.get(&run.id));
    let Some(schedule) = schedule.filter(|schedule| schedule.spec.is_continuous() && !job.partial) else { return };
    let journal = state.history.journals.get_or_default(job.db);
    let archive = journal.archives.entry(schedule.id.clone()).or_default();
    if archive.anchors.len() < MAX_PENDING_SEGMENTS {
        archive.first_job.get_or_insert(id);
        archive.anchors.push_back(Anchor {
            position: journal.next,
            at_ms,
            job: id,
            database: job.db_name.clone(),
            label: job.label.clone(),
            timestamp: job.timestamp.clone(),
            pack_prefix: job.pack_prefix.clone(),
        });
    }
}

/// Call after a backup changed state. Once it has finished, its timeline can be restored.
pub(super) fn after_backup_step(state: &mut State, id: JobId) {
    let Some(job) = state.backups.get(&id).filter(|job| job.state == BackupState::Finished) else { return };
    for archive in state.history.journals.get_mut(&job.db).into_iter().flat_map(|journal| journal.archives.values_mut())
    {
        let mut anchors = archive.segment.iter().map(|segment| &segment.anchor).chain(&archive.anchors);
        if anchors.any(|anchor| anchor.job == id) {
            (archive.has_base, archive.gap) = (true, None);
        }
    }
}

/// Removes the archives whose schedule is no longer continuous, and those that have reached the drop of their database.
pub(super) fn forget_ended(state: &mut State, db: DbId) {
    let Some(Journal { archives, entries, .. }) = state.history.journals.get_mut(&db) else { return };
    let is_complete = |archive: &Archive| match archive.next_position() {
        Some(next) => archive.due_anchor().is_none() && entries.get(&next).is_some_and(|entry| entry.drops_database()),
        None => !state.databases.contains_key(&db),
    };
    archives.retain(|id, archive| {
        state.schedules.get(id).is_some_and(|one| one.spec.is_continuous()) && !is_complete(archive)
    });
}

pub(super) fn step(state: &mut State, db: DbId, schedule: &String, step: &ArchiveStep, now_ms: u64) -> Result<Outcome> {
    let journal = state.history.journals.get_mut(&db);
    let found = journal.and_then(|journal| Some((journal.archives.get_mut(schedule)?, &journal.entries)));
    match (step, found) {
        (ArchiveStep::RequestSnapshot, found) => {
            let is_extra = state.rules >= feature_version::LONG_JOBS
                && found.as_ref().is_some_and(|(archive, _)| archive.has_base && archive.has_long_segment());
            let first_job = found.and_then(|(archive, _)| archive.first_job);
            let ledger = state.ledgers.get_mut(schedule).filter(|_| is_extra);
            let name = state.databases.get(&db).ok_or_else(stale)?.name.clone();
            let schedule = state.schedules.get_mut(schedule).filter(|schedule| !schedule.paused).ok_or_else(stale)?;
            let target = schedule.targets.entry(name.clone()).or_default();
            let is_running = target.job.and_then(|job| state.backups.get(&job)).is_some_and(|job| !job.state.is_over());
            if !is_running || first_job.is_none() {
                schedule.revision += 1;
                if let Some(ledger) = ledger.filter(|_| target.ticket.is_none()) {
                    ledger.extra_tickets.insert(name, schedule.revision);
                }
                target.ticket.get_or_insert(schedule.revision);
            }
            // RESTORE ALL DATABASES needs a global snapshot, and the first run may be days away.
            if state.rules >= feature_version::RESILIENCE
                && schedule.spec.database.is_none()
                && !schedule.targets.contains_key(GLOBAL)
            {
                schedule.revision += 1;
                schedule.targets.entry(GLOBAL.to_owned()).or_default().ticket = Some(schedule.revision);
            }
        }
        (ArchiveStep::Stored { segment, number: 0, checksum, .. }, Some((archive, _))) => {
            let anchor =
                archive.due_anchor().filter(|anchor| anchor.pack_prefix == *segment).ok_or_else(stale)?.clone();
            archive.anchors.pop_front();
            let (position, until_ms, checksum) = (anchor.position, anchor.at_ms, checksum.clone());
            archive.segment = Some(OpenSegment { anchor, position, until_ms, number: 0, checksum, items: 0 });
            archive.error = None;
            archive_copy::want(state, schedule, db, None);
        }
        (ArchiveStep::Stored { segment, number, checksum, changes, items }, Some((archive, entries))) => {
            let is_next = |open: &&mut OpenSegment| open.anchor.pack_prefix == *segment && open.number + 1 == *number;
            let open = archive.segment.as_mut().filter(is_next).ok_or_else(stale)?;
            let first_ms = entries.get(&open.position).map(|entry| entry.at_ms);
            open.until_ms = entries.get(&(open.position + changes).wrapping_sub(1)).ok_or_else(stale)?.at_ms;
            (open.number, open.checksum) = (*number, checksum.clone());
            open.position += changes;
            open.items += items;
            archive.error = None;
            archive_copy::want(state, schedule, db, first_ms);
        }
        (ArchiveStep::Failed(message), Some((archive, _))) => archive.error = Some(Failure::new(message, now_ms)),
        (ArchiveStep::Broken { first_job, reason }, Some((archive, _))) if archive.first_job == *first_job => {
            if let Some(last) = archive.segment.take().filter(|_| state.rules >= feature_version::LOSSES) {
                let known = &mut state.resilience.lost.broken_archives;
                known.insert(db, last);
                known.retain(|db, _| state.databases.contains_key(db));
            }
            archive.end_timeline(reason, now_ms);
        }
        (ArchiveStep::BaseLost { newest_job, reason }, Some((archive, _)))
            if archive.newest_anchor().is_some_and(|anchor| anchor.job == *newest_job) =>
        {
            (archive.has_base, archive.gap) = (false, Some(Failure::new(reason, now_ms)));
        }
        _ => return Err(stale()),
    }
    Ok(Outcome::Done)
}

fn stale() -> Error {
    Error::conflict("the continuous backup changed after this step was planned")
}
