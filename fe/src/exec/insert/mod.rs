//! INSERT: loads the rows of VALUES or a query in one transaction.
//!
//! Literals are parsed as in a load file ([`literals`]). Any other source runs in the query engine, and its columns are
//! converted to the table's types ([`convert`]). Both are strict: the first value that does not fit fails the
//! statement. Batches stream to one backend, which writes them to all replicas, and the transaction commits like any
//! load. A failure or client disconnect before the commit aborts it, so a failed INSERT has no effect. If this process
//! crashes, the transaction is aborted at its deadline.
//!
//! A long VALUES list is parsed and sent in chunks, so its whole syntax tree is never in memory.

mod binary;
mod change;
mod constructors;
mod convert;
mod create_as;
mod duplicates;
mod keys;
mod literals;
mod queries;
mod rewrite;
mod send;
pub(in crate::exec) mod set_aside;
mod sorter;
pub(in crate::exec) mod warnings;

pub(in crate::exec) use rewrite::{rewrite, rewrite_with};

use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::exec::query::{caller, parsing};
use crate::exec::session::Session;
use crate::load::{Begin, Loads};
use arrow::array::{RecordBatch, RecordBatchOptions};
use coffer_fe_meta::error::{Error, Result, unknown_column};
use coffer_fe_query::{Caller, Engine, QueryStream};
use coffer_fe_raft::{author, authored_by};
use coffer_fe_sql::ast::Insert;
use coffer_proto::ids::TransactionId;
use coffer_proto::v1;
use coffer_stdx::active::ActiveGuard;
use coffer_stdx::time::now_ms;
use coffer_table::{ColumnType, Schema};
use convert::{Filler, default_text};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use literals::{Literals, as_texts};
use send::{Failures, load};
use std::sync::Arc;

/// Largest batch on the wire; larger ones are split between rows.
const BATCH_BYTES: usize = 4 << 20;
/// Bytes of VALUES text parsed at a time, rounded up to whole rows.
const CHUNK_BYTES: usize = 32 << 10;
/// Bytes of the widest fixed-size value, used to estimate a row's size.
const CELL_BYTES: usize = 16;
const VALUES: &str = "VALUES";
const COLUMN_TWICE: u16 = 1110;
const COLUMN_COUNT: u16 = 1136;
const NO_DEFAULT: u16 = 1364;

/// A stream of batches with all of the table's columns.
type Rows = BoxStream<'static, Result<RecordBatch>>;

pub async fn insert(context: &Context, session: &Session, insert: Insert) -> Result<Answer> {
    let (database, table, schema) = context.meta.view(|state| {
        let (database, table) = state.table(&insert.table, session.database.as_deref())?;
        Ok::<_, Error>((database.name.clone(), table.name.clone(), Arc::new(table.schema.clone())))
    })?;
    let found = [warnings::omitted_sequence(&schema, &insert.columns), warnings::partial_row(&schema, &insert.columns)];
    let (source, mut failures) = (Source::new(context, session, &table), Failures::default());
    let label = insert.label.unwrap_or_else(|| new_label("insert"));
    let (begin, text) =
        (Begin { database, table, label: label.clone(), timeout_s: timeout_s(session) }, Arc::new(insert.source));
    loop {
        let (rows, begin) = (source.rows(&schema, insert.columns.clone(), Arc::clone(&text)).await?, begin.clone());
        let (plan, guard) = Guard::begin(&context.loads, move |loads| async move { loads.begin(&begin).await }).await?;
        match append(context, plan, guard, rows, &schema, &mut failures).await {
            Err(error) if failures.should_repeat(context) => {
                tracing::warn!(label, %error, "repeating an INSERT on another backend")
            }
            done => return Ok(warnings::attach(done?.answer(&label), found.into_iter().flatten())),
        }
    }
}

/// Loads the rows and commits, or aborts.
async fn append(
    context: &Context,
    plan: v1::LoadPlan,
    guard: Guard,
    rows: Rows,
    schema: &Schema,
    failures: &mut Failures,
) -> Result<Committed> {
    let finished = async {
        let request = load(context, plan, rows, schema, failures).await?;
        let visible = context.loads.finish(&request).await?;
        Ok(Committed { transaction: request.transaction_id, rows: request.rows, visible })
    };
    guard.settle(finished.await).await
}

fn new_label(prefix: &str) -> String {
    format!("{prefix}_{}", uuid::Uuid::new_v4().simple())
}

pub(in crate::exec) fn timeout_s(session: &Session) -> u32 {
    session.variables.get("insert_timeout").and_then(|value| value.parse().ok()).unwrap_or(0)
}

struct Committed {
    transaction: u64,
    /// Affected rows.
    rows: u64,
    visible: bool,
}

impl Committed {
    fn answer(&self, label: &str) -> Answer {
        let status = if self.visible { "VISIBLE" } else { "COMMITTED" };
        Answer::affected(
            self.rows,
            format!("{{'label':'{label}', 'status':'{status}', 'txnId':'{}'}}", self.transaction),
        )
    }
}

/// Runs the queries of one statement, all at the same `now()`.
#[derive(Clone)]
struct Source {
    engine: Engine,
    caller: Caller,
    now_ms: u64,
    table: String,
    /// Whether queries evaluate their WHERE again on each row that they select.
    rechecks: bool,
}

impl Source {
    fn new(context: &Context, session: &Session, table: &str) -> Source {
        let (engine, table) = (context.engine.clone(), table.to_owned());
        Source { engine, caller: caller(session), now_ms: now_ms(), table, rechecks: false }
    }

    /// The source for the rows that UPDATE and DELETE select.
    fn rechecking(&self) -> Source {
        Source { rechecks: true, ..self.clone() }
    }

    async fn query(&self, text: &str) -> Result<QueryStream> {
        match self.rechecks {
            true => self.engine.query_to_change(&self.caller, text, self.now_ms).await,
            false => self.engine.query_at(&self.caller, text, self.now_ms).await,
        }
    }

    /// The rows of `text` (VALUES or a query), which supplies the `named` columns, or all columns if `named` is empty.
    async fn rows(&self, schema: &Schema, named: Vec<String>, text: impl Into<Arc<String>>) -> Result<Rows> {
        let schema = Arc::new(with_fixed_defaults(&schema.for_input()));
        Arc::new(Reader { source: self.clone(), schema, named }).rows(text.into()).await
    }
}

/// The schema with CURRENT_TIMESTAMP defaults evaluated once, so that all rows of the statement get the same time.
fn with_fixed_defaults(schema: &Schema) -> Schema {
    let mut fixed = schema.clone();
    fixed.columns.iter_mut().for_each(|column| column.default = default_text(column));
    fixed
}

/// Turns the source of an INSERT into rows of its table.
struct Reader {
    source: Source,
    schema: Arc<Schema>,
    /// The statement's column list.
    named: Vec<String>,
}

enum Chunk {
    Literals(Vec<RecordBatch>),
    Query(String),
}

impl Reader {
    /// Reads the first chunk eagerly, so that most errors are reported before a transaction is opened.
    async fn rows(self: Arc<Self>, source: Arc<String>) -> Result<Rows> {
        let step = self.rows_per_batch();
        let mut chunks = blocking(move || Ok(chunks(source, step))).await?;
        let first = self.read(chunks.next().unwrap_or_default(), 0).await?;
        let rows = futures::stream::try_unfold(
            (self, chunks, first, 0),
            |(reader, mut chunks, mut rows, before)| async move {
                loop {
                    if let Some(batch) = rows.try_next().await? {
                        let before = before + batch.num_rows() as u64;
                        return Ok(Some((batch, (reader, chunks, rows, before))));
                    }
                    let Some(chunk) = chunks.next() else { return Ok(None) };
                    rows = reader.read(chunk, before).await?;
                }
            },
        );
        Ok(rows.boxed())
    }

    /// How many rows fit a batch once the columns that the source leaves out are filled in.
    fn rows_per_batch(&self) -> usize {
        let cells =
            self.schema.columns.iter().map(|column| CELL_BYTES + column.default.as_ref().map_or(0, String::len));
        BATCH_BYTES.div_ceil(cells.sum::<usize>().max(1))
    }

    /// The rows of one chunk. `before` counts the rows of earlier chunks, for messages.
    async fn read(self: &Arc<Self>, text: String, mut before: u64) -> Result<Rows> {
        let reader = Arc::clone(self);
        let query = match parsing(text.len(), move || reader.parse(text, before)).await? {
            Chunk::Literals(batches) => return Ok(futures::stream::iter(batches).map(Ok).boxed()),
            Chunk::Query(query) => query,
        };
        let source = self.source.query(&query).await?;
        let origins = origins(&self.schema, &self.source.table, &self.named, source.columns.len())?;
        let columns = Arc::new(Columns::new(&self.schema, &origins)?);
        let (schema, has_literal) = (Arc::clone(&self.schema), binary::has_binary_literal(&query));
        let check = move |batch: Result<RecordBatch>| match batch {
            Ok(batch) if has_literal => binary::check_result(&batch, &schema, &origins).map(|()| batch),
            other => other,
        };
        let rows = source.into_slices(self.rows_per_batch()).map(check).and_then(move |batch| {
            let (columns, first) = (Arc::clone(&columns), before);
            before += batch.num_rows() as u64;
            blocking(move || columns.rows(&batch, first))
        });
        Ok(rows.boxed())
    }

    fn parse(&self, text: String, before: u64) -> Result<Chunk> {
        coffer_fe_sql::check_cost(&text)?;
        let Some(literals) = Literals::of(&text) else {
            return Ok(Chunk::Query(as_texts(&text, &kinds(&self.schema, &self.named)).unwrap_or(text)));
        };
        let origins = origins(&self.schema, &self.source.table, &self.named, literals.width())?;
        literals.batches(&self.schema, &origins, before).map(Chunk::Literals)
    }
}

/// Splits a plain VALUES list into lists of at most `rows` rows. Any other source is returned unchanged.
fn chunks(source: Arc<String>, rows: usize) -> Box<dyn Iterator<Item = String> + Send> {
    let list = source.split_at_checked(VALUES.len()).filter(|(word, _)| word.eq_ignore_ascii_case(VALUES));
    match list.and_then(|(_, list)| coffer_mysql::split::row_chunks(list, rows, CHUNK_BYTES)) {
        Some(ranges) => {
            Box::new(ranges.into_iter().map(move |range| format!("{VALUES} {}", &source[VALUES.len()..][range])))
        }
        None => Box::new(std::iter::once(Arc::unwrap_or_clone(source))),
    }
}

/// The target column type of each value in a source row.
fn kinds(schema: &Schema, named: &[String]) -> Vec<Option<ColumnType>> {
    if named.is_empty() {
        return schema.columns.iter().map(|column| Some(column.kind)).collect();
    }
    named.iter().map(|name| schema.index_of(name).map(|at| schema.columns[at].kind)).collect()
}

/// For each table column, its index in a source row; `None` if it is omitted.
fn origins(schema: &Schema, table: &str, named: &[String], given: usize) -> Result<Vec<Option<usize>>> {
    let mut origins: Vec<Option<usize>> = vec![None; schema.columns.len()];
    if named.is_empty() {
        origins.iter_mut().enumerate().for_each(|(position, origin)| *origin = Some(position));
    }
    for (source, name) in named.iter().enumerate() {
        let position = schema.index_of(name).ok_or_else(|| unknown_column(name, table))?;
        if origins[position].replace(source).is_some() {
            return Err(Error::invalid(format!("Column '{name}' specified twice")).numbered(COLUMN_TWICE));
        }
    }
    let wanted = origins.iter().flatten().count();
    if wanted != given {
        let text = format!("Column count doesn't match value count: {wanted} columns, {given} values");
        return Err(Error::invalid(text).numbered(COLUMN_COUNT));
    }
    let lacks = |(origin, column): &(&Option<usize>, &coffer_table::Column)| {
        origin.is_none() && column.default.is_none() && !column.nullable
    };
    match origins.iter().zip(&schema.columns).find(lacks) {
        Some((_, column)) => {
            let text = format!("Field '{}' doesn't have a default value", column.name);
            Err(Error::invalid(text).numbered(NO_DEFAULT))
        }
        None => Ok(origins),
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::bug(format!("INSERT: {error}")))?
}

/// Aborts the transaction if the statement is dropped before it commits or aborts, as on a client disconnect.
struct Guard {
    loads: Loads,
    id: TransactionId,
    armed: bool,
    _coordinated: ActiveGuard,
}

impl Guard {
    /// Opens the transaction in a spawned task, so that a `Guard` is created even if the client disconnects meanwhile.
    async fn begin<F>(loads: &Loads, open: impl FnOnce(Loads) -> F) -> Result<(v1::LoadPlan, Guard)>
    where
        F: Future<Output = Result<v1::LoadPlan>> + Send + 'static,
    {
        let (loads, opening) = (loads.clone(), authored_by(author(), open(loads.clone())));
        let task = tokio::spawn(async move {
            let plan = opening.await?;
            let id = TransactionId(plan.transaction_id);
            let guard = Guard { _coordinated: loads.coordinate(id), loads, id, armed: true };
            Ok((plan, guard))
        });
        task.await.map_err(|error| Error::bug(format!("INSERT: {error}")))?
    }

    async fn settle<T>(mut self, result: Result<T>) -> Result<T> {
        self.armed = false;
        if let Err(error) = &result
            && let Err(failed) = self.loads.abort(self.id, error.message()).await
        {
            // The failed abort is harmless: the transaction has already ended, or will be aborted as an orphan.
            tracing::debug!(transaction = %self.id, error = %failed, "abort of a failed INSERT");
        }
        result
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.armed {
            self.loads.abort_later(self.id, "the client went away");
        }
    }
}

/// Maps source columns to table columns.
struct Columns {
    schema: Arc<Schema>,
    origins: Vec<Origin>,
}

enum Origin {
    /// The index of a source column.
    Source(usize),
    /// An omitted column, filled with its default or NULL.
    Default(Filler),
}

impl Columns {
    fn new(schema: &Arc<Schema>, origins: &[Option<usize>]) -> Result<Columns> {
        let origin = |(origin, column): (&Option<usize>, &coffer_table::Column)| match origin {
            Some(source) => Ok(Origin::Source(*source)),
            None => Filler::new(column).map(Origin::Default),
        };
        let origins = origins.iter().zip(&schema.columns).map(origin).collect::<Result<_>>()?;
        Ok(Columns { schema: Arc::clone(schema), origins })
    }

    /// Converts a source batch into rows of the table. `before` counts the rows of earlier batches, for error messages.
    fn rows(&self, batch: &RecordBatch, before: u64) -> Result<RecordBatch> {
        let origins = self.origins.iter().zip(&self.schema.columns);
        let arrays = origins.map(|(origin, column)| match origin {
            Origin::Source(source) => convert::from_batch(batch, *source, column, before),
            Origin::Default(filler) => filler.fill(batch.num_rows()),
        });
        let arrays = arrays.collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        RecordBatch::try_new_with_options(self.schema.arrow(), arrays, &options)
            .map_err(|error| Error::bug(format!("rows of INSERT: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, AsArray, Int64Array, StringArray};
    use arrow::datatypes::Int32Type;
    use coffer_table::Column;

    fn schema() -> Schema {
        let column = |name: &str, kind, nullable, default: Option<&str>| Column {
            name: name.to_owned(),
            kind,
            nullable,
            default: default.map(str::to_owned),
            key: false,
            comment: String::new(),
            aggregate: None,
        };
        Schema {
            model: coffer_table::Model::Duplicate,
            columns: vec![
                column("id", ColumnType::Int, false, None),
                column("Name", ColumnType::Varchar { length: 5 }, true, Some("none")),
                column("note", ColumnType::String, true, None),
            ],
            past: coffer_table::Past::default(),
        }
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn columns_are_found_by_name_and_left_out_ones_filled() {
        let schema = Arc::new(schema());
        let columns = Columns::new(&schema, &origins(&schema, "t", &names(&["NOTE", "id"]), 2).unwrap()).unwrap();
        let note = Arc::new(StringArray::from(vec![Some("x"), None])) as ArrayRef;
        let id = Arc::new(Int64Array::from(vec![1, 2])) as ArrayRef;
        let batch = RecordBatch::try_from_iter([("a", note), ("b", id)]).unwrap();
        let rows = columns.rows(&batch, 0).unwrap();
        assert_eq!(rows.column(0).as_primitive::<Int32Type>().values(), &[1, 2]);
        assert_eq!(rows.column(1).as_string::<i32>().value(1), "none");
        assert!(rows.column(2).is_null(1));
    }

    #[test]
    fn columns_that_do_not_fit_are_refused_with_the_known_numbers() {
        for (named, given, number) in [
            (&["nope"][..], 1, 1054),
            (&["id", "ID"], 2, COLUMN_TWICE),
            (&["id"], 2, COLUMN_COUNT),
            (&[], 2, COLUMN_COUNT),
            (&["note"], 1, NO_DEFAULT),
        ] {
            let error = origins(&schema(), "t", &names(named), given).unwrap_err();
            assert_eq!(error.number(), number, "{error}");
        }
    }
}
