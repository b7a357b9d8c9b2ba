//! HTTP connections to S3 and to credential services: TLS, name resolution and proxies.

use super::pools::{Pools, is_loopback_name};
use aws_smithy_http_client::Connector;
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::Provider;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_runtime_api::client::dns::{DnsFuture, ResolveDns, ResolveDnsError};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

/// A connection pool that follows `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`.
pub(crate) fn pool(connect_timeout: Duration) -> SharedHttpConnector {
    let sdk = |connect_timeout| {
        let settings = HttpConnectorSettings::builder().connect_timeout(connect_timeout).build();
        SharedHttpConnector::new(connector(settings, ProxyConfig::from_env()))
    };
    SharedHttpConnector::new(Pools::new(sdk, connect_timeout))
}

/// A client with one [`pool`].
pub(super) fn for_service(connect_timeout: Duration) -> SharedHttpClient {
    let shared = pool(connect_timeout);
    http_client_fn(move |_, _| shared.clone())
}

/// A client for the default credential chain.
pub(super) fn for_credentials() -> SharedHttpClient {
    http_client_fn(|settings, _| SharedHttpConnector::new(CredentialConnector(settings.clone())))
}

/// The name of the variable that sets a proxy for `endpoint`. The value is not returned, as it may hold a password.
pub(super) fn proxy_variable(endpoint: &str) -> Option<&'static str> {
    let names =
        if endpoint.starts_with("http://") { ["HTTP_PROXY", "http_proxy"] } else { ["HTTPS_PROXY", "https_proxy"] };
    names
        .into_iter()
        .chain(["ALL_PROXY", "all_proxy"])
        .find(|name| std::env::var(name).is_ok_and(|url| !url.is_empty()))
}

fn connector(settings: HttpConnectorSettings, proxy: ProxyConfig) -> Connector {
    let builder = Connector::builder().connector_settings(settings).proxy_config(proxy);
    builder.tls_provider(Provider::Rustls(CryptoMode::Ring)).build_with_resolver(Resolver)
}

/// Uses the proxy for HTTPS only (STS, SSO). Instance and container metadata use plain HTTP and are host-local: a proxy
/// would see the keys, or fetch its own host's keys. Requests are rare, so connections are not pooled.
#[derive(Debug)]
struct CredentialConnector(HttpConnectorSettings);

impl HttpConnector for CredentialConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let proxy =
            if request.uri().starts_with("https://") { ProxyConfig::from_env() } else { ProxyConfig::disabled() };
        connector(self.0.clone(), proxy).call(request)
    }
}

/// Uses the process's resolver, but always resolves `*.localhost` to loopback (RFC 6761), so that virtual-hosted
/// addressing works with a local server.
#[derive(Debug, Clone, Copy)]
struct Resolver;

impl ResolveDns for Resolver {
    fn resolve_dns<'a>(&'a self, name: &'a str) -> DnsFuture<'a> {
        if is_loopback_name(name) {
            return DnsFuture::ready(Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]));
        }
        DnsFuture::new(async move { coffer_stdx::net::names::resolve(name).await.map_err(ResolveDnsError::new) })
    }
}
