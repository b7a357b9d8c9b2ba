//! Replicated tables for the tests of replica maintenance and loads.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::map::Map;
use coffer_fe_meta::catalog::table::{Partition, Table, Tablet};
use coffer_fe_meta::command::{Command, NewPartition, NewTable, Outcome};
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, DbId, PartitionId, TableId, TabletId};
use coffer_stdx::{Error, Result};
use coffer_table::{Column, ColumnType, Schema};
use std::collections::BTreeMap;

/// The database of [`state`].
pub const DB: DbId = DbId(1);
pub const TABLE: TableId = TableId(2);

/// A table of partitions with tablets, each on all `backends`.
pub fn table(partitions: &[(u64, &[u64])], backends: &[u64]) -> Table {
    let replicas: Vec<BackendId> = backends.iter().copied().map(BackendId).collect();
    let partition = |(id, tablets): &(u64, &[u64])| {
        let tablet = |id: &u64| Tablet { id: TabletId(*id), replicas: replicas.clone() };
        let partition = Partition {
            id: PartitionId(*id),
            name: format!("p{id}"),
            range: None,
            replication_num: replicas.len() as u32,
            visible_version: 1,
            visible_ms: 0,
            committed_version: 1,
            tablets: tablets.iter().map(tablet).collect(),
        };
        (partition.id, partition)
    };
    Table {
        id: TABLE,
        name: "t".to_owned(),
        schema: Schema {
            columns: Vec::new(),
            model: coffer_table::Model::Duplicate,
            past: coffer_table::Past::default(),
        },
        partition_columns: Vec::new(),
        partitioning: Default::default(),
        bucket_columns: Vec::new(),
        properties: BTreeMap::new(),
        comment: String::new(),
        created_ms: 0,
        had_deletes: false,
        partitions: partitions.iter().map(partition).collect(),
    }
}

/// A state with one database of one table.
pub fn state(table: Table) -> State {
    let mut state = State::default();
    let tables = Map::from([(table.id, table)]);
    state.databases.insert(DB, Database { tables, ..Database::new(DB, "d") });
    state
}

/// In-memory metadata with table `d.t`: two tablets, each on all three backends.
pub async fn meta_with_table() -> Result<Meta> {
    let meta = Meta::in_memory();
    let addresses = (1..4).map(|port| ("b".to_owned(), port)).collect();
    meta.propose(Command::AddBackends { addresses, now_ms: 0 }).await?;
    let replicas: Vec<BackendId> = meta.view(|state| state.backends.keys().copied().collect());
    let Outcome::Created(db) = meta.propose(Command::CreateDatabase { name: "d".to_owned() }).await? else {
        return Err(Error::bug("the database was not created"));
    };
    let column = Column {
        name: "id".to_owned(),
        kind: ColumnType::Int,
        nullable: true,
        default: None,
        key: true,
        comment: String::new(),
        aggregate: None,
    };
    let partition =
        NewPartition { name: "t".to_owned(), range: None, replication_num: 3, placement: vec![replicas; 2] };
    let new = NewTable {
        db: DbId(db),
        name: "t".to_owned(),
        schema: Schema {
            columns: vec![column],
            model: coffer_table::Model::Duplicate,
            past: coffer_table::Past::default(),
        },
        partition_columns: Vec::new(),
        partitioning: Default::default(),
        bucket_columns: vec!["id".to_owned()],
        properties: BTreeMap::new(),
        comment: String::new(),
        partitions: vec![partition],
        now_ms: 0,
    };
    meta.propose(Command::CreateTable(new)).await?;
    Ok(meta)
}
