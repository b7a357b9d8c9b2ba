//! Passes scans on to a backend, for a frontend that cannot reach it. Messages are neither decoded nor buffered.

use coffer_fe_meta::limits::MAX_BACKENDS;
use coffer_fe_raft::Meta;
use coffer_proto::channel::{Channels, connect_scans};
use coffer_proto::status::{from_status, to_status};
use coffer_stdx::{Error, Result};
use futures::future::BoxFuture;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::USER_AGENT;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

/// The header with the backend's address.
pub const RELAY_TO: &str = "coffer-relay-to";

/// A frontend's Arrow Flight service.
#[derive(Clone)]
#[non_exhaustive]
pub struct Relay {
    meta: Meta,
    channels: Arc<Channels>,
}

impl Relay {
    pub fn new(meta: &Meta) -> Relay {
        Relay { meta: meta.clone(), channels: Arc::new(Channels::new(connect_scans, MAX_BACKENDS)) }
    }

    async fn pass_on(self, mut request: Request<Body>) -> Result<Response<Body>> {
        let address = request.headers().get(RELAY_TO).and_then(|to| to.to_str().ok()).unwrap_or_default().to_owned();
        if !self.meta.view(|state| state.backends.values().any(|backend| backend.address() == address)) {
            return Err(Error::not_found(format!("cannot relay a scan: '{address}' is not a backend of this cluster")));
        }
        // The channel adds this process's own token.
        request.headers_mut().remove(USER_AGENT);
        let mut channel = self.channels.to(&address)?;
        let failed = |error: tonic::transport::Error| {
            from_status(&Status::from_error(error.into()), &format!("backend {address}"))
        };
        poll_fn(|context| channel.poll_ready(context)).await.map_err(failed)?;
        channel.call(request).await.map_err(failed)
    }
}

impl NamedService for Relay {
    const NAME: &'static str = "arrow.flight.protocol.FlightService";
}

impl Service<Request<Body>> for Relay {
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response<Body>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let relay = self.clone();
        Box::pin(async move { Ok(relay.pass_on(request).await.unwrap_or_else(|error| to_status(&error).into_http())) })
    }
}
