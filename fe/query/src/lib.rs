//! The query engine: takes a SELECT as text and returns record batches.
//!
//! Every table of a statement is pinned at its visible version from one view of the replicated state ([`scan::pin`]),
//! and DataFusion plans against these tables ([`catalog`], [`scan::table`]). Scans prune partitions ([`scan::prune`]),
//! are spread over live replicas ([`scan::assign`]) and stream from backends ([`scan::fetch`], [`scan::source`]).
//! Backends filter rows by pushed-down conditions ([`scan::conditions`]) and join keys ([`scan::runtime_filter`]).
//! [`encode`] converts the rows for MySQL clients.
//!
//! The [`Engine`] gives each statement to an [`Executor`], normally in a [`worker`] process whose memory and planning
//! time are limited. Sorts and aggregates spill to the temporary directory; hash joins and windows must fit in memory.
//!
//! Nothing durable is written here. A crash ends the running queries.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod backup_state;
mod backup_table;
mod catalog;
mod column_types;
mod compat;
pub mod convert;
pub mod encode;
mod engine;
#[cfg(test)]
mod engine_tests;
mod errors;
#[cfg(test)]
mod fixtures;
mod functions;
mod granted;
mod lineage;
mod lookup;
mod memory;
mod optimizer;
mod plan_size;
mod rewrite;
mod scan;
mod sizing;
mod stars;
mod statement;
mod stream;
mod system;
mod system_starrocks;
mod system_tables;
mod thread_pool;
mod views;
mod worker;
mod zone;

pub use backup_state::{BackupState, ShownRows, StateRequest};
use coffer_stdx::{Error, Result, blocking};
pub use compat::*;
pub use engine::Engine;
pub use functions::user_variables::UserValue;
pub use rewrite::macros::filled;
pub use rewrite::struct_fields::name_struct_fields;
pub use scan::stored::TabletReader;
pub use stream::QueryStream;
pub use system_tables::table_names as system_tables;
pub use views::Described;
pub use worker::{TUNED_VARIABLE, WORKER_ARGUMENT, run_worker};
pub use zone::zone;

use catalog::{CATALOG, Catalog, ViewSlots};
use coffer_fe_meta::account::Who;
use datafusion::catalog::MemoryCatalogProviderList;
use datafusion::common::config::Dialect;
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::TrackConsumersPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::session_state::SessionState;
use datafusion::execution::{FunctionRegistry, SessionStateBuilder};
use datafusion::logical_expr::{AggregateUDF, LogicalPlan};
use datafusion::prelude::{SQLOptions, SessionConfig, SessionContext};
use datafusion::variable::VarType;
use errors::from_engine;
use functions::checksum::Checksum;
use functions::compare::Comparisons;
use functions::division::Division;
use functions::nested::FieldAccess;
use functions::session::Variables;
use futures::{StreamExt, TryStreamExt};
use lookup::{Lookup, Metadata, Target};
use rewrite::lenient::{LenientCasts, Strict};
use scan::pin::Pinned;
use scan::source::Source;
use scan::statistics::StatisticsCache;
use serde::{Deserialize, Serialize};
use sizing::{MERGE_FAN_IN, MIN_PARTITIONS};
use statement::Parsed;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use thread_pool::QueryRuntime;

/// Rows per batch between operators.
const BATCH_ROWS: usize = 8_192;
/// Stack size of a planning thread. Only touched pages use memory.
const PLAN_STACK_BYTES: usize = 64 << 20;
/// DataFusion's message for two result columns with the same name, which MySQL allows.
const SAME_NAMES: &str = "require unique expression names";
/// Number of top memory consumers named in an out-of-memory error.
const NAMED_CONSUMERS: usize = 3;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Caller {
    /// The user, for `user()` and for privilege checks.
    pub who: Who,
    pub database: Option<String>,
    pub connection: u32,
    /// The value of `version()`.
    #[serde(skip)]
    pub version: &'static str,
    /// Session variables by lower-case name. User variables have an `@` prefix.
    pub variables: Arc<BTreeMap<String, String>>,
    /// Rows of `information_schema.processlist`, filled only if the statement mentions that table.
    pub processes: Vec<Vec<Option<String>>>,
}

#[derive(Serialize, Deserialize)]
struct Request {
    caller: Caller,
    sql: String,
    /// The value of `now()`.
    now_ms: u64,
    /// Whether a cast of an invalid value fails instead of giving NULL.
    strict: bool,
    /// Whether the WHERE condition is evaluated again on the selected rows.
    recheck: bool,
    /// Whether backends read the rows at a low priority.
    background: bool,
}

impl Request {
    fn new(caller: &Caller, sql: &str, now_ms: u64) -> Request {
        Request {
            caller: caller.clone(),
            sql: sql.to_owned(),
            now_ms,
            strict: false,
            recheck: false,
            background: false,
        }
    }
}

/// Plans and runs queries in this process. Cheap to clone.
#[derive(Clone)]
struct Executor {
    source: Arc<dyn Source>,
    /// Cache of table statistics from backends.
    statistics: Arc<StatisticsCache>,
    /// The state that every session starts from. Its type is erased to keep builds fast: otherwise the compiler proves
    /// `Send` and `Sync` for DataFusion's recursive plan types again in every async trait method that can reach an engine.
    base: Arc<dyn Borrow<SessionState> + Send + Sync>,
    runtime: Arc<QueryRuntime>,
}

impl Executor {
    /// Creates an executor whose sorts, joins and aggregates may reserve `pool_bytes` of memory in total.
    fn new(source: Arc<dyn Source>, pool_bytes: usize) -> Result<Executor> {
        let pool = memory::OperatorPool::new(pool_bytes);
        let named = NonZeroUsize::new(NAMED_CONSUMERS).unwrap_or(NonZeroUsize::MIN);
        let mut base = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(TrackConsumersPool::new(pool, named)))
            .with_max_spill_merge_fan_in(MERGE_FAN_IN)
            .build_arc()
            .and_then(base_state)
            .map_err(|error| from_engine(&error))?;
        sizing::fit(&mut base.config_mut().options_mut().execution, memory::spill_threshold(pool_bytes));
        Ok(Executor {
            source,
            statistics: Arc::default(),
            base: Arc::new(base),
            runtime: Arc::new(QueryRuntime::new()?),
        })
    }

    fn base(&self) -> &SessionState {
        (*self.base).borrow()
    }

    async fn query(&self, request: Request, metadata: Arc<dyn Metadata>) -> Result<QueryStream> {
        let executor = self.clone();
        on_deep_stack(self.runtime.handle().clone(), async move {
            let mut parsed = statement::parse(&request.sql)?;
            let headings = parsed.take_headings();
            let (context, plan) = executor.plan(&request, metadata, parsed).await?;
            let run = async { context.execute_logical_plan(plan).await?.execute_stream().await };
            let batches = run.await.map_err(|error| from_engine(&error))?;
            let running = executor.runtime.run(batches);
            Ok(QueryStream::new(running.schema(), headings, running.map_err(|error| from_engine(&error)).boxed()))
        })
        .await
    }

    /// Plans a statement without running it. The returned stream has the result columns but no rows.
    async fn prepare(&self, request: Request, metadata: Arc<dyn Metadata>) -> Result<QueryStream> {
        let executor = self.clone();
        on_deep_stack(self.runtime.handle().clone(), async move {
            let mut parsed = statement::parse(&request.sql)?;
            let headings = parsed.take_headings();
            let (context, plan) = executor.plan(&request, metadata, parsed).await?;
            Ok(QueryStream::new(views::final_schema(&context, &plan)?, headings, futures::stream::empty().boxed()))
        })
        .await
    }

    async fn plan(
        &self,
        request: &Request,
        shared: Arc<dyn Metadata>,
        mut parsed: Parsed,
    ) -> Result<(SessionContext, LogicalPlan)> {
        let (caller, metadata) = (&request.caller, shared.as_ref());
        let state = self.base().clone();
        let current = caller.database.as_deref();
        let wanted = parsed.tables(&state, current)?;
        if !rewrite::groups::only_full_group_by(&caller.variables) {
            parsed.visit(&mut rewrite::groups::Loose);
        }
        let mut beneath = views::resolve_views(metadata, &state, &wanted, current).await?;
        let lists_catalog = !wanted.system.iter().all(|table| system_tables::is_about_backups(table));
        let target = if lists_catalog { Target::Catalog } else { Target::Tables };
        let mut pinned = metadata.lookup(Lookup::new(target, &wanted, current)).await?;
        pinned.processes.clone_from(&caller.processes);
        // The user may not be allowed to see the tables of the views.
        let listed = if lists_catalog { pinned.clone() } else { Pinned::default() };
        views::pin(metadata, &mut pinned, &mut beneath).await?;
        parsed.fix_names(&pinned, &wanted.system);
        let slots = ViewSlots::default();
        let system =
            system::System::new(listed, shared, caller.variables.get("time_zone").map_or("UTC", String::as_str));
        let background = request.background.then(|| self.source.in_background()).flatten();
        let source = background.as_ref().unwrap_or(&self.source);
        let context = self.context(state, request, Catalog::new(&pinned, system, source, &self.statistics, &slots));
        views::plan(&context, &slots, beneath).await?;
        let mut plan = plan_statement(&context, parsed.clone()).await;
        if plan.as_ref().is_err_and(|error| error.message().contains(SAME_NAMES)) {
            parsed.name_expressions();
            plan = plan_statement(&context, parsed).await;
        }
        if request.recheck {
            plan = plan.and_then(optimizer::recheck::request);
        }
        let plan = plan.map_err(|error| from_engine(&error))?;
        Ok((context, plan))
    }

    fn context(&self, state: SessionState, request: &Request, catalog: Catalog) -> SessionContext {
        let caller = &request.caller;
        // Do not share the base state's catalog list: each statement has its own tables and privileges.
        let catalogs = Arc::new(MemoryCatalogProviderList::new());
        let mut builder = SessionStateBuilder::new_from_existing(state).with_catalog_list(catalogs);
        if let Some(config) = builder.config()
            && let Some(database) = &caller.database
        {
            config.options_mut().catalog.default_schema.clone_from(database);
        }
        if let Some(config) = builder.config().as_mut().filter(|_| request.strict) {
            config.set_extension(Arc::new(Strict));
        }
        let context = SessionContext::new_with_state(optimizer::install(builder, &caller.variables).build());
        context.register_catalog(CATALOG, Arc::new(catalog));
        let now_us = i64::try_from(request.now_ms).unwrap_or(0) * 1_000;
        for function in functions::session::of_session(caller, now_us) {
            context.register_udf(function);
        }
        context.register_variable(VarType::System, Arc::new(Variables { values: Arc::clone(&caller.variables) }));
        context
    }
}

async fn plan_statement(context: &SessionContext, mut parsed: Parsed) -> Result<LogicalPlan, DataFusionError> {
    plan_size::check_statement(&mut parsed)?;
    let state = context.state();
    if state.config().get_extension::<Strict>().is_none() {
        parsed.visit(&mut LenientCasts);
    }
    let plan = state.statement_to_plan(parsed.into_statement()).await?;
    plan_size::check_plan(&plan)?;
    let reading = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
    reading.verify_plan(&plan)?;
    Ok(plan)
}

/// Settings and functions that all sessions share.
fn base_state(runtime: Arc<RuntimeEnv>) -> Result<SessionState, DataFusionError> {
    let cores = std::thread::available_parallelism().map_or(MIN_PARTITIONS, NonZeroUsize::get);
    let mut config = SessionConfig::new()
        .with_batch_size(BATCH_ROWS)
        .with_target_partitions(cores.max(MIN_PARTITIONS))
        .with_information_schema(false)
        .with_create_default_catalog_and_schema(false)
        .with_default_catalog_and_schema(CATALOG, "");
    let parser = &mut config.options_mut().sql_parser;
    parser.dialect = Dialect::MySQL;
    // Compare names exactly, because `rewrite::names` has already given them their declared case.
    parser.enable_ident_normalization = false;
    // Parse a literal such as `1.10` as an exact decimal, as MySQL does.
    parser.parse_float_as_decimal = true;
    parser.map_string_types_to_utf8view = false;
    // NULL sorts below every value.
    parser.default_null_ordering = "nulls_min".to_owned();
    let mut builder = SessionStateBuilder::new_with_default_features();
    builder.expr_planners().get_or_insert_default().insert(0, Arc::new(FieldAccess));
    let mut state = builder.with_config(config).with_runtime_env(runtime).build();
    for marker in optimizer::markers() {
        state.register_udf(Arc::new(marker))?;
    }
    state.register_udaf(Arc::new(AggregateUDF::from(Checksum::new())))?;
    state.register_expr_planner(Arc::new(Comparisons))?;
    state.register_expr_planner(Arc::new(Division))?;
    Ok(state)
}

/// Runs `plan` on a dedicated thread with a stack of `PLAN_STACK_BYTES`. Planning is recursive, and that size fits the
/// deepest expression that [`coffer_fe_sql`] accepts.
async fn on_deep_stack<T: Send + 'static>(
    runtime: tokio::runtime::Handle,
    plan: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("plan".to_owned()).stack_size(PLAN_STACK_BYTES);
    blocking::spawn_thread(thread, move || drop(sender.send(blocking::block_on(&runtime, plan))))
        .map_err(|error| Error::limit(format!("start a thread for the query: {error}")))?;
    receiver.await.map_err(|_| Error::bug("the thread that planned the query ended without an answer"))?
}
