//! The invariant `surplus`: after each retention pass, a schedule has nothing that its policy does not keep.

use super::{Operator, now};
use crate::checks::Check;
use crate::os::events;
use crate::sql::Row;
use anyhow::{Result, ensure};
use std::collections::BTreeMap;

/// How often the model is asked for news, and the longest time between two listings while a pass is awaited.
const POLL_MS: (u64, u64) = (100, 3_200);

impl Operator<'_> {
    /// Runs beside the other steps, with a connection of its own, and ends only if the invariant is broken.
    pub(crate) async fn audit_retention(&self) -> Result<()> {
        let (sql, mut audited, mut latest) = (self.cluster.client(), BTreeMap::new(), BTreeMap::new());
        let (mut pause_ms, mut next_ms) = (0, 0);
        loop {
            events::sleep(POLL_MS.0).await;
            if std::mem::replace(&mut latest, self.causes_of_passes()) != latest {
                (pause_ms, next_ms) = (0, 0);
            }
            if latest == audited || now() < next_ms {
                continue;
            }
            let sent_ms = now();
            (pause_ms, next_ms) = ((pause_ms * 3 / 2).clamp(POLL_MS.0, POLL_MS.1), sent_ms + pause_ms);
            let Ok(rows) = sql.rows("SHOW BACKUP SCHEDULES").await else { continue };
            for (name, causes) in &latest {
                match rows.iter().find(|row| row["Name"] == *name && audited.get(name) != Some(causes)) {
                    Some(row) if !["IDLE", "VERIFYING"].contains(&row["Activity"].as_str()) => continue,
                    Some(row) => self.check_surplus(row, sent_ms)?,
                    None => {}
                }
                audited.insert(name.clone(), *causes);
            }
        }
    }

    /// For each schedule, the number of its snapshots, copies and replaced policies so far. A pass follows each.
    fn causes_of_passes(&self) -> BTreeMap<String, usize> {
        let model = self.model();
        let own = model.schedules.iter().filter(|(_, schedule)| schedule.cluster == self.cluster.name);
        own.map(|(name, schedule)| {
            let snapshots =
                model.snapshots.iter().filter(|one| one.scheduled().is_some_and(|(taker, _)| taker == name));
            (name.clone(), snapshots.count() + schedule.policies.iter().filter(|one| one.replaced_ms.is_some()).count())
        })
        .collect()
    }

    /// `row` shows a schedule without pending retention, and was requested at `sent_ms`.
    pub(super) fn check_surplus(&self, row: &Row, sent_ms: u64) -> Result<()> {
        for series in self.model().series_of(&row["Name"], sent_ms) {
            let doubt = series.doubt().or((row["LastError"] != "NULL" && series.may_have_failed())
                .then_some("a fault has made the schedule fail"));
            for (check, surplus) in [
                (Check::NoSurplus, Some(series.surplus_snapshots())),
                (Check::NoSurplusArchive, series.surplus_segments()),
            ] {
                let Some(surplus) = surplus else { continue };
                if let Some(why) = doubt.filter(|_| !surplus.is_empty()) {
                    check.excuse(why);
                    continue;
                }
                ensure!(
                    surplus.is_empty(),
                    "surplus: {surplus:?} should have expired from {series}; LastError is {}",
                    row["LastError"]
                );
                if doubt.is_none() && series.has_shrunk() {
                    check.passed();
                }
            }
        }
        Ok(())
    }
}
