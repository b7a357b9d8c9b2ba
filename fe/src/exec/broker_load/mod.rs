//! LOAD LABEL, CANCEL LOAD and SHOW LOAD. The job itself runs in `load::broker`.

mod properties;
mod show;
mod storage;

pub(super) use storage::server_access;

use crate::exec::answer::{Answer, Done};
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::load::Begin;
use crate::load::broker::{Pattern, Spec};
use coffer_fe_meta::catalog::broker_load::BrokerLoadJob;
use coffer_fe_meta::error::{Error, ErrorKind, Result, unknown_partition};
use coffer_fe_sql::ast::{BrokerLoad, FileGroup, LoadStatement, ObjectName, RepositoryAccess, RowCondition};
use coffer_proto::v1;
use properties::JobProperties;

const MAX_COMMENT_BYTES: usize = 1_024;
/// Maximum paths per statement, across all its clauses.
const MAX_PATHS: usize = 1_000;

pub(super) async fn run(context: &Context, session: &Session, statement: LoadStatement) -> Result<Answer> {
    match statement {
        LoadStatement::Submit(load) => submit(context, session, *load).await,
        LoadStatement::Cancel { database, conditions } => {
            cancel(context, session, database.as_deref(), &conditions).await
        }
        LoadStatement::Show { database, filter } => context.meta.view(|state| {
            let database = state.database_or_current(database.as_deref(), session.database.as_deref())?;
            show::show(state, &state.rights(&session.who())?, database, &filter).map(Answer::Rows)
        }),
    }
}

async fn submit(context: &Context, session: &Session, load: BrokerLoad) -> Result<Answer> {
    storage::check(&load)?;
    if load.comment.len() > MAX_COMMENT_BYTES {
        return Err(Error::limit(format!("the COMMENT of a load may have at most {MAX_COMMENT_BYTES} bytes")));
    }
    if load.groups.iter().map(|group| group.paths.len()).sum::<usize>() > MAX_PATHS {
        return Err(Error::limit(format!("a load may have at most {MAX_PATHS} paths; use wildcards")));
    }
    let properties = JobProperties::parse(&load.properties, session.variables.get("time_zone").map(String::as_str))?;
    let broker = match load.access {
        Some(RepositoryAccess::Broker(name)) => Some(name),
        _ => None,
    };
    let name = ObjectName { database: load.label.database, name: load.table };
    let (begin, schema) = context.meta.view(|state| {
        let (database, table) = state.table(&name, session.database.as_deref())?;
        broker.iter().try_for_each(|broker| state.broker_group(broker).map(drop))?;
        let exists = |name: &&String| table.partitions.values().any(|known| known.name.eq_ignore_ascii_case(name));
        if let Some(missing) = load.groups.iter().flat_map(|group| &group.partitions).find(|name| !exists(name)) {
            return Err(unknown_partition(missing, &table.name));
        }
        let begin = Begin {
            database: database.name.clone(),
            table: table.name.clone(),
            label: load.label.name,
            timeout_s: properties.timeout_s,
        };
        Ok((begin, table.schema.clone()))
    })?;
    let spec = Spec {
        groups: load.groups.into_iter().map(|group| file_group(group, &properties)).collect::<Result<_>>()?,
        broker,
        // Drop empty values: scripts for Doris often pass an empty user name and password.
        storage: load.storage.into_iter().filter(|(_, value)| !value.trim().is_empty()).collect(),
        max_filter_ratio: properties.max_filter_ratio,
        readers_per_backend: properties.readers_per_backend,
    };
    let record = BrokerLoadJob {
        user: session.user.clone(),
        comment: load.comment,
        max_filter_ratio: format!("{:?}", properties.max_filter_ratio),
        ..BrokerLoadJob::default()
    };
    context.loads.submit(begin, &schema, spec, record).await?;
    Ok(Answer::Done(Done { warnings: properties.warnings, ..Done::default() }))
}

fn file_group(group: FileGroup, properties: &JobProperties) -> Result<(v1::FileGroup, Vec<Pattern>)> {
    let patterns = group.paths.iter().map(|path| Pattern::parse(path)).collect::<Result<_>>()?;
    let mut options = properties.options(&group.properties)?;
    options.extend(group.filter.map(|filter| ("where".to_owned(), filter)));
    let mappings = group.mappings.into_iter().map(|(column, expression)| v1::ColumnMapping { column, expression });
    let group = v1::FileGroup {
        files: Vec::new(),
        options,
        columns: group.columns,
        path_columns: group.path_columns,
        mappings: mappings.collect(),
        partitions: group.partitions,
    };
    Ok((group, patterns))
}

/// Aborts the transactions of the matching jobs; each job then stops by itself.
async fn cancel(
    context: &Context,
    session: &Session,
    database: Option<&str>,
    conditions: &[RowCondition],
) -> Result<Answer> {
    let (database, running) = context.meta.view(|state| {
        let database = state.database_or_current(database, session.database.as_deref())?;
        let jobs = show::jobs(state, &state.rights(&session.who())?, database, conditions);
        let running = jobs.into_iter().filter(|(transaction, _)| transaction.state.is_open());
        Ok::<_, Error>((database.name.clone(), running.map(|(transaction, _)| transaction.id).collect::<Vec<_>>()))
    })?;
    let mut cancelled = 0;
    for id in running {
        match context.loads.abort(id, show::USER_CANCEL).await {
            Ok(()) => cancelled += 1,
            // The job committed concurrently.
            Err(error) if error.kind() == ErrorKind::Conflict => {}
            Err(error) => return Err(error),
        }
    }
    if cancelled == 0 {
        return Err(Error::not_found(format!(
            "no pending or running load job in database '{database}' matches; see SHOW LOAD"
        )));
    }
    Ok(Answer::affected(cancelled, ""))
}
