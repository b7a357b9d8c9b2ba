//! The console's HTTP routes.

use crate::cluster::Cluster;
use crate::console::{Console, Options};
use crate::pages::{
    archive, attach, backup, copy, deleted, job, jobs, log, lost, moment, nodes, notifications, overview, rate,
    repositories, restore, schedules, snapshot, timeline, undo,
};
use crate::{access, actions};
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::from_fn;
use axum::routing::{MethodRouter, get, post};
use std::sync::Arc;

/// Maximum form size, enough for a restore of 10,000 tables.
const MAX_FORM_BYTES: usize = 2 << 20;
const MAX_LOGIN_BYTES: usize = 16 << 10;

fn asset(content_type: &'static str, content: &'static str) -> MethodRouter<Arc<Console>> {
    get(move || async move { ([(CONTENT_TYPE, content_type)], content) })
}

/// All routes. Requests must carry the client's address as `ConnectInfo<SocketAddr>`.
pub fn router(cluster: Arc<dyn Cluster>, options: Options) -> Router {
    Router::new()
        .route("/", get(overview::page))
        .route("/login", get(access::login_form).post(access::log_in).layer(DefaultBodyLimit::max(MAX_LOGIN_BYTES)))
        .route("/logout", post(access::log_out))
        .route("/timeline", get(timeline::page))
        .route("/moment", get(moment::page).post(moment::page))
        .route("/moment/review", post(moment::confirm::review_or_submit))
        .route("/deleted", get(deleted::page).post(deleted::page))
        .route("/undo", get(undo::page))
        .route("/recover", post(undo::recover))
        .route("/attach", get(attach::page).post(attach::submit))
        .route("/detach", post(undo::detach))
        .route("/lost", get(lost::page).post(lost::page))
        .route("/copy", get(copy::page).post(copy::submit))
        .route("/log", get(log::page))
        .route("/notifications", get(notifications::page).post(actions::test_notification))
        .route("/jobs", get(jobs::page))
        .route("/job", get(job::page).post(actions::pause_or_resume))
        .route("/archive", get(archive::page))
        .route("/rate", get(rate::page).post(rate::submit))
        .route("/repositories", get(repositories::list))
        .route("/repository", get(repositories::one))
        .route("/snapshot", get(snapshot::page).post(snapshot::page))
        .route("/schedules", get(schedules::page).post(actions::schedule))
        .route("/nodes", get(nodes::page))
        .route("/backup", get(backup::page).post(backup::submit))
        .route("/restore", post(restore::review_or_submit))
        .route("/verify", post(actions::verify))
        .route("/repair", post(actions::repair))
        .route("/cancel", post(actions::cancel))
        .route("/console/style.css", asset("text/css; charset=utf-8", include_str!("../assets/style.css")))
        .route("/console/live.js", asset("text/javascript; charset=utf-8", include_str!("../assets/live.js")))
        .route("/console/icon.svg", asset("image/svg+xml", include_str!("../assets/icon.svg")))
        .route_layer(DefaultBodyLimit::max(MAX_FORM_BYTES))
        .route_layer(from_fn(access::protect))
        .with_state(Arc::new(Console::new(cluster, options)))
}
