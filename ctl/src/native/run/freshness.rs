//! The age of each database's newest sound backup, for `--max-age` and the metrics.

use super::state::Run;
use crate::native::format::info::UNKNOWN_DATABASE;
use crate::native::retention::MAX_SKEW_MS;
use coffer_repo::layout::timestamp_text;
use std::collections::{BTreeMap, BTreeSet};

impl Run<'_> {
    /// The time of each database's newest sound backup in the vault. A backup of only metadata never counts. A backup
    /// without tables counts only if no backup of that database has any.
    /// Two clusters may share a repository, so a database is its name and its id.
    fn newest_backups(&self) -> BTreeMap<(String, u64), Option<u64>> {
        let own =
            Vec::from_iter(self.catalog.stored.iter().filter(|one| self.source.is_origin_of(&one.info.cluster_id)));
        let with_tables =
            BTreeSet::from_iter(own.iter().filter(|one| !one.info.tables.is_empty()).map(|one| one.database()));
        let refused = self.items.iter().filter_map(|item| item.unheld.as_ref());
        let mut newest = BTreeMap::from_iter(refused.map(|one| ((one.database.clone(), one.database_id), None)));
        for stored in own {
            let (one, database) = (stored.candidate(), stored.database());
            let counts = one.is_sound
                && one.has_data
                && one.tables.is_empty() != with_tables.contains(&database)
                && one.time_ms <= self.options.policy.now_ms.saturating_add(MAX_SKEW_MS);
            let known = newest.entry(database).or_default();
            *known = counts.then_some(one.time_ms).max(*known);
        }
        newest.retain(|(name, id), _| !self.options.ignored.contains(&format!("{name}:{id}")));
        for failed in self.options.taken.iter().filter(|one| one.error.is_some()) {
            if newest.keys().all(|(name, _)| *name != failed.database) {
                newest.insert((failed.database.clone(), 0), None);
            }
        }
        newest.retain(|(name, _), _| name != UNKNOWN_DATABASE && !self.options.ignored.contains(name));
        newest
    }

    pub(super) fn report_ages(&mut self) {
        let newest = self.newest_backups();
        for ((name, _), time_ms) in &newest {
            let oldest = self.report.newest_backup_ms.entry(name.clone()).or_insert(*time_ms);
            *oldest = (*oldest).min(*time_ms);
        }
        let Some(max_age_ms) = self.options.max_age_ms else { return };
        if self.report.newest_backup_ms.is_empty() {
            self.report.fail("--max-age is not met, because the vault has no backup from this repository".to_owned());
        }
        for ((name, id), &newest_ms) in &newest {
            let found = match newest_ms {
                Some(time_ms) if self.options.policy.now_ms.saturating_sub(time_ms) <= max_age_ms => continue,
                Some(time_ms) => format!("its newest sound backup is from {} UTC", timestamp_text(time_ms)),
                None => "the vault has no sound backup of it".to_owned(),
            };
            let has_namesake = newest.keys().any(|other| other.0 == *name && other.1 != *id);
            let database = if has_namesake { format!("{name}:{id}") } else { name.clone() };
            self.report.fail(format!(
                "database {database} does not meet --max-age: {found}. Check its BACKUP job, or name it in --ignore-database if it was dropped"
            ));
        }
    }
}
