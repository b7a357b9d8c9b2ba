//! Runs one stream load, from opening the transaction to the reply.
//!
//! On any failure the transaction is aborted before the reply, so the client can reuse its label. If the process dies
//! during a load, the leader aborts the transaction when it times out and discards the staged rows.

use super::intake::Intake;
use super::options::{Extras, Options};
use super::read::read_file;
use super::reply::{Outcome, Reply};
use super::{StreamDeps, frontend};
use crate::load::coordinator::{Coordinator, Written};
use coffer_proto::messages::DATA_QUALITY_ERROR;
use coffer_proto::v1;
use coffer_stdx::{Error, Result};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug)]
pub struct Request {
    pub database: String,
    pub table: String,
    /// User and password, for the frontend to check.
    pub credentials: Credentials,
    pub client: String,
    pub options: Options,
    /// The `http://host:port` at which the client reached this backend.
    pub base_url: String,
}

/// A user name and a password that is redacted when printed.
#[derive(Debug, Clone)]
pub struct Credentials {
    pub user: String,
    pub password: coffer_stdx::secret::Secret,
}

pub async fn run(deps: &StreamDeps, request: Request, intake: &mut Intake) -> Reply {
    run_with(deps, request, Extras::default(), intake).await
}

pub(super) async fn run_with(deps: &StreamDeps, request: Request, extras: Extras, intake: &mut Intake) -> Reply {
    let began = Instant::now();
    let label = request.options.label.clone().unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    let mut reply = Reply::new(&label, &request.options.comment);
    reply.two_phase_commit = if request.options.two_phase { "true" } else { "false" };
    let mut ended = attempt(deps, &request, extras, &label, intake, &mut reply).await;
    if ended.status != Outcome::Success && ended.status != Outcome::PublishTimeout {
        intake.drain().await;
    }
    ended.load_bytes = intake.bytes();
    ended.read_data_time_ms = millis(intake.waited());
    ended.load_time_ms = millis(began.elapsed());
    deps.load.metrics.loads.with_label_values(&[ended.status.name()]).inc();
    deps.load.metrics.load_rows.inc_by(ended.number_loaded_rows);
    deps.load.metrics.load_bytes.inc_by(ended.load_bytes);
    tracing::info!(
        transaction = ended.txn_id,
        label,
        database = request.database,
        table = request.table,
        status = ended.status.name(),
        rows = ended.number_loaded_rows,
        filtered = ended.number_filtered_rows,
        bytes = ended.load_bytes,
        ms = ended.load_time_ms,
        message = ended.message,
        "stream load"
    );
    ended
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

async fn attempt(
    deps: &StreamDeps,
    request: &Request,
    extras: Extras,
    label: &str,
    intake: &mut Intake,
    reply: &mut Reply,
) -> Reply {
    let since = Instant::now();
    let begin = v1::BeginLoadRequest {
        user: request.credentials.user.clone(),
        password: request.credentials.password.reveal().to_owned(),
        database: request.database.clone(),
        table: request.table.clone(),
        label: label.to_owned(),
        timeout_s: request.options.timeout_s,
        client: request.client.clone(),
        request_id: uuid::Uuid::new_v4().to_string(),
    };
    let plan = frontend::begin(&deps.load.cluster, &begin).await;
    reply.begin_txn_time_ms = millis(since.elapsed());
    let plan = match plan {
        Ok(plan) => plan,
        Err(error) => {
            let mut refused = reply.clone().fail(&error);
            if let Some(status) = frontend::existing_status(&error) {
                refused.status = Outcome::LabelAlreadyExists;
                refused.existing_job_status = Some(status);
            }
            return refused;
        }
    };
    let transaction = plan.transaction_id;
    reply.txn_id = transaction as i64;
    let _coordinated = deps.load.cluster.coordinated_loads().enter(transaction);
    // Acquire the permit only after authentication, so that unauthenticated clients cannot use up permits.
    let _place = match deps.load.place() {
        Ok(place) => place,
        Err(error) => {
            frontend::abort(&deps.load.cluster, transaction, error.message()).await;
            return reply.clone().fail(&error);
        }
    };
    let since = Instant::now();
    let limit = Duration::from_secs(u64::from(plan.timeout_s));
    let loaded = tokio::time::timeout(limit, load(deps, request, extras, plan, intake, reply)).await;
    reply.write_data_time_ms = millis(since.elapsed());
    let late = |_| {
        let source =
            if request.options.timeout_s == 0 { "option load_timeout_s of frontends" } else { "header timeout" };
        Err(Error::timeout(format!("the load did not end within {} s ({source})", limit.as_secs())))
    };
    match loaded.unwrap_or_else(late) {
        Ok(written) => commit(deps, transaction, request.options.two_phase, written, reply).await,
        Err(error) => {
            frontend::abort(&deps.load.cluster, transaction, error.message()).await;
            reply.clone().fail(&error)
        }
    }
}

async fn commit(deps: &StreamDeps, transaction_id: u64, two_phase: bool, written: Written, reply: &Reply) -> Reply {
    let since = Instant::now();
    let Written { tablets, rows, bytes } = written;
    let request = v1::FinishLoadRequest { transaction_id, tablets, rows, bytes, two_phase };
    let finished = frontend::finish(&deps.load.cluster, &request).await;
    let mut reply = reply.clone();
    reply.commit_and_publish_time_ms = millis(since.elapsed());
    match finished {
        Ok(finished) => {
            reply.number_loaded_rows = rows;
            (reply.status, reply.message) = if finished.visible || two_phase {
                (Outcome::Success, format!("OK{}", reply.message))
            } else {
                let message = "committed; becomes visible later, do not send it again";
                (Outcome::PublishTimeout, format!("{message}{}", reply.message))
            };
            reply
        }
        Err(error) if error.kind().is_transient() => reply.fail(&Error::new(
            error.kind(),
            format!(
                "it is not known whether transaction {transaction_id} was committed: {error}; send it again with the same label to find out"
            ),
        )),
        Err(error) => {
            frontend::abort(&deps.load.cluster, transaction_id, error.message()).await;
            reply.fail(&error)
        }
    }
}

/// Runs the load up to, but not including, the commit. On success the rows are durable on their replicas.
async fn load(
    deps: &StreamDeps,
    request: &Request,
    extras: Extras,
    plan: v1::LoadPlan,
    intake: &mut Intake,
    reply: &mut Reply,
) -> Result<Written> {
    let mut coordinator = Coordinator::new(&deps.load, plan, &request.options.partitions)?;
    let options = super::padded_names::resolve(&request.options, coordinator.schema());
    let counts = read_file(&deps.load, &mut coordinator, &options, extras, intake).await?;
    let filtered = counts.rejects.count();
    (reply.number_total_rows, reply.number_filtered_rows) = (counts.total, filtered);
    reply.number_unselected_rows = counts.unselected;
    // `commit` puts the outcome in front of the warnings.
    reply.message = counts.rejects.warnings().iter().flat_map(|warning| ["; warning: ", warning]).collect();
    if filtered > 0 {
        let name = deps.error_logs.store(&request.database, &request.table, counts.rejects.text());
        reply.error_url = Some(format!("{}/api/_load_error_log?file={name}", request.base_url));
    }
    let meant = counts.total - counts.unselected;
    if filtered as f64 > request.options.max_filter_ratio * meant as f64 {
        let first = counts.rejects.first().unwrap_or_default();
        return Err(Error::invalid(format!(
            "{DATA_QUALITY_ERROR}too many filtered rows: {filtered} of {meant}, max_filter_ratio is {}; first: {first}",
            request.options.max_filter_ratio
        )));
    }
    coordinator.finish().await
}
