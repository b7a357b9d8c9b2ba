//! Resolves the views that a statement reads, plans them bottom-up and registers them as DataFusion tables.
//!
//! A view is stored as text with every table name qualified, so it means the same in every session. A user needs SELECT
//! only on the view, not on the tables that it reads.

use crate::catalog::ViewSlots;
use crate::column_types::{column_type, plain_column};
use crate::convert::MAX_FRACTION;
use crate::encode::declared_fraction;
use crate::errors::from_engine;
use crate::lookup::{Lookup, Metadata, Target};
use crate::scan::pin::Pinned;
use crate::statement::{self, Parsed, References};
use crate::{Executor, Request, SAME_NAMES, on_deep_stack, plan_statement, stars};
use coffer_fe_meta::catalog::view::View;
use coffer_fe_meta::error::{Error, Result, no_database};
use coffer_fe_sql::ast::ObjectName;
use coffer_table::Column;
use datafusion::arrow::datatypes::{Field, SchemaRef};
use datafusion::datasource::ViewTable;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};
use datafusion::prelude::{Expr, SessionContext};
use datafusion::sql::sqlparser::ast::{self as sql, Ident, ObjectNamePart, VisitorMut};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum views that one statement may read, directly or indirectly.
const MAX_VIEWS: usize = 64;
const MAX_VIEW_TEXT_BYTES: usize = 1 << 20;

/// A view that a statement reads, directly or indirectly, with its parsed query.
pub(super) struct ResolvedView {
    database: String,
    view: View,
    parsed: Parsed,
    wanted: References,
}

/// The analyzed query that CREATE VIEW stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Described {
    /// The query text, with every table name qualified.
    pub query: String,
    pub columns: Vec<Column>,
    /// Database and name of every view that the query reads, directly or indirectly.
    pub views: Vec<(String, String)>,
    /// For each column that passes a table column through unchanged, that column's declared type.
    pub declared: Vec<Option<coffer_table::ColumnType>>,
}

/// The views that `wanted` refers to, directly or indirectly, in dependency order.
pub(super) async fn resolve_views(
    metadata: &dyn Metadata,
    session: &SessionState,
    wanted: &References,
    current: Option<&str>,
) -> Result<Vec<ResolvedView>> {
    let mut found = Vec::new();
    visit(metadata, session, wanted, current, &mut Vec::new(), &mut found).await?;
    Ok(found)
}

async fn visit(
    metadata: &dyn Metadata,
    session: &SessionState,
    wanted: &References,
    current: Option<&str>,
    path: &mut Vec<(String, String)>,
    found: &mut Vec<ResolvedView>,
) -> Result<()> {
    if wanted.names.is_empty() {
        return Ok(());
    }
    for (database, view) in metadata.lookup(Lookup::new(Target::Views, wanted, current)).await?.views {
        if found.iter().any(|other| other.view.id == view.id) {
            continue;
        }
        let here = (database.clone(), view.name.clone());
        if path.contains(&here) {
            return Err(Error::invalid(format!("View '{}.{}' reads itself", here.0, here.1)));
        }
        if path.len() + found.len() >= MAX_VIEWS {
            return Err(Error::limit(format!("a statement reads at most {MAX_VIEWS} views")));
        }
        path.push(here);
        let mut parsed = statement::parse(&view.query)?;
        let wanted = parsed.tables(session, Some(&database))?;
        Box::pin(visit(metadata, session, &wanted, Some(&database), path, found)).await?;
        path.pop();
        found.push(ResolvedView { database, view, parsed, wanted });
    }
    Ok(())
}

/// Adds the tables that the views read to `pinned`, and rewrites the views' column references to their declared case.
pub(super) async fn pin(metadata: &dyn Metadata, pinned: &mut Pinned, beneath: &mut [ResolvedView]) -> Result<()> {
    for one in beneath {
        let shown = |error: Error| {
            let text = format!("View '{}.{}': {}", one.database, one.view.name, error.message());
            Error::new(error.kind(), text).numbered(error.number())
        };
        let lookup = Lookup::new(Target::TablesOfView, &one.wanted, Some(&one.database));
        let own = metadata.lookup(lookup).await.map_err(shown)?;
        one.parsed.fix_names(&own, &one.wanted.system);
        for (database, tables) in own.databases {
            pinned.databases.entry(database).or_default().extend(tables);
        }
        pinned.databases.entry(one.database.clone()).or_default();
    }
    Ok(())
}

/// Plans the views in dependency order, and registers each as a table so that later views can read it.
pub(super) async fn plan(context: &SessionContext, slots: &ViewSlots, beneath: Vec<ResolvedView>) -> Result<()> {
    for one in beneath {
        let ResolvedView { database, view, parsed, .. } = one;
        let plan = plan_with_unique_names(context, parsed).await;
        let plan = plan.and_then(|plan| renamed(plan, &view)).map_err(|error| {
            let text = format!("View '{database}.{}': {}", view.name, error.message());
            Error::new(error.kind(), text).numbered(error.number())
        })?;
        slots.put(&database, &view.name, Arc::new(ViewTable::new(plan, Some(view.query.clone()))));
    }
    Ok(())
}

async fn plan_with_unique_names(context: &SessionContext, mut parsed: Parsed) -> Result<LogicalPlan> {
    let mut plan = plan_statement(context, parsed.clone()).await;
    if plan.as_ref().is_err_and(|error| error.message().contains(SAME_NAMES)) {
        parsed.name_expressions();
        plan = plan_statement(context, parsed).await;
    }
    plan.map_err(|error| from_engine(&error))
}

fn renamed(plan: LogicalPlan, view: &View) -> Result<LogicalPlan> {
    let columns = plan.schema().columns();
    if columns.len() != view.columns.len() {
        return Err(Error::conflict(format!(
            "its query has {} columns now and had {} when it was created: redefine it with ALTER VIEW",
            columns.len(),
            view.columns.len()
        )));
    }
    let pairs = columns.into_iter().zip(&view.columns);
    let named: Vec<Expr> = pairs.map(|(column, named)| Expr::Column(column).alias(&named.name)).collect();
    let plan = LogicalPlanBuilder::from(plan).project(named).and_then(LogicalPlanBuilder::build);
    plan.map_err(|error| from_engine(&error))
}

impl Executor {
    /// Analyzes a query for storage by CREATE VIEW. Fails if the caller may not read one of its tables.
    pub(super) async fn describe(&self, mut request: Request, metadata: Arc<dyn Metadata>) -> Result<Described> {
        let executor = self.clone();
        on_deep_stack(self.runtime.handle().clone(), async move {
            let mut parsed = statement::parse(&request.sql)?;
            let current = request.caller.database.as_deref();
            let mut named = parsed.clone();
            let wanted = named.tables(executor.base(), current)?;
            if wanted.catalog {
                return Err(Error::not_supported("views of information_schema are not supported"));
            }

            let query = qualified(&mut parsed.clone(), &wanted, current)?;
            let views = resolve_views(metadata.as_ref(), executor.base(), &wanted, current).await?;
            let views = views.into_iter().map(|one| (one.database, one.view.name)).collect();
            let headings = parsed.take_headings();
            // Check privileges on the text that will be stored. Plan it without a current database, because it must
            // mean the same in every session.
            request.caller.database = None;
            let query = executor.without_stars(&request, Arc::clone(&metadata), &query).await?;
            let mut kept = statement::parse(&query)?;
            kept.take_headings();
            let (context, plan) = executor.plan(&request, Arc::clone(&metadata), kept).await?;
            let schema = final_schema(&context, &plan)?;
            let fields = schema.fields();
            let columns = fields.iter().enumerate().map(|(at, field)| {
                let heading = headings.as_ref().and_then(|headings| headings.get(at));
                column(heading.unwrap_or(field.name()), field)
            });
            let declared = (0..fields.len()).map(|at| crate::lineage::declared_type(&plan, at)).collect();
            Ok(Described { query, columns: columns.collect(), views, declared })
        })
        .await
    }

    async fn without_stars(&self, request: &Request, metadata: Arc<dyn Metadata>, query: &str) -> Result<String> {
        let mut parsed = statement::parse(query)?;
        let mut columns = Vec::new();
        for probe in stars::probes(&mut parsed)? {
            // Ignore an error in resolving one `*`: planning the whole query reports it later.
            let planned = self.plan(request, Arc::clone(&metadata), probe).await;
            columns.push(planned.map(|(_, plan)| plan.schema().columns()).unwrap_or_default());
        }
        stars::expand(&mut parsed, columns);
        let text = parsed.text()?;
        if text.len() > MAX_VIEW_TEXT_BYTES {
            return Err(Error::limit(format!(
                "with its columns for each *, a view has at most {MAX_VIEW_TEXT_BYTES} bytes"
            )));
        }
        Ok(text)
    }
}

/// The columns that `plan` returns when it runs. Before analysis, a UNION or CASE has the type of its first branch.
pub(super) fn final_schema(context: &SessionContext, plan: &LogicalPlan) -> Result<SchemaRef> {
    let state = context.state();
    let analyzed = state.analyzer().execute_and_check(plan.clone(), state.config_options(), |_, _| {});
    Ok(Arc::clone(analyzed.map_err(|error| from_engine(&error))?.schema().inner()))
}

/// The query text with unqualified table names qualified by the current database.
fn qualified(parsed: &mut Parsed, wanted: &References, current: Option<&str>) -> Result<String> {
    let bare = wanted.names.iter().filter(|name| name.database.is_none());
    let real = |name: &ObjectName| wanted.parts.get(&name.name).map_or(name.name.clone(), |part| part.table.clone());
    let names: BTreeSet<String> = bare.map(real).collect();
    if !names.is_empty() {
        let database = current.ok_or_else(no_database)?.to_owned();
        parsed.visit(&mut Qualify { names, database, scopes: Vec::new() });
    }
    parsed.text()
}

struct Qualify {
    names: BTreeSet<String>,
    database: String,
    /// For each enclosing query, its CTE names and how many of them are in scope so far. CTE names shadow table names.
    scopes: Vec<(Vec<String>, usize)>,
}

impl VisitorMut for Qualify {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut sql::Query) -> ControlFlow<()> {
        let given = query.with.iter().flat_map(|with| &with.cte_tables).map(|cte| cte.alias.name.value.clone());
        let is_recursive = query.with.as_ref().is_some_and(|with| with.recursive);
        self.scopes.push((given.collect(), usize::from(is_recursive)));
        ControlFlow::Continue(())
    }

    // A query's CTEs are visited first, in order, so each finished subquery brings the next CTE name into scope.
    fn post_visit_query(&mut self, _: &mut sql::Query) -> ControlFlow<()> {
        self.scopes.pop();
        if let Some((_, holding)) = self.scopes.last_mut() {
            *holding += 1;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut sql::TableFactor) -> ControlFlow<()> {
        let mut of_with = self.scopes.iter().flat_map(|(given, holding)| given.iter().take(*holding));
        if let sql::TableFactor::Table { name: relation, partitions, .. } = factor
            && let [ObjectNamePart::Identifier(only)] = relation.0.as_mut_slice()
            && self.names.contains(&only.value)
            // A name with a PARTITION clause is always a table.
            && !(partitions.is_empty() && of_with.any(|name| *name == only.value))
        {
            only.quote_style = Some('`');
            let database = Ident::with_quote('`', &self.database);
            relation.0.insert(0, ObjectNamePart::Identifier(database));
        }
        ControlFlow::Continue(())
    }
}

fn column(name: &str, field: &Field) -> Column {
    let kind = column_type(field.data_type(), declared_fraction(field).unwrap_or(MAX_FRACTION));
    plain_column(name, kind, field.is_nullable())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::view_text::reads;

    #[test]
    fn a_cte_shadows_the_table_of_the_same_name() {
        let mut parsed = statement::parse("WITH t AS (SELECT x FROM t WHERE x > 1) SELECT x FROM t").unwrap();
        let names = vec![ObjectName { database: None, name: "t".to_owned() }];
        let wanted = References { names, parts: Default::default(), catalog: false, system: Vec::new() };
        let kept = qualified(&mut parsed, &wanted, Some("d")).unwrap();
        assert_eq!(kept, "WITH t AS (SELECT x FROM `d`.`t` WHERE x > 1) SELECT x FROM t");
        let mut parsed = statement::parse("WITH t AS (SELECT 1) SELECT x FROM t PARTITION (p)").unwrap();
        assert!(reads(&qualified(&mut parsed, &wanted, Some("d")).unwrap(), "d", "t"));
    }
}
