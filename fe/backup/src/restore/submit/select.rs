//! Selects the tables and partitions that a RESTORE reads from a snapshot, and their new names. Pure.

use coffer_fe_meta::catalog::table::COLOCATE_WITH;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::{Objects, TableRef};
use coffer_repo::{LostPartitions, SnapshotMeta, TableMeta, ViewMeta};
use std::collections::HashSet;

/// A table of the snapshot with the partitions to restore, and the name it gets.
#[derive(Debug, Clone, PartialEq)]
pub struct Selected {
    /// The snapshot's table, reduced to the partitions to restore.
    pub table: TableMeta,
    pub name: String,
    /// Whether the snapshot is metadata-only, so that the table is restored empty.
    pub without_rows: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct SelectedView {
    pub view: ViewMeta,
    pub name: String,
}

/// Resolves `objects` to tables and views of a snapshot.
pub fn select(meta: SnapshotMeta, objects: &Objects, label: &str) -> Result<(Vec<Selected>, Vec<SelectedView>)> {
    let same = |view: ViewMeta| SelectedView { name: view.name.clone(), view };
    let (tables, views): (Vec<Selected>, Vec<SelectedView>) = match objects {
        // An empty snapshot is allowed: with `clean_tables`, restoring it empties the database.
        Objects::All => {
            return Ok((meta.tables.into_iter().map(whole).collect(), meta.views.into_iter().map(same).collect()));
        }
        Objects::OnKinds { tables: all_tables, views: all_views, named } => {
            let (mut tables, mut views) = match named.is_empty() {
                true => (Vec::new(), Vec::new()),
                false => select(meta.clone(), &Objects::On(named.clone()), label)?,
            };
            let is_named = |name: &str| named.iter().any(|named| named.table == name);
            tables.extend(meta.tables.into_iter().filter(|table| *all_tables && !is_named(&table.name)).map(whole));
            views.extend(meta.views.into_iter().filter(|view| *all_views && !is_named(&view.name)).map(same));
            (tables, views)
        }
        Objects::On(named) => {
            let (mut tables, mut views) = (Vec::new(), Vec::new());
            for named in named {
                match meta.view(&named.table) {
                    Some(view) => views.push(select_view(view, named)?),
                    None => tables.push(select_table(&meta, named, label)?),
                }
            }
            (tables, views)
        }
        Objects::Exclude(named) => {
            for view in named.iter().filter(|named| meta.view(&named.table).is_some()) {
                view.check_as_view()?;
            }
            let kept = |view: &ViewMeta| !named.iter().any(|named| named.table == view.name);
            (
                meta.tables.into_iter().filter_map(|table| after_exclude(table, named)).collect(),
                meta.views.into_iter().filter(kept).map(same).collect(),
            )
        }
    };
    if tables.is_empty() && views.is_empty() {
        return Err(Error::invalid(format!("nothing of snapshot {label} is left to restore; check ON and EXCLUDE")));
    }
    Ok((tables, views))
}

/// Removes all other tablets. Partitions with fewer buckets fit no colocation group.
pub(super) fn keep_tablets(selected: &mut [Selected], tablets: &HashSet<u64>) {
    for Selected { table, .. } in selected {
        table.properties.remove(COLOCATE_WITH);
        table.partitions.iter_mut().for_each(|partition| partition.tablets.retain(|id| tablets.contains(id)));
    }
}

fn select_view(view: &ViewMeta, named: &TableRef) -> Result<SelectedView> {
    named.check_as_view()?;
    Ok(SelectedView { name: named.alias.clone().unwrap_or_else(|| view.name.clone()), view: view.clone() })
}

/// Warnings for EXCLUDE names that match nothing.
pub fn nothing_excluded(meta: &SnapshotMeta, objects: &Objects, label: &str) -> Vec<String> {
    let Objects::Exclude(named) = objects else { return Vec::new() };
    let mut warnings = Vec::new();
    for named in named {
        if meta.view(&named.table).is_some() {
            continue;
        }
        let Some(table) = meta.table(&named.table) else {
            warnings.push(format!("EXCLUDE: there is no table '{}' in snapshot {label}", named.table));
            continue;
        };
        let there = |name: &&String| table.partitions.iter().any(|other| other.name.eq_ignore_ascii_case(name));
        for name in named.partitions.iter().filter(|name| !there(name)) {
            warnings.push(format!("EXCLUDE: there is no partition '{name}' in table '{}' of the snapshot", table.name));
        }
    }
    warnings
}

fn whole(table: TableMeta) -> Selected {
    Selected { name: table.name.clone(), table, without_rows: false }
}

fn select_table(meta: &SnapshotMeta, named: &TableRef, label: &str) -> Result<Selected> {
    let missing = || Error::not_found(format!("Table {} does not exist in snapshot {label}", named.table));
    let mut table = meta.table(&named.table).ok_or_else(missing)?.clone();
    let unknown = |name: &&String| !table.partitions.iter().any(|other| other.name.eq_ignore_ascii_case(name));
    if let Some(name) = named.partitions.iter().find(unknown) {
        return Err(Error::not_found(format!(
            "Partition {name} of table {} does not exist in snapshot {label}",
            table.name
        )));
    }
    if !named.partitions.is_empty() {
        table.partitions.retain(|partition| is_named(&named.partitions, &partition.name));
    }
    let name = named.alias.clone().unwrap_or_else(|| table.name.clone());
    Ok(Selected { name, ..whole(table) })
}

/// The part of a table that remains after EXCLUDE. Unknown names are ignored.
fn after_exclude(mut table: TableMeta, excluded: &[TableRef]) -> Option<Selected> {
    if let Some(named) = excluded.iter().find(|named| named.table == table.name) {
        if named.partitions.is_empty() {
            return None;
        }
        table.partitions.retain(|partition| !is_named(&named.partitions, &partition.name));
        if table.partitions.is_empty() {
            return None;
        }
    }
    Some(whole(table))
}

fn is_named(names: &[String], name: &str) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}

/// Refuses to restore a database or table as a whole from a snapshot that left out partitions with lost tablets.
pub(super) fn check_whole(lost: &LostPartitions, objects: &Objects, label: &str) -> Result<()> {
    let is_whole = |one: &TableRef| one.partitions.is_empty();
    let needs_lost = match objects {
        Objects::All | Objects::OnKinds { tables: true, .. } => true,
        Objects::On(named) | Objects::OnKinds { named, .. } => named.iter().any(|one| {
            is_whole(one) && lost.has_table(&one.table) || one.partitions.iter().any(|name| lost.has(&one.table, name))
        }),
        Objects::Exclude(named) => {
            lost.tables().any(|table| !named.iter().any(|one| one.table == table && is_whole(one)))
        }
    };
    match lost.describe().filter(|_| needs_lost) {
        None => Ok(()),
        Some(lacks) => Err(Error::invalid(format!(
            "Cannot restore snapshot {label} as if it were whole: it {lacks}. Name its other tables or partitions with ON, or \
             use an earlier snapshot"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::submit::fixtures::meta;

    fn named(table: &str, partitions: &[&str], alias: Option<&str>) -> TableRef {
        let partitions = partitions.iter().map(|name| (*name).to_owned()).collect();
        TableRef { table: table.to_owned(), partitions, alias: alias.map(str::to_owned) }
    }

    fn choice(objects: Objects) -> Result<String, String> {
        let (selected, _) = select(meta(), &objects, "s").map_err(|error| error.message().to_owned())?;
        let text = selected.into_iter().map(|one| {
            let partitions: Vec<String> = one.table.partitions.into_iter().map(|partition| partition.name).collect();
            format!("{}={}({})", one.name, one.table.name, partitions.join(","))
        });
        Ok(text.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn selects_all_named_or_all_but_excluded_tables() {
        assert_eq!(choice(Objects::All), Ok("a=a(a) b=b(p1,p2)".to_owned()));
        let on = vec![named("b", &["P2"], Some("copy")), named("a", &[], None)];
        assert_eq!(choice(Objects::On(on)), Ok("copy=b(p2) a=a(a)".to_owned()));
        let kinds = |tables, named| Objects::OnKinds { tables, views: false, named };
        assert_eq!(choice(kinds(true, vec![named("b", &["p1"], Some("c"))])), Ok("c=b(p1) a=a(a)".to_owned()));
        assert!(choice(kinds(false, Vec::new())).is_err());
        let but = vec![named("a", &[], None), named("b", &["p1"], None), named("x", &[], None)];
        assert_eq!(choice(Objects::Exclude(but)), Ok("b=b(p2)".to_owned()));
        let but = vec![named("b", &["p1", "p9"], None), named("x", &[], None)];
        let warnings = nothing_excluded(&meta(), &Objects::Exclude(but), "s");
        assert_eq!(
            warnings,
            [
                "EXCLUDE: there is no partition 'p9' in table 'b' of the snapshot",
                "EXCLUDE: there is no table 'x' in snapshot s"
            ]
        );
        assert!(nothing_excluded(&meta(), &Objects::All, "s").is_empty());
        let error = choice(Objects::Exclude(vec![named("a", &[], None), named("b", &["p1", "p2"], None)])).unwrap_err();
        assert_eq!(error, "nothing of snapshot s is left to restore; check ON and EXCLUDE");
    }

    #[test]
    fn views_are_chosen_like_tables() {
        let with_view = || {
            let mut meta = meta();
            meta.views.push(ViewMeta {
                id: 9,
                name: "v".to_owned(),
                columns: Vec::new(),
                query: "SELECT 1".to_owned(),
                comment: String::new(),
            });
            meta
        };
        let names = |objects: Objects| {
            let (tables, views) = select(with_view(), &objects, "s").unwrap();
            let views: Vec<String> = views.into_iter().map(|one| one.name).collect();
            (tables.len(), views)
        };
        let v = || vec!["v".to_owned()];
        assert_eq!(names(Objects::All), (2, v()));
        assert_eq!(names(Objects::On(vec![named("v", &[], Some("w"))])), (0, vec!["w".to_owned()]));
        assert_eq!(names(Objects::Exclude(vec![named("v", &[], None)])), (2, Vec::new()));
        assert_eq!(names(Objects::Exclude(vec![named("a", &[], None)])), (1, v()));
        let parts = Objects::On(vec![named("v", &["p"], None)]);
        assert!(select(with_view(), &parts, "s").unwrap_err().message().contains("has no partitions"));
        assert!(nothing_excluded(&with_view(), &Objects::Exclude(vec![named("v", &[], None)]), "s").is_empty());
    }

    #[test]
    fn errors_name_objects_missing_from_the_snapshot() {
        let error = |table, partitions| choice(Objects::On(vec![named(table, partitions, None)])).unwrap_err();
        assert_eq!(error("x", &[]), "Table x does not exist in snapshot s");
        assert_eq!(error("b", &["p9"]), "Partition p9 of table b does not exist in snapshot s");
    }
}
