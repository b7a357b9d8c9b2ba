//! SHOW LOAD, with the columns of Doris. It reads only the replicated state, so any frontend can answer.

use crate::exec::answer::RowSet;
use crate::exec::filter::{self, like_exactly};
use crate::load::broker::QUALITY_ERROR;
use coffer_fe_meta::account::{Privilege, Rights};
use coffer_fe_meta::catalog::broker_load::BrokerLoadJob;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::transaction::{Transaction, TransactionState};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::{NONE, time};
use coffer_fe_sql::ast::{RowCondition, RowFilter, RowOperator};

/// The failure reason of a job ended by CANCEL LOAD, as in Doris.
pub(super) const USER_CANCEL: &str = "user cancel";
const COLUMNS: [&str; 19] = [
    "JobId",
    "Label",
    "State",
    "Progress",
    "Type",
    "EtlInfo",
    "TaskInfo",
    "ErrorMsg",
    "CreateTime",
    "EtlStartTime",
    "EtlFinishTime",
    "LoadStartTime",
    "LoadFinishTime",
    "URL",
    "JobDetails",
    "TransactionId",
    "ErrorTablets",
    "User",
    "Comment",
];

/// The jobs that the user may see, oldest first.
pub(super) fn show(state: &State, rights: &Rights<'_>, database: &Database, wanted: &RowFilter) -> Result<RowSet> {
    let mut set = RowSet::new(COLUMNS);
    for (transaction, job) in jobs(state, rights, database, &wanted.conditions) {
        set.push(row(transaction, job));
    }
    filter::apply(set, wanted)
}

/// The jobs that match the LABEL (compared exactly) and STATE conditions, on tables that the user may load into.
pub(super) fn jobs<'a>(
    state: &'a State,
    rights: &Rights<'_>,
    database: &Database,
    conditions: &[RowCondition],
) -> Vec<(&'a Transaction, &'a BrokerLoadJob)> {
    let all = state.transactions.values().filter(|transaction| transaction.db == database.id);
    let all = all.filter_map(|transaction| Some((transaction, transaction.broker_load.as_deref()?)));
    let wanted = |(transaction, job): &(&Transaction, &BrokerLoadJob)| {
        // For a dropped table use an empty name, so that only a database-wide privilege matches.
        let table = database.tables.get(&transaction.table).map_or("", |table| table.name.as_str());
        let holds =
            |condition: &RowCondition| match (condition.column.to_ascii_uppercase().as_str(), condition.operator) {
                ("LABEL", RowOperator::Equal) => transaction.label == condition.value,
                ("LABEL", RowOperator::Like) => like_exactly(&condition.value, &transaction.label),
                ("STATE", _) => filter::holds(state_name(transaction, job), condition),
                _ => true,
            };
        conditions.iter().all(holds) && rights.holds_on_table(Privilege::Load, &database.name, table)
    };
    all.filter(wanted).collect()
}

fn state_name(transaction: &Transaction, job: &BrokerLoadJob) -> &'static str {
    match transaction.state {
        TransactionState::Prepared if job.started_ms == 0 => "PENDING",
        TransactionState::Prepared | TransactionState::Precommitted { .. } => "LOADING",
        TransactionState::Committed { .. } => "COMMITTED",
        TransactionState::Visible { .. } => "FINISHED",
        TransactionState::Aborted { .. } => "CANCELLED",
    }
}

fn row(transaction: &Transaction, job: &BrokerLoadJob) -> [String; 19] {
    let none = || NONE.to_owned();
    let read = (job.read_bytes as f64 * 100.0 / job.bytes.max(1) as f64).min(99.0);
    let (percent, finished_ms, error) = match &transaction.state {
        TransactionState::Visible { at_ms, .. } if job.filtered_rows == 0 && !job.error_url.is_empty() => {
            (100.0, *at_ms, "type:WARNING; msg:some values may not be loaded as intended; see URL".to_owned())
        }
        TransactionState::Visible { at_ms, .. } => (100.0, *at_ms, none()),
        TransactionState::Aborted { reason, at_ms } => {
            (read, *at_ms, format!("type:{}; msg:{reason}", error_type(reason, job)))
        }
        _ => (read, 0, none()),
    };
    let loaded = job.rows.saturating_sub(job.filtered_rows + job.unselected_rows);
    let counts =
        format!("unselected.rows={}; dpp.abnorm.ALL={}; dpp.norm.ALL={loaded}", job.unselected_rows, job.filtered_rows);
    let timeout_s = transaction.deadline_ms.saturating_sub(transaction.begun_ms) / 1_000;
    let details = serde_json::json!({
        "ScannedRows": job.rows,
        "LoadBytes": job.read_bytes,
        "TaskNumber": job.readers,
        "FileNumber": job.files,
        "FileSize": job.bytes,
    });
    [
        transaction.id.to_string(),
        transaction.label.clone(),
        state_name(transaction, job).to_owned(),
        format!("{percent:.2}% ({}/{})", job.read_files, job.files),
        "BROKER".to_owned(),
        if job.started_ms == 0 { none() } else { counts },
        format!("cluster:N/A; timeout(s):{timeout_s}; max_filter_ratio:{}", job.max_filter_ratio),
        error,
        time(transaction.begun_ms),
        time(job.started_ms),
        time(job.started_ms),
        time(job.started_ms),
        time(finished_ms),
        if job.error_url.is_empty() { none() } else { job.error_url.clone() },
        details.to_string(),
        transaction.id.to_string(),
        "{}".to_owned(),
        job.user.clone(),
        job.comment.clone(),
    ]
}

/// Doris' name for this kind of failure.
fn error_type(reason: &str, job: &BrokerLoadJob) -> &'static str {
    match reason {
        USER_CANCEL => "USER_CANCEL",
        _ if reason.starts_with("timeout:") => "TIMEOUT",
        _ if reason.starts_with(QUALITY_ERROR) => "ETL_QUALITY_UNSATISFIED",
        _ if job.started_ms == 0 => "ETL_RUN_FAIL",
        _ => "LOAD_RUN_FAIL",
    }
}
