//! The age of each database's newest sound backup, for `--max-age` and the metrics.

use super::state::Run;
use crate::native::format::info::UNKNOWN_DATABASE;
use crate::native::retention::MAX_SKEW_MS;
use coffer_repo::layout::timestamp_text;
use std::collections::{BTreeMap, BTreeSet};

impl Run<'_> {
    /// The time of each database's newest sound backup in the vault. Only one with rows counts, if it ever had tables.
    fn newest_backups(&self) -> BTreeMap<String, Option<u64>> {
        let own =
            Vec::from_iter(self.catalog.stored.iter().filter(|one| self.source.is_origin_of(&one.info.cluster_id)));
        let with_tables =
            BTreeSet::from_iter(own.iter().filter(|one| !one.info.tables.is_empty()).map(|one| &one.info.database));
        let refused = self.items.iter().filter_map(|item| Some(&item.unheld.as_ref()?.database));
        let failed = self.options.taken.iter().filter(|one| one.error.is_some()).map(|one| &one.database);
        let mut newest = BTreeMap::from_iter(refused.chain(failed).map(|database| (database.clone(), None)));
        for stored in own {
            let (one, database) = (stored.candidate(), &stored.info.database);
            let counts = one.is_sound
                && one.has_data
                && one.tables.is_empty() != with_tables.contains(database)
                && one.time_ms <= self.options.policy.now_ms.saturating_add(MAX_SKEW_MS);
            let known = newest.entry(database.clone()).or_default();
            *known = counts.then_some(one.time_ms).max(*known);
        }
        newest.retain(|database, _| database != UNKNOWN_DATABASE && !self.options.ignored.contains(database));
        newest
    }

    pub(super) fn report_ages(&mut self) {
        self.report.newest_backup_ms = self.newest_backups();
        let Some(max_age_ms) = self.options.max_age_ms else { return };
        if self.report.newest_backup_ms.is_empty() {
            self.report.fail("--max-age is not met, because the vault has no backup from this repository".to_owned());
        }
        for (database, newest_ms) in self.report.newest_backup_ms.clone() {
            let found = match newest_ms {
                Some(time_ms) if self.options.policy.now_ms.saturating_sub(time_ms) <= max_age_ms => continue,
                Some(time_ms) => format!("its newest sound backup is from {} UTC", timestamp_text(time_ms)),
                None => "the vault has no sound backup of it".to_owned(),
            };
            self.report.fail(format!(
                "database {database} does not meet --max-age: {found}. Check its BACKUP job, or name it in --ignore-database if it was dropped"
            ));
        }
    }
}
