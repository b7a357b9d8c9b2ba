//! The HTTP client under `object_store`.
//!
//! Requests are signed here, because the signature covers headers that `object_store` cannot set: `Content-MD5`, and the
//! condition on a block list. Error responses become a [`Failure`] here, because it would drop their error code.

use super::failure::Failure;
use super::settings::Settings;
use crate::s3::{CONNECT_TIMEOUT, progress, transport};
use async_trait::async_trait;
use aws_sdk_s3::primitives::SdkBody;
use aws_smithy_runtime_api::client::http::{HttpConnector as _, SharedHttpConnector};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::azure::{AzureAuthorizer, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::path::Path;
use object_store::{ClientOptions, HeaderMap, RetryConfig};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;
use url::Url;

#[derive(Debug, Clone)]
pub(super) struct Service {
    settings: Arc<Settings>,
    connections: SharedHttpConnector,
    stall: Duration,
    /// Added to every request.
    headers: HeaderMap,
}

impl Service {
    pub(super) fn new(settings: Arc<Settings>, stall: Duration) -> Service {
        Service { settings, connections: transport::pool(CONNECT_TIMEOUT), stall, headers: HeaderMap::new() }
    }

    /// A client that adds `headers` to its requests. All clients share one connection pool.
    pub(super) fn client(&self, headers: HeaderMap) -> Result<MicrosoftAzure> {
        MicrosoftAzureBuilder::new()
            .with_endpoint(self.settings.endpoint.clone())
            .with_account(&self.settings.account)
            .with_container_name(&self.settings.container)
            .with_skip_signature(true)
            // Never sent. Without a credential, the builder would choose the instance metadata service.
            .with_bearer_token_authorization("unused")
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Service { headers, ..self.clone() })
            .build()
            .map_err(|error| Error::bug(format!("cannot build the client for {:?}: {error}", self.settings)))
    }

    pub(super) async fn delete(&self, blob: &Path) -> Result<(), Failure> {
        self.send_empty("DELETE", blob).await.map(drop)
    }

    /// Whether `blob` is a directory, which only an account with a hierarchical namespace has.
    pub(super) async fn is_directory(&self, blob: &Path) -> Result<bool, Failure> {
        match self.send_empty("HEAD", blob).await {
            Err(failure) if failure.code() == "BlobNotFound" => Ok(false),
            answer => {
                let answer = answer?;
                let says = |name: &str, value: &str| answer.headers().get(name).is_some_and(|found| found == value);
                Ok(says("x-ms-resource-type", "directory") || says("x-ms-meta-hdi_isfolder", "true"))
            }
        }
    }

    async fn send_empty(&self, method: &str, blob: &Path) -> Result<HttpResponse, Failure> {
        let mut url = Url::parse(&self.settings.endpoint).map_err(Failure::malformed)?;
        url.path_segments_mut()
            .map_err(|()| Failure::malformed("the endpoint cannot have a path"))?
            .push(&self.settings.container)
            .extend(blob.parts());
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.method_mut() = method.parse().map_err(Failure::malformed)?;
        *request.uri_mut() = url.as_str().parse().map_err(Failure::malformed)?;
        self.send(request).await
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        // Every body is a single buffer, so this does not copy.
        let bytes = request.body_mut().collect().await.map_err(Failure::malformed)?.to_bytes();
        request.headers_mut().extend(self.headers.clone());
        if !bytes.is_empty() && self.settings.endpoint.starts_with("http://") {
            let digest = BASE64_STANDARD.encode(Md5::digest(&bytes));
            request.headers_mut().insert("content-md5", digest.parse().map_err(Failure::malformed)?);
        }
        AzureAuthorizer::new(&self.settings.credential, &self.settings.account).try_authorize(&mut request)?;

        let limit = progress::stall_timeout(bytes.len(), self.stall);
        let (body, stall_timer) = progress::tracked(bytes);
        let sent = self.connections.call(request.map(|_| body).try_into().map_err(Failure::malformed)?);
        let response = tokio::select! {
            biased;
            response = sent => response.map_err(|error| Failure::connection(&error))?,
            () = stall_timer.stalled(limit) => return Err(Failure::Stalled(limit)),
        };
        if !response.status().is_success() {
            let code = response.headers().get("x-ms-error-code").unwrap_or_default().to_owned();
            return Err(Failure::Rejected { status: response.status().as_u16(), code });
        }
        let is_page = response.headers().get("content-type").is_some_and(|kind| kind.starts_with("text/html"));
        if is_page && response.headers().get("x-ms-request-id").is_none() {
            return Err(Failure::malformed("a proxy or gateway sent a page of its own"));
        }
        let response = response.try_into_http1x().map_err(Failure::malformed)?;
        Ok(response.map(|body| HttpResponseBody::new(TimedBody { body, limit: self.stall, timer: None })))
    }
}

impl HttpConnector for Service {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        Ok(self.send(request).await?)
    }
}

/// A response body that fails when its reader has waited `limit` for the next chunk.
struct TimedBody {
    body: SdkBody,
    limit: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Body for TimedBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            self.timer = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(|error| Failure::connection(&*error).into())));
        }
        let limit = self.limit;
        ready!(self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit))).as_mut().poll(context));
        Poll::Ready(Some(Err(Failure::Stalled(limit).into())))
    }
}
