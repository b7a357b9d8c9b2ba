//! The HTTP service: health, readiness, load routes, and metrics for cluster users or holders of the metrics token.

use crate::load::stream::{StreamDeps, http};
use crate::metrics::Metrics;
use crate::tablet::TabletStore;
use crate::task::blocking;
use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use coffer_proto::http::need_metrics_token;
use coffer_stdx::shutdown::Shutdown;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Debug, Clone)]
struct HttpState {
    store: Arc<TabletStore>,
    metrics: Arc<Metrics>,
    shutdown: Shutdown,
}

pub fn routes(loads: StreamDeps, metrics_public: bool) -> Router {
    let (store, figures) = (loads.load.store.clone(), loads.load.metrics.clone());
    let seen = HttpState { store, metrics: figures, shutdown: loads.shutdown.clone() };
    let users = loads.clone();
    let need_login = from_fn(move |client: ConnectInfo<SocketAddr>, request: Request, next: Next| {
        let users = users.clone();
        async move {
            let public = metrics_public || http::login(&users, client.0, request.headers(), None).await.is_ok();
            need_metrics_token(public, request, next).await
        }
    });
    let guarded = Router::new().route("/metrics", get(metrics)).route_layer(need_login);
    let own = guarded.route("/api/health", get(health)).route("/api/ready", get(ready)).with_state(seen);
    own.merge(http::routes(loads))
}

async fn health(State(seen): State<HttpState>) -> Response {
    let usable = seen.store.disks().iter().any(|disk| disk.usable());
    let (code, text) =
        if usable { (StatusCode::OK, "ok") } else { (StatusCode::SERVICE_UNAVAILABLE, "no data directory works") };
    let json = format!("{{\"status\":\"{text}\",\"tablets\":{}}}\n", seen.store.count());
    (code, [(header::CONTENT_TYPE, "application/json")], json).into_response()
}

/// Reports ready if a data directory is usable and the process is not shutting down.
async fn ready(State(seen): State<HttpState>) -> Response {
    let usable = seen.store.disks().iter().any(|disk| disk.usable());
    let (code, status) = match (usable, seen.shutdown.is_begun()) {
        (_, true) => (StatusCode::SERVICE_UNAVAILABLE, "stopping"),
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, "not ready"),
        (true, false) => (StatusCode::OK, "ready"),
    };
    (code, [(header::CONTENT_TYPE, "application/json")], format!("{{\"status\":\"{status}\"}}\n")).into_response()
}

async fn metrics(State(seen): State<HttpState>) -> Response {
    let text = blocking(move || {
        seen.metrics.tablets.set(seen.store.count() as i64);
        seen.metrics.bad_tablets.set(seen.store.bad_tablets().len() as i64);
        for disk in seen.store.disks() {
            let path = disk.root().display().to_string();
            seen.metrics.disk_usable.with_label_values(&[path.as_str()]).set(i64::from(disk.usable()));
            let (total, available) = disk.space();
            for (kind, bytes) in
                [("total", total), ("available", available), ("data", disk.data_bytes()), ("trash", disk.trash_bytes())]
            {
                seen.metrics.disk_bytes.with_label_values(&[path.as_str(), kind]).set(bytes as i64);
            }
        }
        seen.metrics.text()
    });
    match text.await {
        Ok(text) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}
