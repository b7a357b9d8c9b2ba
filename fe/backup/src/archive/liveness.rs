//! Stops waiting for a process once its heartbeats say that it is dead, long before its connection times out.

use crate::context::Context;
use coffer_fe_meta::catalog::cluster::{Access, Backend, Repository};
use coffer_fe_meta::state::State;
use coffer_proto::status;
use coffer_stdx::{Error, Result};

/// Awaits a call to `backend`; `Unavailable` as soon as the backend counts as dead.
pub(super) async fn call<T>(
    context: &Context,
    backend: &Backend,
    request: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T> {
    let name = format!("backend {}", backend.address());
    tokio::select! {
        reply = request => reply.map(tonic::Response::into_inner).map_err(|error| status::from_status(&error, &name)),
        () = until(context, || !context.backends.alive(backend.id)) => {
            Err(Error::unavailable(format!("{name} stopped answering; see SHOW BACKENDS")))
        }
    }
}

/// Returns when one of the repository's brokers that is alive now counts as dead.
pub(super) async fn broker_lost(context: &Context, state: &State, repository: &Repository) {
    let Access::Broker(name) = &repository.access else { return std::future::pending().await };
    let alive = || context.backends.broker_addresses(state, name, "", 0).unwrap_or_default();
    let before = alive();
    until(context, || {
        let now = alive();
        before.iter().any(|address| !now.contains(address))
    })
    .await;
}

async fn until(context: &Context, has_happened: impl Fn() -> bool) {
    let mut changes = context.backends.changes();
    while !has_happened() {
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
