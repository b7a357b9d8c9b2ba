//! DDL for databases and tables: check the statement against a view of the state, then propose one command.
//!
//! All stateless checks happen here. `apply` rechecks anything that may change before the command is logged. A crash
//! before that has no effect, since backends learn of a tablet only with its first rows.

mod alter;
mod alter_table;
mod columns;
mod database;
mod model;
mod partition;
mod ranges;
#[cfg(test)]
pub(crate) mod sample;

pub use crate::compat::in_ddl::*;
pub(in crate::exec) use alter_table::alter_table;
pub use alter_table::alter_table_set;
pub use coffer_fe_schema::properties::{
    AUTO_BUCKET, COLOCATE_WITH, REPLICATION_ALLOCATION, REPLICATION_NUM, show_allocation,
};
pub(in crate::exec) use database::{alter_database_if, rename_database, set_database};
pub use database::{create_database, execute_drop_database};

use crate::exec::answer::{Answer, Done, RowSet};
use crate::exec::context::Context;
use crate::exec::dynamic;
use crate::exec::session::Session;
use crate::placement::{check_buckets, living};
use coffer_ddl::properties::{AUTO_PARTITION, ORDER_BY, SEQUENCE_COLUMN};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::{Partitioning, Table};
use coffer_fe_meta::command::{Command, NewPartition, NewTable, Placement, UndoChange};
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::error::{self, Error, Result, number};
use coffer_fe_meta::limits;
use coffer_fe_meta::state::State;
use coffer_fe_schema::auto_partition::Rule;
use coffer_fe_schema::dynamic::spec;
use coffer_fe_schema::placement::too_few;
use coffer_fe_schema::{colocate, indexes, properties};
use coffer_fe_sql::ast::{CreateTable, ObjectName, Properties};
use coffer_proto::ids::{DbId, PartitionId, TableId};
use coffer_stdx::time::now_ms;
use coffer_table::{KeyRange, Schema};
use std::collections::BTreeMap;
use std::time::Duration;

pub async fn create_table(context: &Context, session: &Session, statement: &CreateTable) -> Result<Answer> {
    let name = &statement.table.name;
    let (db, exists) = resolve_new_table(context, session, &statement.table)?;
    let known = error::table_exists(name);
    if exists {
        return if statement.if_not_exists { Ok(as_warning(&known)) } else { Err(known) };
    }
    let (new, warnings) = new_table(context, db, statement)?;
    match context.meta.propose(Command::CreateTable(new)).await {
        Ok(_) => Ok(Answer::Done(Done { warnings, ..Done::default() })),
        Err(error) if statement.if_not_exists && error.number() == number::TABLE_EXISTS => Ok(as_warning(&error)),
        Err(error) => Err(error),
    }
}

/// The new table's database, and whether the name is taken. Fails if a running CREATE TABLE AS SELECT has the name.
pub(in crate::exec) fn resolve_new_table(
    context: &Context,
    session: &Session,
    name: &ObjectName,
) -> Result<(DbId, bool)> {
    context.meta.view(|state| {
        let database = state.database_or_current(name.database.as_deref(), session.database.as_deref())?;
        database.table(&name.name).map_or(Ok(()), |table| state.check_created(table))?;
        Ok((database.id, database.has(&name.name)))
    })
}

/// EXPLAIN CREATE TABLE: fails as CREATE TABLE would if the name were free, and otherwise returns its warnings.
pub(in crate::exec) fn explain_create(context: &Context, session: &Session, statement: &CreateTable) -> Result<Answer> {
    let (named, current) = (statement.table.database.as_deref(), session.database.as_deref());
    let db =
        context.meta.view(|state| state.database_or_current(named, current).map_or(DbId(0), |database| database.id));
    let (_, warnings) = new_table(context, db, statement)?;
    let mut rows = RowSet::new(["Table", "Warnings"]);
    rows.push([statement.table.name.clone(), warnings.join("; ")]);
    Ok(Answer::Rows(rows))
}

/// The table that a statement defines, with its replicas placed, and the warnings for the client.
pub(in crate::exec) fn new_table(
    context: &Context,
    db: DbId,
    statement: &CreateTable,
) -> Result<(NewTable, Vec<String>)> {
    let name = &statement.table.name;
    let mut plan = Plan::new(statement, context.config.default_buckets.get_u32())?;
    dynamic::check_partition_count(&plan.properties, context.config.max_dynamic_partition_num.get())?;
    // Use a copy of the state, so that counting replicas in a large catalog does not block changes.
    let state = context.meta.view(State::clone);
    let mut places = living(&context.backends, &state);
    // The database's replica count is the default for its tables.
    let usual = state.databases.get(&db).map(|database| properties::for_database(&database.properties)).transpose()?;
    plan.replication_num = plan.replication_num.or(usual.flatten());
    let replicas = plan.replicas(context.config.default_replication_num.get_u32(), places.len())?;
    let group = colocated(&state, db, &plan, replicas)?;
    let mut partitions = Vec::with_capacity(plan.ranges.len());
    for (partition, range) in &plan.ranges {
        let own = plan.own_replicas.get(partition).copied().unwrap_or(replicas);
        let placement = match group.clone().or_else(|| first_placement(&plan, &partitions)) {
            Some(placement) => placement,
            None => places.place(plan.buckets_of(partition), own)?,
        };
        partitions.push(NewPartition {
            name: partition.clone(),
            range: range.clone(),
            replication_num: own,
            placement,
        });
    }
    let partitioning = Partitioning { list: plan.list, buckets: plan.buckets };
    let mut properties = plan.properties;
    properties.insert(REPLICATION_NUM.to_owned(), replicas.to_string());
    let new = NewTable {
        db,
        name: name.clone(),
        schema: plan.schema,
        partition_columns: plan.partition_columns,
        partitioning,
        bucket_columns: plan.bucket_columns,
        properties,
        comment: statement.comment.clone(),
        partitions,
        now_ms: now_ms(),
    };
    let few = few_replicas_warning(
        plan.replication_num.is_none(),
        replicas,
        context.config.default_replication_num.get_u32(),
    );
    Ok((new, plan.note.into_iter().chain(few).collect()))
}

/// The warning for a table that got fewer replicas than the default, because too few backends are alive.
fn few_replicas_warning(by_default: bool, replicas: u32, usual: u32) -> Option<String> {
    let few = by_default && replicas < usual;
    few.then(|| {
        format!(
            "{replicas} of {usual} replicas, as only {replicas} backends are alive; when there are more: ALTER TABLE ... \
             MODIFY PARTITION (*) SET (\"replication_num\" = \"{usual}\")"
        )
    })
}

/// The placement of a new table's colocation group, if it has a group that already has partitions.
fn colocated(state: &State, db: DbId, plan: &Plan, replicas: u32) -> Result<Option<Placement>> {
    let (Some(group), Some(database)) = (plan.properties.get(COLOCATE_WITH), state.databases.get(&db)) else {
        return Ok(None);
    };
    if plan.own_replicas.values().any(|own| *own != replicas) {
        return Err(Error::invalid(format!("Colocate tables must have same replication num: {replicas}")));
    }
    let column = |name: &String| Some((name.clone(), plan.schema.columns[plan.schema.index_of(name)?].kind));
    let columns = plan.bucket_columns.iter().filter_map(column).collect();
    colocate::check_dynamic_partitions(&plan.properties, plan.buckets, replicas)?;
    colocate::check(database, group, &colocate::Shape { buckets: plan.buckets, replicas, columns })?;
    Ok(colocate::places(database, group))
}

/// In the first table of a colocation group, the first partition's placement, which its other partitions must share.
fn first_placement(plan: &Plan, made: &[NewPartition]) -> Option<Placement> {
    plan.properties.contains_key(COLOCATE_WITH).then(|| made.first().map(|first| first.placement.clone())).flatten()
}

/// A CREATE TABLE that has passed all stateless checks.
pub(super) struct Plan {
    pub(super) schema: Schema,
    pub(super) partition_columns: Vec<String>,
    pub(super) bucket_columns: Vec<String>,
    pub(super) buckets: u32,
    /// Whether the table is partitioned by LIST rather than RANGE.
    pub(super) list: bool,
    /// Replica counts of the partitions that set their own, by name.
    pub(super) own_replicas: BTreeMap<String, u32>,
    /// Bucket counts of the initial dynamic partitions, by name.
    pub(super) own_buckets: BTreeMap<String, u32>,
    pub(super) ranges: Vec<(String, Option<KeyRange>)>,
    pub(super) replication_num: Option<u32>,
    pub(super) properties: Properties,
    pub(super) note: Option<String>,
}

impl Plan {
    pub(super) fn new(statement: &CreateTable, default_buckets: u32) -> Result<Plan> {
        let table = &statement.table.name;
        let mut schema = columns::schema(statement)?;
        let mut given = statement.properties.clone();
        let (sequence, rule, order) =
            (given.remove(SEQUENCE_COLUMN), given.remove(AUTO_PARTITION), given.remove(ORDER_BY));
        if let Some(column) = sequence.filter(|column| !column.is_empty()) {
            model::set_sequence(&mut schema, &column)?;
        }
        let mut checked = properties::for_create(&given)?;
        if let Some(order) = order {
            let columns = coffer_fe_sql::column_list(&order)?;
            if let Some(name) = columns.iter().find(|name| schema.index_of(name).is_none()) {
                return Err(error::unknown_column(name, table));
            }
            checked.kept.insert(ORDER_BY.to_owned(), order);
        }
        properties::fit(&checked.kept, &schema)?;
        let indexes = indexes::kept(&statement.indexes, &schema)?;
        if statement.comment.len() > limits::MAX_TEXT_BYTES {
            return Err(Error::limit(format!(
                "the comment of table '{table}' is too long: the limit is {} bytes",
                limits::MAX_TEXT_BYTES
            )));
        }
        let mut own = PartitionOverrides::default();
        let (partition_columns, ranges) = match &statement.partition {
            None if dynamic::is_wanted(&checked.kept) => {
                return Err(Error::invalid("Dynamic partition only support single-column range partition"));
            }
            None => (Vec::new(), vec![(table.clone(), None)]),
            Some(by) => {
                let columns = ranges::columns(by, &schema, table)?;
                let kinds = kinds_of(&columns, &schema);
                if let Some(rule) = rule {
                    Rule::parse(&rule, &kinds)?;
                    checked.kept.insert(AUTO_PARTITION.to_owned(), rule);
                }
                let mut ranges = ranges::ranges(by, &kinds)?;
                own.read(by, &ranges)?;
                if let Some(spec) = spec::read(&checked.kept)? {
                    own.add_dynamic_partitions(&spec, by.list, &kinds, &mut ranges)?;
                }
                (columns, ranges.into_iter().map(|(name, range)| (name, Some(range))).collect())
            }
        };
        let list = statement.partition.as_ref().is_some_and(|by| by.list);
        properties::fit_partitions(&checked.kept, list, &kinds_of(&partition_columns, &schema))?;
        let bucket_columns = bucket_columns(&statement.bucket_columns, &schema, table)?;
        model::check_placement(&schema, &partition_columns, &bucket_columns)?;
        let buckets = statement.buckets.unwrap_or(default_buckets);
        check_buckets(buckets)?;
        let buckets_of = |(name, _): &(String, _)| own.buckets.get(name).copied().unwrap_or(buckets) as usize;
        let tablets: usize = ranges.iter().map(buckets_of).sum();
        if tablets > limits::MAX_TABLETS_PER_STATEMENT {
            return Err(Error::limit(format!(
                "table '{table}' would have {tablets} tablets at once, {} are allowed; use fewer buckets or partitions",
                limits::MAX_TABLETS_PER_STATEMENT
            )));
        }
        let note = properties::warning(&checked.kept, !indexes.is_empty());
        if statement.auto_buckets {
            checked.kept.insert(AUTO_BUCKET.to_owned(), "true".to_owned());
        }
        checked.kept.extend(indexes);
        Ok(Plan {
            schema,
            partition_columns,
            bucket_columns,
            buckets,
            list,
            own_replicas: own.replicas,
            own_buckets: own.buckets,
            ranges,
            replication_num: checked.replication_num,
            properties: checked.kept,
            note,
        })
    }

    fn buckets_of(&self, partition: &str) -> u32 {
        self.own_buckets.get(partition).copied().unwrap_or(self.buckets)
    }

    /// The statement's replica count, else the default capped at the number of live backends.
    fn replicas(&self, default: u32, alive: usize) -> Result<u32> {
        let replicas =
            self.replication_num.unwrap_or_else(|| default.min(u32::try_from(alive).unwrap_or(default)).max(1));
        if replicas as usize > alive { Err(too_few(replicas, alive)) } else { Ok(replicas) }
    }
}

#[derive(Default)]
struct PartitionOverrides {
    replicas: BTreeMap<String, u32>,
    buckets: BTreeMap<String, u32>,
}

impl PartitionOverrides {
    fn read(&mut self, by: &coffer_fe_sql::ast::PartitionBy, ranges: &[(String, KeyRange)]) -> Result<()> {
        for def in by.partitions.iter().filter(|def| !def.properties.is_empty()) {
            let Some(replicas) = properties::for_partition(&def.properties)? else { continue };
            // A FROM ... TO ... definition has no name, so its properties apply to every partition of the statement.
            let named = |name: &&String| def.name.is_empty() || **name == def.name;
            let names = ranges.iter().map(|(name, _)| name).filter(named);
            self.replicas.extend(names.map(|name| (name.clone(), replicas)));
        }
        Ok(())
    }

    /// Adds to `ranges` the initial partitions of a table with dynamic partitioning, and records their overrides.
    fn add_dynamic_partitions(
        &mut self,
        spec: &spec::Spec,
        list: bool,
        kinds: &[coffer_table::ColumnType],
        ranges: &mut Vec<(String, KeyRange)>,
    ) -> Result<()> {
        spec::fits(spec, list, kinds)?;
        let Some(kind) = kinds.first() else { return Ok(()) };
        let made = dynamic::first_partitions(spec, *kind, ranges)?;
        for (name, _) in &made {
            self.replicas.extend(spec.replicas.map(|replicas| (name.clone(), replicas)));
            self.buckets.extend(spec.buckets.map(|buckets| (name.clone(), buckets)));
        }
        ranges.extend(made);
        if ranges.len() > limits::MAX_PARTITIONS_PER_TABLE {
            let most = limits::MAX_PARTITIONS_PER_TABLE;
            return Err(Error::limit(format!("a table has at most {most} partitions, with those made ahead of time")));
        }
        Ok(())
    }
}

fn kinds_of(columns: &[String], schema: &Schema) -> Vec<coffer_table::ColumnType> {
    columns.iter().filter_map(|name| Some(schema.columns[schema.index_of(name)?].kind)).collect()
}

fn bucket_columns(named: &[String], schema: &Schema, table: &str) -> Result<Vec<String>> {
    let mut found: Vec<String> = Vec::with_capacity(named.len());
    for name in named {
        let at = schema.index_of(name).ok_or_else(|| {
            Error::invalid(format!("Distribution column({name}) doesn't exist in table '{table}'"))
                .numbered(number::KEY_COLUMN_NOT_THERE)
        })?;
        let column = &schema.columns[at];
        if !column.kind.is_hash_key() {
            return Err(Error::invalid(format!(
                "column '{}' of type {} cannot be a distribution column",
                column.name, column.kind
            )));
        }
        if found.contains(&column.name) {
            return Err(Error::invalid(format!("Duplicated distribution column: {}", column.name)));
        }
        found.push(column.name.clone());
    }
    Ok(found)
}

/// DROP TABLE: moves it to the recycle bin, or with FORCE drops it permanently. Backends delete the files once nothing
/// refers to them.
pub async fn execute_drop_table(
    context: &Context,
    session: &Session,
    name: &ObjectName,
    if_exists: bool,
    force: bool,
) -> Result<Answer> {
    let current = session.database.as_deref();
    let found = context
        .meta
        .view(|state| table_not_view(state, name, current).map(|(database, table)| (database.id, table.id)));
    match found {
        Ok((db, table)) => {
            let command = if force {
                Command::DropTable { db, table }
            } else {
                wait_for_visible_loads(context, db, Some(table), None).await;
                Command::Define(Definition::RecycleTable { db, table, now_ms: now_ms() })
            };
            context.meta.propose(command).await?;
            Ok(Answer::ok())
        }
        // With IF EXISTS, a view of this name counts as a missing table, because dump files follow with DROP VIEW.
        Err(error) if if_exists && [number::UNKNOWN_TABLE, number::NOT_OF_THAT_KIND].contains(&error.number()) => {
            Ok(as_warning(&error))
        }
        Err(error) => Err(error),
    }
}

/// Finds a table by name, with a specific error if the name belongs to a view.
pub(in crate::exec) fn table_not_view<'a>(
    state: &'a State,
    name: &ObjectName,
    current: Option<&str>,
) -> Result<(&'a Database, &'a Table)> {
    let found = state.table(name, current);
    if found.is_err() {
        let database = state.database_or_current(name.database.as_deref(), current)?;
        if database.view(&name.name).is_some() {
            let full = format!("{}.{}", database.name, name.name);
            return Err(Error::invalid(format!(
                "'{full}' is not TABLE. It is a view: use a VIEW statement, or check the name."
            ))
            .numbered(number::NOT_OF_THAT_KIND));
        }
    }
    found
}

/// Waits briefly until the committed loads of an object about to be dropped are visible. `apply` handles the rest.
pub(in crate::exec) async fn wait_for_visible_loads(
    context: &Context,
    db: DbId,
    table: Option<TableId>,
    partition: Option<PartitionId>,
) {
    let is_settled = |state: &State| {
        let Some(database) = state.databases.get(&db) else { return true };
        let tables = database.tables.values().filter(|one| table.is_none_or(|table| one.id == table));
        let mut partitions = tables.flat_map(|table| table.partitions.values());
        partitions.all(|one| {
            partition.is_some_and(|partition| partition != one.id) || one.committed_version <= one.visible_version
        })
    };
    wait_briefly(context, is_settled).await;
}

/// Waits until `is_wanted` holds, or for at most 10 seconds.
async fn wait_briefly(context: &Context, is_wanted: impl Fn(&State) -> bool) {
    const WAIT: Duration = Duration::from_secs(10);
    let mut applied = context.meta.applied();
    let waiting = async {
        loop {
            applied.borrow_and_update();
            if context.meta.view(&is_wanted) || applied.changed().await.is_err() {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(WAIT, waiting).await;
}

/// TRUNCATE TABLE: the partitions get new, empty tablets.
pub async fn truncate_table(
    context: &Context,
    session: &Session,
    name: &ObjectName,
    partitions: &[String],
) -> Result<Answer> {
    truncate(context, session, name, partitions, true).await
}

pub(super) async fn truncate(
    context: &Context,
    session: &Session,
    name: &ObjectName,
    partitions: &[String],
    recycles: bool,
) -> Result<Answer> {
    let warning = recycles.then(|| recycling_warning(context)).flatten();
    let command = context.meta.view(|state| {
        let (database, table) = table_not_view(state, name, session.database.as_deref())?;
        let mut places = living(&context.backends, state);
        let mut placed = BTreeMap::new();
        for partition in chosen_partitions(table, partitions)? {
            if colocate::group_of(table).is_some() {
                let same = partition.tablets.iter().map(|tablet| tablet.replicas.clone()).collect();
                placed.insert(partition.id, same);
                continue;
            }
            let buckets = u32::try_from(partition.tablets.len()).unwrap_or(u32::MAX);
            placed.insert(partition.id, places.place(buckets, partition.replication_num)?);
        }
        let (db, table, partitions, now_ms) = (database.id, table.id, placed.into_iter().collect(), now_ms());
        Ok::<_, Error>(match recycles && warning.is_none() {
            true => Command::Undo(UndoChange::Truncate { db, table, partitions, now_ms }),
            false => Command::Truncate { db, table, partitions, now_ms },
        })
    })?;
    context.meta.propose(command).await?;
    Ok(warning.map_or_else(Answer::ok, Answer::warned))
}

/// The warning for TRUNCATE and INSERT OVERWRITE while some frontend is too old to recycle their rows.
pub(super) fn recycling_warning(context: &Context) -> Option<&'static str> {
    let is_upgrading = context.meta.view(|state| state.rules < coffer_fe_meta::feature_version::UNDO);
    is_upgrading.then_some("the old rows are not in the recycle bin, because some frontends run an earlier build")
}

/// The named partitions, or all partitions if `names` is empty.
pub(crate) fn chosen_partitions<'a>(
    table: &'a Table,
    names: &[String],
) -> Result<Vec<&'a coffer_fe_meta::catalog::table::Partition>> {
    if names.is_empty() {
        return Ok(table.partitions.values().collect());
    }
    let find = |name: &String| table.partition(name).ok_or_else(|| error::unknown_partition(name, &table.name));
    names.iter().map(find).collect()
}

/// Turns an error into a warning, for IF [NOT] EXISTS.
pub(in crate::exec) fn as_warning(error: &Error) -> Answer {
    Answer::Done(Done { affected: 0, warnings: vec![error.message().to_owned()], info: String::new() })
}

#[cfg(test)]
mod tests {
    use super::sample::{create_table, less_than, partition_by};
    use super::*;
    use coffer_table::ColumnType;

    fn plan(change: impl FnOnce(&mut CreateTable)) -> Result<Plan> {
        let mut statement = create_table("t", &[("k", ColumnType::Int), ("f", ColumnType::Double)]);
        change(&mut statement);
        Plan::new(&statement, 10)
    }

    #[test]
    fn a_table_without_partitions_has_one_of_its_own_name() {
        let plan = plan(|t| t.bucket_columns = vec!["K".to_owned()]).unwrap();
        assert_eq!(plan.ranges, [("t".to_owned(), None)]);
        assert_eq!((plan.buckets, plan.bucket_columns), (10, vec!["k".to_owned()]));
    }

    #[test]
    fn buckets_and_their_columns_are_checked() {
        for (change, text) in [
            ((|t| t.bucket_columns = vec!["x".to_owned()]) as fn(&mut CreateTable), "Distribution column(x)"),
            (|t| t.bucket_columns = vec!["f".to_owned()], "cannot be a distribution column"),
            (|t| t.bucket_columns = vec!["k".to_owned(), "K".to_owned()], "Duplicated distribution column"),
            (|t| t.buckets = Some(0), "not 0"),
            (|t| t.buckets = Some(limits::MAX_BUCKETS + 1), "number of buckets"),
            (|t| t.comment = "x".repeat(limits::MAX_TEXT_BYTES + 1), "comment"),
            (
                |t| {
                    t.buckets = Some(limits::MAX_BUCKETS);
                    let many = (0..21).map(|n| less_than(&format!("p{n}"), &[&n.to_string()]));
                    t.partition = Some(partition_by(&["k"], many.collect()));
                },
                "210000 tablets",
            ),
            (
                |t| {
                    t.partition = Some(partition_by(&["k"], Vec::new()));
                    for (key, value) in [("time_unit", "DAY"), ("prefix", "p"), ("end", "20"), ("buckets", "10000")] {
                        t.properties.insert(format!("dynamic_partition.{key}"), value.to_owned());
                    }
                },
                "210000 tablets",
            ),
        ] {
            let error = plan(change).err().unwrap();
            assert!(error.message().contains(text), "{error}");
        }
    }

    #[test]
    fn settings_without_effect_are_kept_with_a_warning() {
        let set = |key: &'static str, value: &'static str| {
            plan(move |t| drop(t.properties.insert(key.to_owned(), value.to_owned())))
        };
        let kept = set("storage_format", "V2").unwrap();
        assert_eq!(kept.note.as_deref(), Some("stored, but without effect in Coffer: properties storage_format"));
        assert_eq!((plan(|_| {}).unwrap().note, kept.properties["storage_format"].as_str()), (None, "V2"));
        assert_eq!(set("dynamic_partition.enable", "false").unwrap().note, None);
        for (key, value, text) in [
            ("dynamic_partition.enable", "true", "single-column range"),
            ("dynamic_partition.end", "3", "single-column range"),
            ("bloom_filter_columns", "nocol", "invalid column: nocol"),
            ("enable_unique_key_merge_on_write", "true", "only support unique key table"),
        ] {
            assert!(set(key, value).err().unwrap().message().contains(text), "{key}");
        }
        let indexed = plan(|t| t.indexes = indexes_of("i", "f")).unwrap();
        assert!(indexed.note.unwrap().contains("indexes"));
        assert_eq!(indexes::index_definitions(&indexed.properties).0, ["INDEX `i` (`f`)"]);
        assert!(plan(|t| t.indexes = indexes_of("i", "x")).is_err());
    }

    fn indexes_of(name: &str, column: &str) -> Vec<coffer_fe_sql::ast::Index> {
        let (name, columns) = (name.to_owned(), vec![column.to_owned()]);
        vec![coffer_fe_sql::ast::Index {
            name,
            columns,
            kind: None,
            properties: Properties::new(),
            comment: String::new(),
        }]
    }

    #[test]
    fn default_replicas_are_capped_at_the_live_backends() {
        let default = plan(|_| {}).unwrap();
        assert_eq!(default.replicas(3, 5), Ok(3));
        assert_eq!(default.replicas(3, 2), Ok(2));
        assert!(default.replicas(3, 0).unwrap_err().message().contains("available backend num is 0"));
        let two = plan(|t| drop(t.properties.insert("replication_num".to_owned(), "2".to_owned()))).unwrap();
        assert_eq!(two.replicas(3, 5), Ok(2));
        assert!(two.replicas(3, 1).unwrap_err().message().contains("replication num is 2, available backend num is 1"));
    }
}
