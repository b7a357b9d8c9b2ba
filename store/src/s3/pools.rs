//! The HTTP connections to a storage. Direct ones are opened by [`coffer_stdx::net`], and those through a proxy by the AWS
//! SDK. Its connector takes no verifier of ours, and knows no self-signed certificate that is marked as a CA, so a server
//! that it refuses gets a second opinion from [`coffer_proto::trust`].

use aws_sdk_s3::primitives::SdkBody;
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::http::{HttpConnector, HttpConnectorFuture, SharedHttpConnector};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use coffer_proto::trust::{self, Refusal};
use coffer_stdx::{Result, net};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::Uri;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{capture_connection, proxy::Tunnel};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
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
static PROXIES: LazyLock<Matcher> = LazyLock::new(Matcher::from_env);

/// The SDK's connection pool and our own, each made on first use.
#[derive(Debug, Clone)]
pub(super) struct Pools {
    sdk: Arc<OnceLock<SharedHttpConnector>>,
    make_sdk: fn(Duration) -> SharedHttpConnector,
    https: Arc<OnceLock<Client<HttpsConnector<Tcp>, SdkBody>>>,
    /// Works on a machine without trusted certificates too.
    http: Arc<OnceLock<Client<Direct, SdkBody>>>,
    connect_timeout: Duration,
}

impl Pools {
    pub(super) fn new(make_sdk: fn(Duration) -> SharedHttpConnector, connect_timeout: Duration) -> Pools {
        Pools { sdk: Arc::default(), make_sdk, https: Arc::default(), http: Arc::default(), connect_timeout }
    }

    async fn send(self, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let target: Uri = request.uri().parse().map_err(|error| ConnectorError::user(Box::new(error)))?;
        let server = target.authority().map_or("", |server| server.as_str());
        if PROXIES.intercept(&target).is_none()
            || REFUSED.lock().unwrap_or_else(PoisonError::into_inner).contains(server)
        {
            return self.send_own(request).await.map_err(ConnectorError::io);
        }
        // A body cannot be sent twice. Its request fails once, and the caller retries it.
        let again = if request.body().content_length() == Some(0) { request.try_clone() } else { None };
        let error = match self.sdk.get_or_init(|| (self.make_sdk)(self.connect_timeout)).call(request).await {
            Err(error) if target.scheme_str() == Some("https") && is_refusal(&error) => error,
            answer => return answer,
        };
        remember(server.to_owned());
        self.send_own(again.ok_or(error)?).await.map_err(ConnectorError::io)
    }

    async fn send_own(&self, request: HttpRequest) -> Result<HttpResponse, BoxError> {
        let mut request = request.try_into_http1x()?;
        let connection = capture_connection(&mut request);
        let builder = || Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).clone();
        let response = if request.uri().scheme_str() == Some("http") {
            self.http.get_or_init(|| builder().build(Direct(self.connect_timeout))).request(request).await?
        } else {
            let config = CONFIG.as_ref().map_err(Clone::clone)?;
            let client = self.https.get_or_init(|| {
                let tls = HttpsConnectorBuilder::new().with_tls_config(config.clone()).https_only().enable_http1();
                builder().build(tls.wrap_connector(Tcp(self.connect_timeout)))
            });
            client.request(request).await?
        };
        // A new connection may lead to another server.
        if response.status().is_server_error()
            && let Some(connection) = connection.connection_metadata().as_ref()
        {
            connection.poison();
        }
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
        HttpConnectorFuture::new(self.clone().send(request))
    }
}

/// Connects within this time, through the proxy that the environment names.
#[derive(Debug, Clone)]
struct Tcp(Duration);

impl Tcp {
    async fn connect(self, target: Uri) -> Result<TokioIo<TcpStream>, BoxError> {
        let mut direct = Direct(self.0);
        if let Some(proxy) = PROXIES.intercept(&target) {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), direct);
            if let Some(login) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(login.clone());
            }
            return Ok(tunnel.call(target).await?);
        }
        direct.call(target).await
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

/// Connects within this time, without a proxy.
#[derive(Debug, Clone)]
struct Direct(Duration);

impl Service<Uri> for Direct {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<TokioIo<TcpStream>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let (host, limit) = (target.host().unwrap_or_default(), self.0);
        let port = target.port_u16().unwrap_or(if target.scheme_str() == Some("https") { 443 } else { 80 });
        let address = format!("{}:{port}", if is_loopback_name(host) { "localhost" } else { host });
        Box::pin(async move {
            let stream = net::connect_tcp(&address, limit).await?;
            stream.set_nodelay(true)?;
            Ok(TokioIo::new(stream))
        })
    }
}

/// Whether `host` is one of the names `*.localhost` of RFC 6761, which not every resolver knows.
pub(super) fn is_loopback_name(host: &str) -> bool {
    host.to_ascii_lowercase().ends_with(".localhost")
}
