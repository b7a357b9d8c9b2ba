//! Creates the databases of attached snapshots.

use super::catalog::create_database;
use crate::catalog::attachment::Attachment;
use crate::catalog::database::Database;
use crate::catalog::map::Map;
use crate::catalog::table::{Partition, Table};
use crate::catalog::view::View;
use crate::command::Outcome;
use crate::error::{self, Error, Result};
use crate::limits::MAX_ATTACHMENTS;
use crate::state::State;
use coffer_proto::ids::{DbId, PartitionId, RepositoryId, TableId};

pub(super) fn attach(state: &mut State, source: &Database, attachment: &Attachment) -> Result<Outcome> {
    if !state.repositories.contains_key(&attachment.repository) {
        return Err(error::unknown_repository(&attachment.repository.to_string()));
    }
    if state.attachments.len() >= MAX_ATTACHMENTS {
        return Err(Error::limit(format!(
            "Cannot attach the snapshot: a cluster has at most {MAX_ATTACHMENTS} attached ones; drop one's database"
        )));
    }
    let Outcome::Created(db) = create_database(state, &source.name)? else {
        return Err(Error::bug("a new database has no id"));
    };
    let mut database = Database { properties: source.properties.clone(), ..Database::new(DbId(db), &source.name) };
    let mut tablets = Map::new();
    for table in source.tables.values() {
        let mut copy = Table { id: TableId(state.take_id()), partitions: Map::new(), ..table.clone() };
        for partition in table.partitions.values() {
            let id = PartitionId(state.take_id());
            tablets.set(id, attachment.tablets.get(&partition.id).cloned());
            copy.partitions.insert(id, Partition { id, ..partition.clone() });
        }
        database.tables.insert(copy.id, copy);
    }
    for view in source.views.values() {
        let id = TableId(state.take_id());
        database.views.insert(id, View { id, ..view.clone() });
    }
    state.attachments.insert(database.id, Attachment { tablets, ..attachment.clone() });
    state.databases.insert(database.id, database);
    Ok(Outcome::Created(db))
}

pub(super) fn check_repository_unused(state: &State, repository: RepositoryId) -> Result<()> {
    let mut using = state.attachments.iter().filter(|(_, attachment)| attachment.repository == repository);
    using.find_map(|(db, _)| state.databases.get(db)).map_or(Ok(()), |database| {
        Err(Error::conflict(format!(
            "Cannot drop the repository: database '{}' is one of its snapshots; run DROP DATABASE first",
            database.name
        )))
    })
}
