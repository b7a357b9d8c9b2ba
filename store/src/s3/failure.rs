//! Converts SDK errors and S3 error codes to Coffer errors.
//!
//! Each message names the operation, the object, the endpoint and the root cause, because the SDK's top-level "dispatch
//! failure" is useless on its own.

use super::transport::proxy_variable;
use crate::gateway;
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::operation::head_object::HeadObjectError;
use aws_sdk_s3::primitives::{DateTime, DateTimeFormat};
use coffer_proto::trust::Refusal;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind};
use std::any::TypeId;
use std::error::Error as StdError;
use std::time::{Duration, SystemTime};

/// Clock skew above this many seconds is reported as the reason for a rejected request.
const MAX_CLOCK_SKEW_SECONDS: i64 = 240;
/// Credential failures that a retry cannot fix: the SDK's texts for a bad profile (on the first request and on later
/// ones), and error codes of STS.
const PERMANENT_CREDENTIAL_ERRORS: [&str; 6] = [
    "not properly configured",
    "initialization error already taken",
    "AccessDenied",
    "InvalidClientTokenId",
    "SignatureDoesNotMatch",
    "ValidationError",
];
/// The [`Failure::code`] of a 404 without one of S3's own. The SDK makes it up for an empty body.
const BARE_404: &str = "NotFound";
const NO_CREDENTIALS: &str =
    "There are no usable S3 credentials; set s3.access_key and s3.secret_key, or check the role or profile in use";

/// The context of a request, for building its error message.
#[derive(Debug, Clone)]
pub(super) struct Request {
    /// The operation and its target, e.g. "put s3://bucket/key".
    pub(super) doing: String,
    pub(super) endpoint: String,
    pub(super) bucket: String,
    /// Whether the keys came from properties rather than from the default credential chain.
    pub(super) has_keys: bool,
    /// Whether the request uses the credentials of the assumed role `s3.role_arn`.
    pub(super) has_role: bool,
    /// Whether virtual-hosted addressing is used with a custom endpoint.
    pub(super) bucket_in_host: bool,
}

/// A failed request: the converted error and the server's error code.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) error: Error,
    pub(super) code: String,
    /// Whether the request was rejected without an error body, as is always the case for HEAD.
    pub(super) lacks_reason: bool,
}

impl Failure {
    /// Whether a gateway may have refused only the header `Range`.
    pub(super) fn may_refuse_range(&self) -> bool {
        let kind = self.error.kind();
        kind == ErrorKind::NotSupported
            || self.code.is_empty() && matches!(kind, ErrorKind::Denied | ErrorKind::Invalid)
    }

    /// Whether the answer was a 404 that does not say what is missing, and so may be a proxy's.
    pub(super) fn is_bare_404(&self) -> bool {
        self.code == BARE_404
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        failure.error
    }
}

impl Request {
    /// The failure for a request that got no response within `limit`.
    pub(super) fn timed_out(&self, limit: Duration) -> Failure {
        self.timeout_failure(&format!("did not answer within {} s", limit.as_secs_f32()))
    }

    /// The failure for a request that neither sent bytes nor got a response for `limit`.
    pub(super) fn stalled(&self, limit: Duration) -> Failure {
        self.timeout_failure(&format!("neither accepted data nor answered for {} s", limit.as_secs_f32()))
    }

    fn timeout_failure(&self, what: &str) -> Failure {
        let details = format!("{}: {} {what}", self.doing, self.endpoint);
        let advice = "; check s3.endpoint, and that a firewall lets this host reach it";
        Failure {
            error: explained(ErrorKind::Timeout, details, advice).with_reason(Reason::TransferStalled),
            code: String::new(),
            lacks_reason: false,
        }
    }

    pub(super) fn failed<E>(&self, error: SdkError<E, HttpResponse>) -> Failure
    where
        E: ProvideErrorMetadata + StdError + Send + Sync + 'static,
    {
        let Some(raw) = error.raw_response() else { return self.unanswered(&error) };
        let status = raw.status().as_u16();
        let told_code = error.code().unwrap_or_default();
        let code = if status == 404 && !names_what_is_missing(told_code) { BARE_404 } else { told_code }.to_owned();
        let said = error.message().unwrap_or_default();
        let kind = if is_storage_cap(said) { ErrorKind::NoSpace } else { kind(&code, status) };
        let cause = match (told_code, said) {
            ("" | BARE_404, "") if status == 404 => "no S3 error code".to_owned(),
            ("", "") if status == 200 => {
                let why = root_cause(&error);
                format!("an answer that is not understood: {}", why.replace(" This is likely a bug in the SDK.", ""))
            }
            ("", "") => status_text(status).to_owned(),
            (code, "") => code.to_owned(),
            ("", said) => said.to_owned(),
            (code, said) => format!("{code}: {said}"),
        };
        let header = |name: &str| raw.headers().get(name).unwrap_or_default();
        let told = ResponseDetails {
            status,
            region: header("x-amz-bucket-region"),
            clock_skew_s: seconds_ahead(header("date")),
        };
        let advice =
            self.advice(kind, if kind == ErrorKind::Denied && said.contains(" kms:") { "KMS." } else { &code }, &told);
        let message = format!("{}: endpoint {} answered {status}: {cause}", self.doing, self.endpoint);
        let untold = code.is_empty() && said.is_empty() && (300..404).contains(&status);
        // The answer to HEAD has no body that could say SlowDown.
        let is_slow_down =
            code.starts_with("SlowDown") || status == 503 && TypeId::of::<E>() == TypeId::of::<HeadObjectError>();
        let reason = (status == 429 || is_slow_down || code.starts_with("Throttling")).then_some(Reason::Throttled);
        Failure { error: explained(kind, message, &advice).with_reason(reason), code, lacks_reason: untold }
    }

    /// Converts an SDK error that has no HTTP response, adding the cause and advice.
    fn unanswered<E>(&self, error: &SdkError<E, HttpResponse>) -> Failure
    where
        E: StdError + Send + Sync + 'static,
    {
        let cause = root_cause(error);
        let chain = chain(error);
        if chain.contains("Invalid region") || chain.contains("invalid value for field: `region`") {
            let message = format!(
                "{}: {cause}; set s3.region to the bucket's region (letters, digits and '-'), or omit it if the service \
                 has no regions",
                self.doing
            );
            return Failure { error: Error::invalid(message), code: String::new(), lacks_reason: false };
        }
        let lacks_credentials = (self.has_role || !self.has_keys) && is_about_credentials(&chain);
        let (kind, what) = match error {
            // Check for credential failures first: the SDK loads credentials before it sends anything.
            _ if lacks_credentials && self.has_role => (
                without_credentials(&chain).0,
                "no credentials: s3.role_arn cannot be assumed (check its trust policy, s3.external_id, s3.sts_endpoint and \
                 the source credentials)",
            ),
            _ if lacks_credentials => without_credentials(&chain),
            SdkError::ConstructionFailure(_) => (ErrorKind::Invalid, "the request cannot be made"),
            SdkError::TimeoutError(_) => (ErrorKind::Unavailable, "no answer in time"),
            _ => (ErrorKind::Unavailable, "it cannot be reached"),
        };
        let lower = chain.to_ascii_lowercase();
        let refusal = Refusal::in_text(&chain);
        let known =
            refusal.map(Refusal::advice).or(gateway::connection_advice(&lower)).map(|known| format!("; {known}"));
        let advice = if lacks_credentials {
            ""
        } else if self.bucket_in_host && lower.contains("lookup address") {
            "; the request used a virtual-hosted bucket name (bucket.host): for a server without those, such as MinIO \
             or Ceph, set use_path_style = true"
        } else if self.bucket_in_host && refusal == Some(Refusal::Name) {
            "; the server's certificate does not cover the virtual-hosted name (bucket.host): set use_path_style = true, or \
             use a name that it covers in s3.endpoint"
        } else if let Some(known) = &known {
            known
        } else if lower.contains("handshakefailure") {
            "; the server's certificate or TLS settings are not supported: use an RSA, P-256, P-384 or Ed25519 key"
        } else if lower.contains("invalidcontenttype") || lower.contains("corrupt message") {
            "; it does not speak https: write s3.endpoint as http://host:port"
        } else if self.endpoint.starts_with("https://") {
            "; check s3.endpoint (http://host:port for a server that does not speak https), and that this host may reach it"
        } else {
            "; check s3.endpoint, and that this host may reach it"
        };
        let proxy = proxy_variable(&self.endpoint)
            .map(|name| format!("; {name} is set, so requests use that proxy unless NO_PROXY lists the host"))
            .unwrap_or_default();
        let message = format!("{}: endpoint {}: {what}: {cause}{proxy}", self.doing, self.endpoint);
        let error = match lacks_credentials {
            true => Error::new(kind, message).with_lead(NO_CREDENTIALS),
            false => explained(kind, message, advice),
        };
        Failure { error, code: String::new(), lacks_reason: false }
    }

    /// The failure for one object that a batch request rejected.
    pub(super) fn refused(&self, key: Option<&str>, code: Option<&str>, said: Option<&str>) -> Failure {
        let [key, code, said] = [key, code, said].map(Option::unwrap_or_default);
        // Per-object errors have no HTTP status, so treat unknown codes as server errors.
        let kind = kind(code, 500);
        let message = format!("{}: endpoint {} refused '{key}': {code}: {said}", self.doing, self.endpoint);
        Failure { error: explained(kind, message, ""), code: code.to_owned(), lacks_reason: false }
    }

    /// The failure for an object that a listing does not show.
    pub(super) fn not_listed(&self) -> Failure {
        let message = format!("{}: endpoint {} answered 404, and does not list the object", self.doing, self.endpoint);
        Failure { error: Error::not_found(message), code: "NoSuchKey".to_owned(), lacks_reason: false }
    }

    /// The error for a successful answer that has `what` instead of the bytes that were asked for.
    pub(super) fn foreign_answer(&self, what: &str) -> Error {
        let details = format!("{}: endpoint {} sent {what}", self.doing, self.endpoint);
        explained(ErrorKind::Unavailable, details, "; check s3.endpoint, and any proxy or gateway in front of it")
    }

    /// The error for a truncated response body.
    pub(super) fn body_truncated(&self, error: &(dyn StdError + 'static)) -> Error {
        let cause = root_cause(error);
        Error::unavailable(format!("{}: endpoint {}: the body broke off: {cause}", self.doing, self.endpoint))
    }

    fn advice(&self, kind: ErrorKind, code: &str, told: &ResponseDetails<'_>) -> String {
        let bucket = &self.bucket;
        if let Some(advice) = gateway::advice(told.status).filter(|_| told.status != 404 || code == BARE_404) {
            return format!("; {advice}");
        }
        match (kind, code) {
            (ErrorKind::Denied, code) if code.starts_with("KMS.") => {
                "; the KMS key of the objects cannot be used: enable it, or cancel its deletion, and allow kms:Decrypt and \
                 kms:GenerateDataKey on it"
                    .to_owned()
            }
            (_, "NoSuchBucket") => format!(
                "; create the bucket '{bucket}' first, or correct the location; if it exists, the service mistook \
                 part of the host name for the bucket: set s3.endpoint to the service's configured host name or its \
                 IP address"
            ),
            (_, "InvalidObjectState") => format!(
                "; the object is archived: restore it with the provider's tools (aws s3api restore-object) and try again; \
                 neither s3.storage_class nor a lifecycle rule of the bucket '{bucket}' should archive a repository"
            ),
            (ErrorKind::Denied, _) | (_, "RequestTimeTooSkewed") if told.clocks_differ() => {
                let (seconds, side) =
                    (told.clock_skew_s.abs(), if told.clock_skew_s > 0 { "ahead of" } else { "behind" });
                format!(
                    "; the clock of this host is {seconds} s {side} that of the service: set it, for example with NTP"
                )
            }
            (_, "RequestTimeTooSkewed") => "; set the clock of this host".to_owned(),
            (_, "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException")
            | (ErrorKind::Invalid, _)
                if !told.region.is_empty() =>
            {
                format!("; the bucket '{bucket}' is in region {}: set s3.region to it", told.region)
            }
            (_, "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException") => {
                "; set s3.region to the region of the bucket, and s3.endpoint to that of its region".to_owned()
            }
            (ErrorKind::Invalid, _) if matches!(told.status, 301 | 307) => {
                "; check s3.region and s3.endpoint".to_owned()
            }
            (_, "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired" | "RequestExpired") => {
                "; the session token has expired: set a new s3.session_token with its s3.access_key and s3.secret_key"
                    .to_owned()
            }
            (_, "InvalidAccessKeyId") => "; check s3.access_key".to_owned(),
            (_, "SignatureDoesNotMatch") => "; check s3.secret_key".to_owned(),
            (_, "InvalidToken") => "; check s3.session_token".to_owned(),
            (ErrorKind::Denied, _) => format!(
                "; check the keys and their permissions on the bucket '{bucket}'; reading needs s3:GetObject and \
                 s3:ListBucket (without it a missing object answers 403), writing also s3:PutObject, s3:DeleteObject and \
                 s3:AbortMultipartUpload; SSE-KMS needs kms:GenerateDataKey and kms:Decrypt on its key"
            ),
            (ErrorKind::NoSpace, _) => format!("; free space in the bucket '{bucket}', or raise its quota"),
            _ => String::new(),
        }
    }
}

/// Builds an error whose lead says what failed and gives the first clause of `advice`. Each clause starts with "; ".
/// Errors that callers handle themselves, such as a missing object, have no advice and get no lead.
fn explained(kind: ErrorKind, details: String, advice: &str) -> Error {
    let (what, default) = match kind {
        ErrorKind::Denied => ("The S3 service denied access", "check the keys and their permissions"),
        ErrorKind::NoSpace => ("The S3 bucket is full", "free space or raise its quota"),
        ErrorKind::Unavailable | ErrorKind::Timeout => ("The S3 service is not available", "try again later"),
        _ if advice.is_empty() => return Error::new(kind, details),
        _ => ("The S3 service rejected the request", ""),
    };
    let advice = advice.strip_prefix("; ").unwrap_or(default);
    let (first, rest) = advice.split_at(advice.find("; ").unwrap_or(advice.len()));
    Error::new(kind, details + rest).with_lead(format_args!("{what}; {first}"))
}

/// Details of a response other than its error code.
struct ResponseDetails<'a> {
    status: u16,
    /// The bucket's region; empty if the response does not name it.
    region: &'a str,
    /// Seconds that this host's clock is ahead of the service's.
    clock_skew_s: i64,
}

impl ResponseDetails<'_> {
    fn clocks_differ(&self) -> bool {
        self.clock_skew_s.abs() > MAX_CLOCK_SKEW_SECONDS
    }
}

fn seconds_ahead(date: &str) -> i64 {
    let there = DateTime::from_str(date, DateTimeFormat::HttpDate).map(|date| date.secs());
    let here = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map(|since| since.as_secs() as i64);
    match (here, there) {
        (Ok(here), Ok(there)) => here - there,
        _ => 0,
    }
}

fn is_about_credentials(chain: &str) -> bool {
    let chain = chain.to_ascii_lowercase();
    chain.contains("credential") || chain.contains("identity")
}

/// Classifies a credential failure: permanent if credentials are absent or misconfigured, transient if a provider
/// failed. The SDK reports an unresponsive metadata service as "no credentials found", which counts as transient.
fn without_credentials(chain: &str) -> (ErrorKind, &'static str) {
    if PERMANENT_CREDENTIAL_ERRORS.iter().any(|text| chain.contains(*text)) {
        return (
            ErrorKind::Denied,
            "no credentials: the AWS profile or role of this host is misconfigured or was refused",
        );
    }
    let nobody = chain.contains("no credentials found in chain") && !chain.contains("could not communicate with IMDS");
    match nobody {
        true => (
            ErrorKind::Denied,
            "no credentials: neither s3.access_key and s3.secret_key are given, nor does this host have any (environment, \
             profile, container or instance role)",
        ),
        false => (
            ErrorKind::Unavailable,
            "no credentials at the moment: s3.access_key and s3.secret_key are not given, and those of this host \
             (environment, profile, container or instance role) cannot be obtained",
        ),
    }
}

/// Gateways and key services have error codes for their 404s too, such as `RouteNotFound`.
fn names_what_is_missing(code: &str) -> bool {
    let missing = code.strip_prefix("NoSuch").unwrap_or_default();
    ["Key", "Bucket", "Upload", "Version", "ObjectLockConfiguration"].contains(&missing)
        || code.starts_with("KMS.")
        || code == "ObjectLockConfigurationNotFoundError"
}

/// Maps an error code, or else the HTTP status, to an error kind. The code wins, because a server may send it with an
/// unusual status.
fn kind(code: &str, status: u16) -> ErrorKind {
    match code {
        "NoSuchKey" | "NoSuchUpload" => ErrorKind::NotFound,
        // It says nothing about an object: a gateway may have sent the request to another service.
        "NoSuchBucket" => ErrorKind::Invalid,
        BARE_404 | "KMS.ThrottlingException" | "KMS.KMSInternalException" | "KMS.DependencyTimeoutException" => {
            ErrorKind::Unavailable
        }
        _ if code.starts_with("KMS.") => ErrorKind::Denied,
        "AccessDenied"
        | "SignatureDoesNotMatch"
        | "InvalidAccessKeyId"
        | "ExpiredToken"
        | "ExpiredTokenException"
        | "TokenRefreshRequired"
        | "RequestExpired"
        | "InvalidToken"
        | "AllAccessDisabled"
        | "AccountProblem"
        | "RequestTimeTooSkewed" => ErrorKind::Denied,
        // An archived object. Its status is 403, but other credentials would not help.
        "InvalidObjectState" => ErrorKind::Invalid,
        "PreconditionFailed" => ErrorKind::AlreadyExists,
        "SlowDown"
        | "Throttling"
        | "ThrottlingException"
        | "RequestTimeout"
        | "IncompleteBody"
        | "InternalError"
        | "ServiceUnavailable"
        | "RequestLimitExceeded"
        | "ConditionalRequestConflict"
        | "OperationAborted" => ErrorKind::Unavailable,
        "QuotaExceeded"
        | "InsufficientStorage"
        | "InsufficientStorageSpace"
        | "XMinioStorageFull"
        | "XMinioAdminBucketQuotaExceeded" => ErrorKind::NoSpace,
        "BadDigest" | "InvalidDigest" | "XAmzContentSHA256Mismatch" | "XAmzContentChecksumMismatch" => {
            ErrorKind::Corrupt
        }
        "NotImplemented" | "MethodNotAllowed" => ErrorKind::NotSupported,
        _ => kind_of_status(status),
    }
}

/// Backblaze B2 reports a full account as `AccessDenied`. It also has caps on downloads and on requests.
fn is_storage_cap(said: &str) -> bool {
    said.to_ascii_lowercase().contains("storage cap exceeded")
}

fn kind_of_status(status: u16) -> ErrorKind {
    match status {
        401 | 403 | 407 => ErrorKind::Denied,
        404 => ErrorKind::NotFound,
        405 | 501 => ErrorKind::NotSupported,
        409 | 429 => ErrorKind::Unavailable,
        412 => ErrorKind::AlreadyExists,
        507 => ErrorKind::NoSpace,
        // A 2xx status with an unusable body: a proxy's page or a truncated response.
        200..=299 | 408 | 500..=599 => ErrorKind::Unavailable,
        _ => ErrorKind::Invalid,
    }
}

fn status_text(status: u16) -> &'static str {
    match status {
        401 | 403 => "access denied",
        407 => "proxy authentication required",
        412 => "the object exists already",
        413 => "the request is too large",
        500..=599 => "the server failed",
        _ => "no reason given",
    }
}

fn chain(error: &(dyn StdError + 'static)) -> String {
    let (mut texts, mut at) = (error.to_string(), error);
    while let Some(source) = at.source() {
        texts = format!("{texts}: {source}");
        at = source;
    }
    texts
}

/// The innermost message of an error chain, which is the useful one, on a single line.
fn root_cause(error: &(dyn StdError + 'static)) -> String {
    let mut at = error;
    while let Some(source) = at.source() {
        at = source;
    }
    at.to_string().split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_503_without_a_body_is_throttling_only_for_head() {
        use aws_sdk_s3::error::ErrorMetadata;
        use aws_sdk_s3::operation::get_object::GetObjectError;
        use aws_sdk_s3::primitives::SdkBody;
        let request = Request {
            doing: "stat s3://b/k".to_owned(),
            endpoint: "http://h".to_owned(),
            bucket: "b".to_owned(),
            has_keys: true,
            has_role: false,
            bucket_in_host: false,
        };
        let answer = || HttpResponse::new(503.try_into().unwrap(), SdkBody::empty());
        let nothing = || ErrorMetadata::builder().build();
        let head = request.failed(SdkError::service_error(HeadObjectError::generic(nothing()), answer()));
        let get = request.failed(SdkError::service_error(GetObjectError::generic(nothing()), answer()));
        assert_eq!([head.error.reason(), get.error.reason()], [Some(Reason::Throttled), None]);
    }

    #[test]
    fn only_absent_credentials_count_as_denied() {
        let nobody =
            "the credential provider was not enabled: no credentials found in chain. Attempted: Environment: not set";
        assert_eq!(without_credentials(nobody).0, ErrorKind::Denied);
        let repeated = "profile file credentials provider initialization error already taken";
        assert_eq!(without_credentials(repeated).0, ErrorKind::Denied);
        for passing in [
            &format!("{nobody} Ec2InstanceMetadata: could not communicate with IMDS: timed out"),
            "identity resolver timed out after 6s",
            "an error occurred while loading credentials: 503",
        ] {
            assert!(is_about_credentials(passing));
            assert_eq!(without_credentials(passing).0, ErrorKind::Unavailable, "{passing}");
        }
    }

    #[test]
    fn error_codes_take_precedence_over_statuses() {
        for (code, status, wanted) in [
            ("NoSuchKey", 404, ErrorKind::NotFound),
            (BARE_404, 404, ErrorKind::Unavailable),
            ("SignatureDoesNotMatch", 403, ErrorKind::Denied),
            ("InvalidAccessKeyId", 400, ErrorKind::Denied),
            ("SlowDown", 503, ErrorKind::Unavailable),
            ("", 503, ErrorKind::Unavailable),
            ("InternalError", 200, ErrorKind::Unavailable),
            ("PreconditionFailed", 412, ErrorKind::AlreadyExists),
            ("ConditionalRequestConflict", 409, ErrorKind::Unavailable),
            ("NotImplemented", 501, ErrorKind::NotSupported),
            ("InvalidArgument", 400, ErrorKind::Invalid),
            ("QuotaExceeded", 403, ErrorKind::NoSpace),
            ("XMinioAdminBucketQuotaExceeded", 400, ErrorKind::NoSpace),
        ] {
            assert_eq!(kind(code, status), wanted, "{code} {status}");
        }
    }

    #[test]
    fn a_truncated_request_body_is_retried() {
        assert!(kind("IncompleteBody", 400).is_transient() && !kind("InvalidArgument", 400).is_transient());
    }
}
