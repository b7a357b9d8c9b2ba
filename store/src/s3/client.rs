//! Builds the AWS SDK client for one location, with its credentials, checksum settings and timeouts.

use super::settings::{ANY_REGION, Settings};
use super::{CONNECT_TIMEOUT, transport};
use aws_config::default_provider::credentials::DefaultCredentialsChain;
use aws_config::provider_config::ProviderConfig;
use aws_config::sts::AssumeRoleProvider;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::endpoint::{DefaultResolver, Endpoint, EndpointFuture, Params, ResolveEndpoint};
use aws_sdk_s3::config::retry::RetryConfig;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::config::{
    BehaviorVersion, Credentials, IdentityCache, Region, RequestChecksumCalculation, ResponseChecksumValidation,
    SharedCredentialsProvider, SharedHttpClient, StalledStreamProtectionConfig,
};
use aws_smithy_types::endpoint::EndpointAuthScheme;
use futures::FutureExt as _;
use std::sync::OnceLock;
use std::time::Duration;

/// Timeout for loading credentials from the environment. Shorter than any request timeout, so that its error is the one
/// reported.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(6);

/// Builds a client without connecting. `stall` is the stall timeout for response bodies. Certificates are verified
/// against the system roots, or the file in `SSL_CERT_FILE`.
pub(super) async fn client(settings: &Settings, stall: Duration) -> Client {
    let http = transport::for_service(CONNECT_TIMEOUT);
    let (send, expect) = match settings.checksums {
        true => (RequestChecksumCalculation::WhenSupported, ResponseChecksumValidation::WhenSupported),
        // Many services reject the chunked framing of streaming checksums, or silently store it as data.
        false => (RequestChecksumCalculation::WhenRequired, ResponseChecksumValidation::WhenRequired),
    };
    // With an endpoint and path-style addressing, the region is in no host name, and only signs requests.
    let region = match settings.path_style && settings.endpoint.is_some() {
        true => acceptable_region(&settings.region),
        false => Region::new(settings.region.clone()),
    };
    let signing_region = (region.as_ref() != settings.region).then(|| settings.region.clone());
    let mut config = aws_sdk_s3::Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .credentials_provider(credentials(settings, &http).await)
        .identity_cache(IdentityCache::lazy().load_timeout(CREDENTIALS_TIMEOUT).build())
        .http_client(http)
        .interceptor(super::pages::RejectPages)
        .region(region)
        .endpoint_resolver(CachedEndpoint { signing_region, ..CachedEndpoint::default() })
        .force_path_style(settings.path_style)
        .request_checksum_calculation(send)
        .response_checksum_validation(expect)
        .retry_config(RetryConfig::disabled())
        .timeout_config(TimeoutConfig::builder().connect_timeout(CONNECT_TIMEOUT).build())
        // Leave uploads to the `progress` module, which detects stalls more accurately than the SDK does.
        .stalled_stream_protection(
            StalledStreamProtectionConfig::enabled().upload_enabled(false).grace_period(stall).build(),
        );
    if let Some(endpoint) = &settings.endpoint {
        config = config.endpoint_url(endpoint);
    }
    Client::from_conf(config.build())
}

/// The SDK refuses a region that cannot be part of a host name, but a self-hosted service may have one such as `dc_1`.
fn acceptable_region(name: &str) -> Region {
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && !label.starts_with('-')
            && label.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-')
    };
    Region::new(if name.split('.').all(is_label) { name } else { ANY_REGION }.to_owned())
}

/// Caches the resolved endpoint, because the SDK's cache is keyed by object name and so misses on each request. A
/// client serves one bucket, so one endpoint fits all requests. AWS directory buckets use several and are not cached.
#[derive(Debug, Default)]
struct CachedEndpoint {
    rules: DefaultResolver,
    /// Signs requests in place of the client's region.
    signing_region: Option<String>,
    found: OnceLock<Endpoint>,
}

impl ResolveEndpoint for CachedEndpoint {
    fn resolve_endpoint<'a>(&'a self, params: &'a Params) -> EndpointFuture<'a> {
        if let Some(endpoint) = self.found.get() {
            return EndpointFuture::ready(Ok(endpoint.clone()));
        }
        EndpointFuture::new(async move {
            let mut endpoint = self.rules.resolve_endpoint(params).await?;
            if let Some(region) = &self.signing_region {
                let signing = EndpointAuthScheme::with_capacity("sigv4", 3)
                    .put("disableDoubleEncoding", true)
                    .put("signingName", "s3".to_owned())
                    .put("signingRegion", region.clone());
                endpoint = Endpoint::builder().url(endpoint.url().to_owned()).auth_scheme(signing).build();
            }
            if params.bucket().is_some_and(|bucket| !bucket.ends_with("--x-s3")) {
                // A concurrent request may already have stored the same endpoint.
                let _ = self.found.set(endpoint.clone());
            }
            Ok(endpoint)
        })
    }
}

/// The credentials that sign requests: those of the assumed role, if one is set. The SDK's identity cache renews them.
async fn credentials(settings: &Settings, http: &SharedHttpClient) -> SharedCredentialsProvider {
    let base = base_credentials(settings).await;
    let Some(role) = &settings.role else { return base };
    let mut sts = aws_config::defaults(BehaviorVersion::latest())
        .credentials_provider(base)
        .http_client(http.clone())
        .region(Region::new(role.sts_region.clone()))
        .retry_config(RetryConfig::disabled());
    if let Some(endpoint) = &role.sts_endpoint {
        sts = sts.endpoint_url(endpoint).region(acceptable_region(&role.sts_region));
    }
    // Boxed, because these large futures would otherwise be part of the future of every request.
    let sts = sts.load().boxed().await;
    let mut provider = AssumeRoleProvider::builder(&role.arn).session_name(&role.session_name).configure(&sts);
    if let Some(id) = &role.external_id {
        provider = provider.external_id(id);
    }
    SharedCredentialsProvider::new(provider.build().boxed().await)
}

/// The keys from the properties, or else the default credential chain: environment, profile files, web identity,
/// container or instance role. The chain loads on first use and refreshes before expiry.
async fn base_credentials(settings: &Settings) -> SharedCredentialsProvider {
    if let Some(login) = &settings.login {
        let token = login.token.as_ref().map(|token| token.reveal().to_owned());
        let keys = (login.access_key.clone(), login.secret_key.reveal());
        return SharedCredentialsProvider::new(Credentials::new(keys.0, keys.1, token, None, "properties"));
    }
    let region = Region::new(settings.region.clone());
    let surroundings = ProviderConfig::without_region()
        .with_region(Some(region.clone()))
        .with_http_client(transport::for_credentials());
    let chain = DefaultCredentialsChain::builder().configure(surroundings).region(region).build().await;
    SharedCredentialsProvider::new(chain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_sdk_s3::presigning::PresigningConfig;
    use coffer_proto::v1::StorageSpec;

    /// The URI of a request for the object `a b`.
    async fn uri(properties: &[(&str, &str)]) -> String {
        let keys = [("s3.access_key", "a"), ("s3.secret_key", "hunter2"), ("s3.session_token", "t0ken")];
        let all = keys.iter().chain(properties);
        let properties = all.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let spec = StorageSpec { location: "s3://bucket".to_owned(), properties, ..StorageSpec::default() };
        let client = client(&Settings::parse(&spec).unwrap(), Duration::from_secs(1)).await;
        let signed = PresigningConfig::expires_in(Duration::from_secs(60)).unwrap();
        client.get_object().bucket("bucket").key("a b").presigned(signed).await.unwrap().uri().to_owned()
    }

    #[tokio::test]
    async fn a_region_that_is_no_host_name_signs_path_style_requests() {
        let path =
            uri(&[("s3.endpoint", "http://minio.example"), ("use_path_style", "true"), ("s3.region", "dc_1")]).await;
        assert!(path.starts_with("http://minio.example/bucket/a%20b?") && path.contains("%2Fdc_1%2Fs3%2F"), "{path}");
    }

    #[tokio::test]
    async fn buckets_are_in_the_path_or_in_the_host() {
        let host = ("s3.endpoint", "http://minio.example:9000");
        assert!(uri(&[host]).await.starts_with("http://bucket.minio.example:9000/a%20b?"));
        let path = uri(&[host, ("use_path_style", "true")]).await;
        assert!(path.starts_with("http://minio.example:9000/bucket/a%20b?"), "{path}");
        assert!(path.contains("X-Amz-Security-Token=t0ken") && path.contains("%2Fus-east-1%2Fs3%2F"), "{path}");
        let amazon = uri(&[("s3.region", "eu-west-1")]).await;
        assert!(amazon.starts_with("https://bucket.s3.eu-west-1.amazonaws.com/a%20b?"), "{amazon}");
    }
}
