//! Counts the commits that a restore in place removes.

use super::properties::{Options, Overwrite};
use super::select::Selected;
use super::warnings::listed;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::RestoreTarget;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_repo::SnapshotInfo;
use coffer_repo::archive::Point;
use std::collections::BTreeMap;

pub(super) struct InPlace<'a> {
    state: &'a State,
    database: &'a Database,
    /// The time of the restored rows.
    at_ms: u64,

    /// Whether the partitions that are not restored go too.
    drops_others: bool,
    /// Whether this cluster took the snapshot, so that ids and versions can be compared.
    is_own: bool,
    /// A standby has no commits of its own.
    is_standby: bool,
}

impl<'a> InPlace<'a> {
    pub(super) fn of(state: &'a State, database: &'a Database, info: &SnapshotInfo, options: &Options) -> InPlace<'a> {
        let archived = info.manifests.first().and_then(|part| Point::parse(&part.name));
        InPlace {
            is_standby: options.mirror,
            state,
            database,
            at_ms: archived.map_or(info.backup_time_ms, |point| point.at_ms),
            drops_others: options.clean_partitions || options.overwrite != Overwrite::Partitions,
            is_own: info.cluster_id == state.cluster_id,
        }
    }

    /// `targets` corresponds to `selected`, in the same order.
    pub(super) fn warning(&self, selected: &[Selected], targets: &[RestoreTarget]) -> Option<String> {
        if self.is_standby {
            return None;
        }
        let counts = Vec::from_iter(selected.iter().zip(targets).filter_map(|(one, target)| self.count(one, target)));
        (!counts.is_empty()).then(|| {
            format!(
                "the restore removes the commits after {}: {}, and any made while it runs",
                exact_time(self.at_ms),
                listed(&counts)
            )
        })
    }

    fn count(&self, one: &Selected, target: &RestoreTarget) -> Option<String> {
        let table = self.database.tables.get(&target.into.or(target.replaces)?)?;
        let restored = BTreeMap::from_iter(one.table.partitions.iter().map(|old| (old.name.to_lowercase(), old)));
        let is_replaced = |name: &str| {
            self.drops_others || table.partition_columns.is_empty() || restored.contains_key(&name.to_lowercase())
        };
        let journaled = self.state.commits_after(self.database.id, table, self.at_ms, is_replaced);
        // Beyond the history only versions tell, and one commit may have advanced several partitions.
        let advanced = |now: &Partition| match restored.get(&now.name.to_lowercase()) {
            Some(old) if self.is_own && old.id == now.id.0 && !one.without_rows => {
                now.visible_version.saturating_sub(old.visible_version)
            }
            _ => u64::from(now.visible_version > FIRST_VERSION && now.visible_ms > self.at_ms),
        };
        let (bound, count) = match self.state.window_start_ms(self.database.id, table.id, coffer_stdx::time::now_ms())
            <= self.at_ms
        {
            true => ("", journaled),
            false => (
                "at least ",
                table.partitions.values().filter(|now| is_replaced(&now.name)).map(advanced).fold(journaled, u64::max),
            ),
        };
        (count > 0).then(|| format!("{bound}{count} in table '{}'", table.name))
    }
}
