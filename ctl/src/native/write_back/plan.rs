//! Chooses the snapshots that restore a database as of a time. Pure.
//!
//! Each partition comes from its newest sound snapshot. The search goes back until a backup that is known to be whole.

use crate::native::format::info::{UNKNOWN_DATABASE, printable};
use crate::native::retention::{Extent, MAX_SKEW_MS};
use crate::native::vault::{Catalog, Stored};
use crate::repository::Verdict;
use crate::repository::backups::{is_source, source_name};
use coffer_repo::TableSummary;
use coffer_repo::layout::timestamp_text;
use coffer_stdx::{Error, Result};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) database: &'a str,
    pub(crate) source: Option<&'a str>,
    /// By default, now.
    pub(crate) as_of_ms: Option<u64>,
    pub(crate) now_ms: u64,
    /// All tables if empty.
    pub(crate) tables: &'a [String],
}

#[derive(Debug)]
pub(crate) struct Pick {
    pub(super) stored: Stored,
    /// The tables and partitions to restore from it.
    pub(super) tables: Vec<TableSummary>,
}

impl Pick {
    pub(super) fn is_whole(&self) -> bool {
        self.tables == self.stored.info.tables
    }
}

#[derive(Debug)]
pub(crate) struct Plan {
    /// The newest first, and at least one.
    pub(super) picks: Vec<Pick>,
    pub(super) warnings: Vec<String>,
    pub(super) verdict: Verdict,
    /// Whether Coffer has chosen the snapshots.
    pub(super) is_by_time: bool,
}

/// What the snapshots so far have of a table.
struct Covered<'a> {
    id: u64,
    partitions: HashSet<&'a str>,
    is_whole: bool,
}

impl Plan {
    pub(crate) fn of_snapshot(stored: Stored, tables: &[String]) -> Result<Plan> {
        let (status, problem) = (stored.native.status, stored.native.problem.as_ref());
        let warning = problem.map(|problem| {
            format!("the snapshot's status is {}, and it is written back as it was stored: {problem}", status.name())
        });
        let picks = vec![Pick { tables: selected(&stored, tables).cloned().collect(), stored }];
        Plan { picks, warnings: Vec::from_iter(warning), verdict: status.verdict(), is_by_time: false }.with_all(tables)
    }

    pub(crate) fn of_database(catalog: &Catalog, wanted: &Wanted<'_>) -> Result<Plan> {
        let mut plan = Plan { picks: Vec::new(), warnings: Vec::new(), verdict: Verdict::Done, is_by_time: true };
        let (history, mut covered) =
            (history(catalog, wanted, &mut plan.warnings)?, HashMap::<&str, Covered<'_>>::new());
        for stored in &history {
            let is_other =
                plan.picks.first().is_some_and(|first| first.stored.info.database_id != stored.info.database_id);
            let (tables, name) = (plan.uncovered(stored, wanted.tables, &covered), name_of(stored));
            if !stored.is_sound() || is_other {
                if is_other || !tables.is_empty() || stored.info.tables.is_empty() {
                    plan.skip(stored, is_other);
                }
                continue;
            }
            for table in selected(stored, wanted.tables) {
                let known = covered.entry(&table.name).or_insert_with(|| Covered {
                    id: table.id,
                    partitions: HashSet::new(),
                    is_whole: false,
                });
                if known.id == table.id {
                    known.partitions.extend(table.partitions.iter().map(|partition| &*partition.name));
                    known.is_whole |= stored.extent >= Extent::WholeTables;
                }
            }
            if !tables.is_empty() && !plan.picks.is_empty() {
                plan.warnings.push(format!("{name} has tables or partitions that the later snapshots lack; if those were dropped, skip its RESTORE"));
            }
            if !tables.is_empty() || stored.info.tables.is_empty() {
                plan.picks.push(Pick { stored: (*stored).clone(), tables });
            }
            if stored.info.tables.is_empty() || stored.extent == Extent::WholeDatabase && wanted.tables.is_empty() {
                break;
            }
        }
        plan.note_doubts(catalog, wanted, &covered);
        plan.note_split_tables();
        for problem in &catalog.unreadable {
            plan.verdict = Verdict::Damaged;
            plan.warnings.push(format!("the vault cannot read a snapshot that may be of this database: {problem}"));
        }
        if plan.picks.is_empty() && plan.verdict != Verdict::Done {
            return Err(Error::corrupt(format!("there is no sound snapshot to restore: {}", plan.warnings.join("; "))));
        }
        plan.with_all(wanted.tables)
    }

    fn note_split_tables(&mut self) {
        let (mut seen, names) = (HashSet::new(), self.picks.iter().flat_map(|pick| &pick.tables).map(|one| &*one.name));
        let split = Vec::from_iter(BTreeSet::from_iter(names.filter(|name| !seen.insert(*name)))).join(", ");
        if !split.is_empty() {
            self.warnings.push(printable(&format!(
                "{split} come(s) from several snapshots. The cluster cancels a table's second RESTORE if its columns changed \
                 between them, and StarRocks also if it has list partitions. Then add AS other_name to that statement's ON clause, \
                 and copy the rows with INSERT ... SELECT"
            )));
        }
    }

    /// Reports newer snapshots of an unknown database, and partitions whose snapshots of that time may have expired.
    fn note_doubts(&mut self, catalog: &Catalog, wanted: &Wanted<'_>, covered: &HashMap<&str, Covered<'_>>) {
        let Some(newest) = self.picks.first().map(|pick| pick.stored.info.clone()) else { return };
        let later = catalog
            .stored
            .iter()
            .filter(|one| one.info.cluster_id == newest.cluster_id && one.info.backup_time_ms > newest.backup_time_ms);
        for one in
            later.clone().filter(|one| wanted.as_of_ms.is_none_or(|until_ms| one.info.backup_time_ms <= until_ms))
        {
            if catalog.siblings(one).all(|copy| copy.info.database == UNKNOWN_DATABASE) {
                self.skip(one, false);
            }
        }
        // Both products number their objects in the order of creation.
        let highest_id =
            self.picks.iter().flat_map(|pick| &pick.tables).flat_map(|table| &table.partitions).map(|one| one.id).max();
        let (mut absent, is_whole) =
            (BTreeSet::new(), self.picks.iter().any(|pick| pick.stored.extent == Extent::WholeDatabase));
        for table in later
            .filter(|one| !is_whole && one.info.database_id == newest.database_id)
            .flat_map(|one| selected(one, wanted.tables))
        {
            let known = covered.get(&*table.name);
            for partition in table
                .partitions
                .iter()
                .filter(|one| known.is_none_or(|known| !known.is_whole && !known.partitions.contains(&*one.name)))
            {
                absent.insert((partition.id, &table.name, &partition.name));
            }
        }
        if let Some((id, table, partition)) = absent.first() {
            self.verdict = self.verdict.max(if Some(*id) < highest_id { Verdict::Failed } else { Verdict::Done });
            self.warnings.push(format!(
                "the result may be incomplete: {} partitions, such as {table}.{partition}, are only in later snapshots",
                absent.len()
            ));
        }
    }

    /// What `stored` has beyond the later snapshots.
    fn uncovered(
        &mut self,
        stored: &Stored,
        names: &[String],
        covered: &HashMap<&str, Covered<'_>>,
    ) -> Vec<TableSummary> {
        let mut tables = Vec::from_iter(selected(stored, names).cloned());
        tables.retain_mut(|table| {
            let Some(known) = covered.get(&*table.name) else { return true };
            table.partitions.retain(|partition| !known.is_whole && !known.partitions.contains(&*partition.name));
            if known.id != table.id && !table.partitions.is_empty() {
                let (name, table) = (name_of(stored), &table.name);
                self.warnings.push(format!("{name} has further partitions of table {table}, which are left out because the table was created again since"));
                return false;
            }
            !table.partitions.is_empty()
        });
        tables
    }

    fn skip(&mut self, stored: &Stored, is_of_other_database: bool) {
        let (why, verdict) = match (&stored.damage, &stored.native.problem) {
            _ if is_of_other_database => ("it is of another database with this name", Verdict::Done),
            (Some(damage), _) => (&**damage, Verdict::Damaged),
            (None, problem) => (problem.as_deref().unwrap_or_default(), stored.native.status.verdict()),
        };
        self.verdict = self.verdict.max(verdict);
        self.warnings.push(format!("{} is left out: {why}", name_of(stored)));
    }

    fn with_all(self, tables: &[String]) -> Result<Plan> {
        let is_picked =
            |name: &&String| self.picks.iter().flat_map(|pick| &pick.tables).any(|table| table.name == **name);
        match tables.iter().find(|name| !is_picked(name)) {
            Some(name) => Err(Error::invalid(format!(
                "cannot restore table '{name}': no usable snapshot has it; see `cofferctl repository show`"
            ))),
            None => Ok(self),
        }
    }
}

pub(super) fn name_of(stored: &Stored) -> String {
    format!("snapshot {} of {}", printable(&stored.native.label), stored.native.timestamp())
}

fn selected<'a>(stored: &'a Stored, names: &[String]) -> impl Iterator<Item = &'a TableSummary> {
    stored.info.tables.iter().filter(move |table| names.is_empty() || names.contains(&table.name))
}

/// The best copy of each backup with rows up to the wanted time, the newest first. Fails if there is none.
fn history<'a>(catalog: &'a Catalog, wanted: &Wanted<'_>, warnings: &mut Vec<String>) -> Result<Vec<&'a Stored>> {
    let (Wanted { database, source, .. }, as_of_ms) = (*wanted, wanted.as_of_ms.unwrap_or(wanted.now_ms + MAX_SKEW_MS));
    let mut all = Vec::from_iter(catalog.stored.iter().filter(|one| {
        one.info.database == database && one.candidate().has_data && is_source(source, &one.info.cluster_id)
    }));
    let sources = Vec::from_iter(BTreeSet::from_iter(all.iter().map(|one| source_name(&one.info.cluster_id))));
    if sources.len() > 1 {
        return Err(Error::invalid(format!(
            "several repositories have a database '{database}'; choose with --source: {}",
            sources.join(", ")
        )));
    }
    let has_tables = all.iter().any(|one| !one.info.tables.is_empty());
    all.retain(|one| one.info.tables.is_empty() != has_tables);
    all.sort_by_key(|one| (Reverse(one.info.backup_time_ms), one.backup(), one.rank()));
    all.dedup_by(|a, b| a.backup() == b.backup());
    let misdated = all.iter().filter(|one| wanted.as_of_ms.is_none() && one.info.backup_time_ms > as_of_ms);
    warnings.extend(misdated.map(|one| {
        format!("{} is left out: its time is in the future; check the clocks, or give --as-of", name_of(one))
    }));
    let half_dropped = catalog.half_dropped.iter().filter(|one| {
        one.info.database == database && is_source(source, &one.info.cluster_id) && one.info.backup_time_ms <= as_of_ms
    });
    let without_copy = half_dropped.filter(|one| catalog.siblings(one).next().is_none());
    warnings.extend(without_copy.map(|one| format!("{} is left out: it is being dropped", name_of(one))));
    match all.last().map(|oldest| oldest.info.backup_time_ms) {
        Some(oldest_ms) if oldest_ms <= as_of_ms => {
            Ok(all.into_iter().filter(|one| one.info.backup_time_ms <= as_of_ms).collect())
        }
        _ if !catalog.unreadable.is_empty() => Ok(Vec::new()),
        Some(oldest_ms) => Err(Error::invalid(format!(
            "cannot restore '{database}' as of that time: its oldest backup is from {} UTC",
            timestamp_text(oldest_ms)
        ))),
        None => Err(Error::invalid(format!(
            "the vault has no backup with rows of database '{database}'; see `cofferctl repository list`"
        ))),
    }
}
