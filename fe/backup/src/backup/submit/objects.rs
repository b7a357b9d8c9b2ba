//! Selects the tables and partitions of a BACKUP. Pure.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::{Table, Tablet};
use coffer_fe_meta::error::{self, Error, Result};
use coffer_fe_sql::ast::{Objects, TableRef};

/// Table names, each with partition names (empty: all of them); an empty list means every table.
pub type Chosen = Vec<(String, Vec<String>)>;

/// Resolves `objects` in a database. Also returns warnings, such as for names that match nothing.
pub fn choose(database: &Database, objects: &Objects) -> Result<(Chosen, Vec<String>)> {
    let mut warnings = Vec::new();
    let chosen = match objects {
        Objects::All => {
            if database.tables.is_empty() && database.views.is_empty() {
                warnings.push(format!("database '{}' is empty, and so is its backup", database.name));
            }
            return Ok((Vec::new(), warnings));
        }
        Objects::OnKinds { tables, views, named } => {
            let mut chosen: Chosen = named.iter().map(|named| resolve_named(database, named)).collect::<Result<_>>()?;
            let all_tables = database.tables.values().filter(|_| *tables).map(|table| &table.name);
            let all_views = database.views.values().filter(|_| *views).map(|view| &view.name);
            let mut rest: Vec<&String> = all_tables.chain(all_views).collect();
            rest.retain(|name| !chosen.iter().any(|(known, _)| known == *name));
            rest.sort();
            let rest: Chosen = rest.into_iter().map(|name| (name.clone(), Vec::new())).collect();
            chosen.extend(rest);
            chosen
        }
        Objects::On(tables) => tables.iter().map(|named| resolve_named(database, named)).collect::<Result<Chosen>>()?,
        Objects::Exclude(tables) => {
            for view in tables.iter().filter(|named| database.view(&named.table).is_some()) {
                view.check_as_view()?;
            }
            warnings = tables.iter().flat_map(|named| unknown_exclude_warnings(database, named)).collect();
            let mut all: Vec<&Table> = database.tables.values().collect();
            all.sort_by(|left, right| left.name.cmp(&right.name));
            let mut chosen: Chosen = all.into_iter().filter_map(|table| after_exclude(table, tables)).collect();
            let kept = database.views.values().filter(|view| !tables.iter().any(|named| named.table == view.name));
            let mut views: Vec<(String, Vec<String>)> = kept.map(|view| (view.name.clone(), Vec::new())).collect();
            views.sort();
            chosen.extend(views);
            chosen
        }
    };
    if chosen.is_empty() {
        return Err(Error::invalid(format!(
            "nothing of database '{}' is left to back up; check ON and EXCLUDE",
            database.name
        )));
    }
    Ok((chosen, warnings))
}

pub fn tablet_count(database: &Database, chosen: &Chosen) -> usize {
    tablets(database, chosen).len()
}

pub(crate) fn tablets<'a>(database: &'a Database, chosen: &Chosen) -> Vec<&'a Tablet> {
    if chosen.is_empty() {
        return database.tables.values().flat_map(|table| table.tablets().map(|(_, tablet)| tablet)).collect();
    }
    let tables = chosen.iter().filter_map(|(name, partitions)| Some((database.table(name)?, partitions)));
    let partitions = tables.flat_map(|(table, names)| {
        table.partitions.values().filter(move |partition| names.is_empty() || names.contains(&partition.name))
    });
    partitions.flat_map(|partition| partition.tablets.iter()).collect()
}

fn unknown_exclude_warnings(database: &Database, named: &TableRef) -> Vec<String> {
    if database.view(&named.table).is_some() {
        return Vec::new();
    }
    let Some(table) = database.table(&named.table) else {
        return vec![format!("EXCLUDE: there is no table '{}' in database '{}'", named.table, database.name)];
    };
    let unknown = named.partitions.iter().filter(|name| table.partition(name).is_none());
    unknown.map(|name| format!("EXCLUDE: there is no partition '{name}' in table '{}'", table.name)).collect()
}

fn resolve_named(database: &Database, named: &TableRef) -> Result<(String, Vec<String>)> {
    if let Some(view) = database.view(&named.table) {
        named.check_as_view()?;
        return Ok((view.name.clone(), Vec::new()));
    }
    let table = database.table(&named.table).ok_or_else(|| error::unknown_table(&named.table))?;
    let partitions = named.partitions.iter().map(|name| {
        let partition = table.partition(name).ok_or_else(|| error::unknown_partition(name, &table.name))?;
        Ok(partition.name.clone())
    });
    Ok((table.name.clone(), partitions.collect::<Result<_>>()?))
}

/// The part of a table that remains after EXCLUDE. Unknown names are ignored.
fn after_exclude(table: &Table, excluded: &[TableRef]) -> Option<(String, Vec<String>)> {
    let Some(named) = excluded.iter().find(|named| named.table == table.name) else {
        return Some((table.name.clone(), Vec::new()));
    };
    if named.partitions.is_empty() {
        return None;
    }
    let excluded = |name: &str| named.partitions.iter().any(|other| other.eq_ignore_ascii_case(name));
    let left = table.partitions.values().filter(|partition| !excluded(&partition.name));
    let left: Vec<String> = left.map(|partition| partition.name.clone()).collect();
    (!left.is_empty()).then(|| (table.name.clone(), left))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::fixtures::{database, table};

    fn named(table: &str, partitions: &[&str]) -> TableRef {
        let partitions = partitions.iter().map(|name| (*name).to_owned()).collect();
        TableRef { table: table.to_owned(), partitions, alias: None }
    }

    fn choice(objects: Objects) -> Result<String, String> {
        let database = database(vec![table("b", &["p1", "p2"]), table("a", &["q"])]);
        let (chosen, _) = choose(&database, &objects).map_err(|error| error.message().to_owned())?;
        Ok(chosen.into_iter().map(|(table, partitions)| format!("{table}{partitions:?}")).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn selecting_everything_gives_an_empty_list() {
        assert_eq!(choice(Objects::All), Ok(String::new()));
        let (_, warnings) = choose(&database(Vec::new()), &Objects::All).unwrap();
        assert_eq!(warnings, ["database 'd' is empty, and so is its backup"]);
    }

    #[test]
    fn all_tables_or_views_combine_with_named_objects() {
        let kinds = |tables, views, named| choice(Objects::OnKinds { tables, views, named });
        assert_eq!(kinds(true, false, vec![named("b", &["p1"])]), Ok("b[\"p1\"] a[]".to_owned()));
        assert_eq!(kinds(false, false, vec![named("b", &[])]), Ok("b[]".to_owned()));
        assert!(kinds(false, true, Vec::new()).unwrap_err().contains("nothing of database 'd'"));
    }

    #[test]
    fn named_tables_and_partitions_must_exist() {
        assert_eq!(choice(Objects::On(vec![named("a", &[]), named("b", &["P2"])])), Ok("a[] b[\"p2\"]".to_owned()));
        assert_eq!(choice(Objects::On(vec![named("x", &[])])), Err("Unknown table 'x'".to_owned()));
        assert!(choice(Objects::On(vec![named("b", &["p9"])])).unwrap_err().contains("Unknown partition p9"));
    }

    #[test]
    fn unknown_excluded_names_give_warnings() {
        let database = database(vec![table("b", &["p1", "p2"]), table("a", &["q"])]);
        let excluded = Objects::Exclude(vec![named("x", &[]), named("b", &["p1", "p9"])]);
        let (_, warnings) = choose(&database, &excluded).unwrap();
        assert_eq!(
            warnings,
            ["EXCLUDE: there is no table 'x' in database 'd'", "EXCLUDE: there is no partition 'p9' in table 'b'"]
        );
    }

    #[test]
    fn excluded_names_are_left_out_and_unknown_ones_ignored() {
        assert_eq!(choice(Objects::Exclude(vec![named("a", &[]), named("x", &[])])), Ok("b[]".to_owned()));
        assert_eq!(choice(Objects::Exclude(vec![named("b", &["P1"])])), Ok("a[] b[\"p2\"]".to_owned()));
        assert_eq!(choice(Objects::Exclude(vec![named("b", &["p1", "p2"])])), Ok("a[]".to_owned()));
        let error = choice(Objects::Exclude(vec![named("a", &[]), named("b", &[])])).unwrap_err();
        assert!(error.contains("nothing of database 'd'"), "{error}");
    }
}
