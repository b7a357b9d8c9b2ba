//! Describes a catalog change by comparing a database before and after it.

use crate::catalog::database::Database;
use crate::catalog::history::{Entry, Previous};
use crate::catalog::map::Map;
use crate::catalog::table::{FIRST_VERSION, Table};

/// Adds to `entry` what is needed to turn `new` back into `old`.
pub(super) fn describe(old: &Database, new: &Database, entry: &mut Entry) {
    if old.name != new.name {
        entry.previous.push(Previous::Name(old.name.clone()));
    }
    if old.properties != new.properties {
        entry.previous.push(Previous::Properties(old.properties.clone()));
    }
    for (view, before, _) in old.views.differences(&new.views) {
        entry.previous.push(Previous::View { view: *view, definition: before.cloned().map(Box::new) });
    }
    for (table, before, after) in old.tables.differences(&new.tables) {
        let definition = |table: Option<&Table>| table.map(|table| Table { partitions: Map::new(), ..table.clone() });
        if definition(before) != definition(after) {
            entry.previous.push(Previous::Table { table: *table, definition: definition(before).map(Box::new) });
        }
        let partitions = |table: Option<&Table>| table.map(|table| table.partitions.clone()).unwrap_or_default();
        for (partition, before, after) in partitions(before).differences(&partitions(after)) {
            let definition = before.cloned().map(Box::new);
            entry.previous.push(Previous::Partition { table: *table, partition: *partition, definition });
            if let Some(brought) = after.filter(|after| before.is_none() && after.visible_version > FIRST_VERSION) {
                entry.tablets += brought.tablets.len() as u64;
            }
        }
    }
}
