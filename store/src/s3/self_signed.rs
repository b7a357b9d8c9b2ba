//! Connections to servers whose certificate the AWS SDK refuses. Its connector takes no verifier of ours, and knows no
//! self-signed certificate that is marked as a CA, so such servers get a second opinion from [`coffer_proto::trust`].

use aws_sdk_s3::primitives::SdkBody;
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::http::{HttpConnector, HttpConnectorFuture, SharedHttpConnector};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use coffer_proto::trust::{self, Refusal};
use coffer_stdx::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::Uri;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{self, proxy::Tunnel};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::collections::BTreeSet;
use std::error::Error as StdError;
use std::iter::successors;
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tower_service::Service;

/// Further servers are tried with the SDK's connector first each time.
const MAX_REFUSED_SERVERS: usize = 1_000;

/// The `host:port` of servers that the SDK has refused.
static REFUSED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
static CONFIG: LazyLock<Result<rustls::ClientConfig>> = LazyLock::new(trust::client_config);

/// The SDK's connection pool, and a second one for the servers that it refuses.
#[derive(Debug, Clone)]
pub(super) struct Pools {
    sdk: SharedHttpConnector,
    own: Arc<OnceLock<Client<HttpsConnector<Tcp>, SdkBody>>>,
    connect_timeout: Duration,
}

impl Pools {
    pub(super) fn new(sdk: SharedHttpConnector, connect_timeout: Duration) -> Pools {
        Pools { sdk, own: Arc::default(), connect_timeout }
    }

    async fn send(self, server: String, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        if REFUSED.lock().unwrap_or_else(PoisonError::into_inner).contains(&server) {
            return self.send_own(request).await.map_err(ConnectorError::io);
        }
        // A body cannot be sent twice. Its request fails once, and the caller retries it.
        let again = if request.body().content_length() == Some(0) { request.try_clone() } else { None };
        let error = match self.sdk.call(request).await {
            Err(error) if is_refusal(&error) => error,
            answer => return answer,
        };
        remember(server);
        self.send_own(again.ok_or(error)?).await.map_err(ConnectorError::io)
    }

    async fn send_own(&self, request: HttpRequest) -> Result<HttpResponse, BoxError> {
        let config = CONFIG.as_ref().map_err(Clone::clone)?;
        let client = self.own.get_or_init(|| {
            let tls = HttpsConnectorBuilder::new().with_tls_config(config.clone()).https_only().enable_http1();
            Client::builder(TokioExecutor::new()).build(tls.wrap_connector(Tcp(self.connect_timeout)))
        });
        let response = client.request(request.try_into_http1x()?).await?;
        Ok(response.map(SdkBody::from_body_1_x).try_into()?)
    }
}

fn is_refusal(error: &(dyn StdError + 'static)) -> bool {
    successors(Some(error), |error| (*error).source()).any(|cause| Refusal::in_text(&cause.to_string()).is_some())
}

fn remember(server: String) {
    let mut refused = REFUSED.lock().unwrap_or_else(PoisonError::into_inner);
    if refused.len() < MAX_REFUSED_SERVERS {
        refused.insert(server);
    }
}

impl HttpConnector for Pools {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let server = request.uri().strip_prefix("https://").and_then(|rest| rest.split(['/', '?']).next());
        match server.map(str::to_owned) {
            Some(server) => HttpConnectorFuture::new(self.clone().send(server, request)),
            None => self.sdk.call(request),
        }
    }
}

/// Connects within this time, through the proxy that the environment names.
#[derive(Debug, Clone)]
struct Tcp(Duration);

impl Tcp {
    async fn connect(self, target: Uri) -> Result<TokioIo<TcpStream>, BoxError> {
        let mut direct = connect::HttpConnector::new();
        direct.enforce_http(false);
        direct.set_nodelay(true);
        direct.set_connect_timeout(Some(self.0));
        if let Some(proxy) = Matcher::from_env().intercept(&target) {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), direct);
            if let Some(login) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(login.clone());
            }
            return Ok(tunnel.call(target).await?);
        }
        let target = match target.host().is_some_and(is_loopback_name) {
            true => format!("https://localhost:{}", target.port_u16().unwrap_or(443)).parse()?,
            false => target,
        };
        Ok(direct.call(target).await?)
    }
}

impl Service<Uri> for Tcp {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<TokioIo<TcpStream>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        self.clone().connect(target).boxed()
    }
}

/// Whether `host` is one of the names `*.localhost` of RFC 6761, which not every resolver knows.
pub(super) fn is_loopback_name(host: &str) -> bool {
    host.to_ascii_lowercase().ends_with(".localhost")
}
