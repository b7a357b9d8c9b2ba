//! The HTTP service: `/api/health` and `/api/ready` for load balancers and operators, `/metrics` for Prometheus, the
//! stream load redirect and the web console. All but the first two need a login, unless metrics are configured public.

use crate::exec::Context;
use crate::load;
use crate::load::http::unauthorized;
use crate::login::{basic_credentials, host_of};
use crate::metrics::{Metrics, ScrapeSample};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use coffer_fe_backup::status::runs;
use coffer_fe_meta::error::Error;
use coffer_fe_meta::state::State as Catalog;
use coffer_fe_raft::Leader;
use coffer_proto::secret::is_metrics_token;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long a scrape waits for repositories. Prometheus gives up after 10 s by default.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

struct Pages {
    context: Context,
    metrics: Metrics,
}

pub fn router(context: Context, metrics: Metrics) -> Router {
    let loads = load::http::routes(context.loads.clone());
    let console = crate::console::routes(context.clone(), metrics.clone());
    let pages = Arc::new(Pages { context, metrics });
    let guarded = Router::new().route("/metrics", get(metrics_page));
    let guarded = guarded.route_layer(from_fn_with_state(Arc::clone(&pages), need_login));
    let open = Router::new().route("/api/health", get(health)).route("/api/ready", get(ready));
    guarded.merge(open).with_state(pages).merge(loads).merge(console)
}

/// Liveness check. Succeeds even without a leader, because a restart would not help.
async fn health(State(pages): State<Arc<Pages>>) -> Response {
    let meta = &pages.context.meta;
    let status = if has_leader(&pages) { "ok" } else { "no leader" };
    let leading = meta.leader() == Leader::Here;
    Json(json!({ "status": status, "leader": leading })).into_response()
}

/// Whether this frontend knows its cluster id and the leader.
fn has_leader(pages: &Pages) -> bool {
    let meta = &pages.context.meta;
    meta.leader() != Leader::Unknown && meta.view(|state| !state.cluster_id.is_empty())
}

/// Readiness check: whether statements can be served, locally or through the leader.
async fn ready(State(pages): State<Arc<Pages>>) -> Response {
    match pages.context.meta.unready() {
        None => Json(json!({ "status": "ready" })).into_response(),
        Some(reason) => {
            let page = Json(json!({ "status": "not ready", "reason": reason }));
            (StatusCode::SERVICE_UNAVAILABLE, page).into_response()
        }
    }
}

/// Middleware for `/metrics`: requires a cluster login or the metrics token, unless `metrics_public` is set.
async fn need_login(
    State(pages): State<Arc<Pages>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    let given = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    if pages.context.config.metrics_public || is_metrics_token(given) {
        return next.run(request).await;
    }
    let Some((user, password)) = basic_credentials(request.headers()) else {
        return unauthorized(&Error::denied("a user and a password are needed (HTTP Basic)"));
    };
    match pages.context.login.check(&user, password.reveal(), &host_of(&client.to_string())).await {
        Ok(_) => next.run(request).await,
        Err(error) => unauthorized(&error),
    }
}

async fn metrics_page(State(pages): State<Arc<Pages>>) -> Response {
    let Pages { context, metrics } = &*pages;
    // Work on a clone of the state, so that scanning a large catalog does not block metadata changes.
    let state = context.meta.view(Catalog::clone);
    // Only the leader opens repositories.
    let health = match context.meta.leader() {
        Leader::Here => context.jobs.monitor().current_within(&context.backup(), &state, HEALTH_TIMEOUT).await,
        _ => Default::default(),
    };
    metrics.set_backup_health(state.databases.values().filter_map(|db| Some((db.name.as_str(), health.get(&db.id)?))));
    metrics.observe_jobs(&state);
    metrics.observe_links(&if context.meta.leader() == Leader::Here {
        context.backends.bad_links(&state)
    } else {
        Vec::new()
    });
    metrics.observe_upkeep(&context.loads.balancer().status(), &state.notifications);
    match metrics.render(&scrape_sample(context, &state)) {
        Ok(text) => ([(CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

fn scrape_sample(context: &Context, state: &Catalog) -> ScrapeSample {
    let count = |number: usize| number as u64;
    let tables = || state.databases.values().flat_map(|database| database.tables.values());
    let partitions = tables().flat_map(|table| table.partitions.values());
    let tablets = partitions.map(|partition| partition.tablets.len()).sum();
    let open = state.running_transactions().count();
    let backends = state.backends.keys().filter(|id| context.backends.alive(**id)).count();
    let brokers = state.brokers.iter().flat_map(|(name, group)| {
        group
            .addresses
            .iter()
            .filter(|address| context.backends.broker_status(name, address).is_some_and(|status| status.alive))
    });
    ScrapeSample {
        applied: *context.meta.applied().borrow(),
        leading: context.meta.leadership().borrow().leading,
        objects: [
            ("database", count(state.databases.len())),
            ("table", count(tables().count())),
            ("tablet", count(tablets)),
            ("running_job", count(state.all_jobs().filter(|job| job.is_active && job.parent.is_none()).count())),
            ("open_transaction", count(open)),
        ],
        meta: context.meta.figures(),
        now_ms: coffer_stdx::time::now_ms(),
        schedules_failed: state
            .schedules
            .values()
            .map(|one| (one.spec.name.clone(), runs::has_problem(state, one)))
            .collect(),
        repositories: state
            .repository_health
            .iter()
            .filter_map(|(id, health)| Some((state.repositories.get(id)?.name.clone(), *health)))
            .collect(),
        last_jobs: coffer_fe_backup::last_jobs(state),
        nodes_alive: [("backend", count(backends)), ("broker", count(brokers.count()))],
    }
}
