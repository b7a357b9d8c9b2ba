//! Creates, replaces and drops views, and rewrites their queries when a database is renamed.

use super::catalog::{check_name_not_restoring, known_database, known_database_mut};
use super::recycle_bin;
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::view::View;
use crate::command::Outcome;
use crate::definition::{NewText, NewTexts, NewView};
use crate::error::{self, Error, Result};
use crate::limits;
use crate::state::State;
use coffer_proto::ids::{DbId, TableId};
use std::collections::BTreeMap;

pub(super) fn create(state: &mut State, new: &NewView) -> Result<Outcome> {
    let database = known_database(state, new.db)?;
    let name = &new.view.name;
    let before = database.view(name).filter(|_| new.replace).map(|view| view.id);
    if before.is_none() && database.has(name) {
        return Err(error::table_exists(name));
    }
    check_name_not_restoring(state, new.db, name)?;
    if database.tables.len() + database.views.len() >= limits::MAX_TABLES_PER_DATABASE {
        let most = limits::MAX_TABLES_PER_DATABASE;
        return Err(Error::limit(format!("database '{}' has {most} tables, which is the limit", database.name)));
    }
    let id = TableId(state.take_id());
    let database = known_database_mut(state, new.db)?;
    if let Some(before) = before {
        database.views.remove(&before);
    }
    database.views.insert(id, View { id, ..new.view.clone() });
    Ok(Outcome::Created(id.0))
}

pub(super) fn drop(state: &mut State, db: DbId, view: TableId, recycle_ms: Option<u64>) -> Result<Outcome> {
    let gone = known_database_mut(state, db)?.views.remove(&view);
    let view = gone.ok_or_else(|| error::unknown_table(&view.to_string()))?;
    if let Some(now_ms) = recycle_ms {
        recycle_bin::put(state, Dropped::View { db, view }, now_ms);
    }
    Ok(Outcome::Done)
}

/// Refuses rewritten view queries if a view was created or changed after the leader computed them.
pub(super) fn check_texts(state: &State, new: &NewTexts) -> Result<()> {
    let known: BTreeMap<TableId, &View> = state.views().map(|(_, view)| (view.id, view)).collect();
    let later = known.keys().next_back().is_some_and(|last| last.0 > new.newest);
    let other = |text: &NewText| known.get(&text.view).is_none_or(|view| view.query != text.before);
    if later || new.texts.iter().any(other) {
        return Err(Error::conflict("views were changed concurrently; try again"));
    }
    Ok(())
}

/// Stores the rewritten view queries that `check_texts` has accepted.
pub(super) fn write_texts(state: &mut State, new: &NewTexts) {
    for text in &new.texts {
        let place = state.views().find(|(_, view)| view.id == text.view).map(|(db, _)| db);
        let live = place.and_then(|db| state.databases.get_mut(&db)?.views.get_mut(&text.view));
        if let Some(view) = live {
            view.query.clone_from(&text.after);
            continue;
        }
        let alone = state.bin.contains_key(&text.view.0);
        let key = if alone { Some(text.view.0) } else { place.map(|db| db.0) };
        match key.and_then(|key| state.bin.get_mut(&key)).map(|entry| &mut entry.what) {
            Some(Dropped::View { view, .. }) => view.query.clone_from(&text.after),
            Some(Dropped::Database(database)) => {
                database.views.get_mut(&text.view).into_iter().for_each(|view| view.query.clone_from(&text.after));
            }
            Some(Dropped::Table { .. } | Dropped::Partition { .. }) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::command::Command;
    use crate::definition::Definition;
    use crate::error::ErrorKind;

    #[test]
    fn a_view_name_is_unique_in_its_database() {
        let mut sample = Sample::new();
        let db = sample.db;
        let make = |name: &str, query: &str, replace| {
            let view = View {
                id: TableId(0),
                name: name.to_owned(),
                columns: Vec::new(),
                query: query.to_owned(),
                comment: String::new(),
                created_ms: 1,
            };
            Command::Define(Definition::CreateView(NewView { db, view, replace }))
        };
        let first = sample.create(&make("v", "SELECT 1", false));
        assert_eq!(sample.refused(&make("v", "SELECT 2", false)).number(), 1050);
        assert_eq!(sample.refused(&make("t", "SELECT 2", true)).number(), 1050);
        let table = sample.new_table("v");
        assert_eq!(sample.refused(&Command::CreateTable(table)).number(), 1050);
        let second = sample.create(&make("v", "SELECT 2", true));
        assert!(first != second && sample.state.databases[&db].views.len() == 1);
        assert_eq!(sample.state.databases[&db].view("v").unwrap().query, "SELECT 2");
        let drop = Command::Define(Definition::DropView { db, view: TableId(second), recycle_ms: None });
        sample.ok(&drop);
        sample.refuses(&drop, ErrorKind::NotFound, "Unknown table");
    }
    #[test]
    fn renaming_a_database_rewrites_live_and_dropped_views() {
        let mut sample = Sample::new();
        let db = sample.db;
        let view = |name: &str| View {
            id: TableId(0),
            name: name.to_owned(),
            columns: Vec::new(),
            query: "old".to_owned(),
            comment: String::new(),
            created_ms: 1,
        };
        let make =
            |name: &str| Command::Define(Definition::CreateView(NewView { db, view: view(name), replace: false }));
        let live = sample.create(&make("live"));
        let dropped = sample.create(&make("dropped"));
        sample.ok(&Command::Define(Definition::DropView { db, view: TableId(dropped), recycle_ms: Some(1) }));
        let other = sample.create(&Command::CreateDatabase { name: "other".to_owned() });
        let new = NewView { db: DbId(other), view: view("within"), replace: false };
        let within = sample.create(&Command::Define(Definition::CreateView(new)));
        sample.ok(&Command::Define(Definition::RecycleDatabase { db: DbId(other), now_ms: 1 }));
        let text = |id| NewText { view: TableId(id), before: "old".to_owned(), after: "new".to_owned() };
        let rename = |newest: u64, name: &str| {
            let views = Some(NewTexts { newest, texts: [live, dropped, within].map(text).to_vec() });
            Command::Define(Definition::RenameDatabase { db, name: name.to_owned(), views })
        };
        sample.refuses(&rename(live, "x"), ErrorKind::Conflict, "concurrently");
        sample.ok(&rename(within, "x"));
        let texts: Vec<&str> = sample.state.views().map(|(_, view)| view.query.as_str()).collect();
        assert_eq!(texts, ["new"; 3]);
        sample.refuses(&rename(within, "y"), ErrorKind::Conflict, "concurrently");
    }
}
