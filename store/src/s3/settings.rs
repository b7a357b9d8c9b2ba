//! An S3 location and its properties, parsed and checked.
//!
//! An unknown property is refused by name, because a misspelt key would otherwise fail much later and elsewhere.
//! `store/S3.md` lists the properties for operators.

use super::names::{self, Property};
use super::schemes;
use aws_sdk_s3::types::{ServerSideEncryption, StorageClass};
use coffer_proto::v1::StorageSpec;
use coffer_stdx::secret::Secret;
use coffer_stdx::{Error, Result};

/// The default region for non-AWS services, which accept it as a wildcard.
pub(super) const ANY_REGION: &str = "us-east-1";
/// Environment variables that supply the region when no property does, as in the AWS tools.
const REGION_VARIABLES: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
/// S3's maximum bucket name length.
const MAX_BUCKET_BYTES: usize = 63;

/// The connection settings, bucket and key prefix of a location.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) bucket: String,
    /// The key prefix, without leading or trailing slashes; empty for the whole bucket.
    pub(super) prefix: String,
    /// The endpoint URL including its scheme; `None` for AWS.
    pub(super) endpoint: Option<String>,
    pub(super) region: String,
    /// Static keys; `None` uses the default credential chain.
    pub(super) login: Option<StaticKeys>,
    pub(super) role: Option<Role>,
    pub(super) path_style: bool,
    pub(super) encryption: Option<ServerSideEncryption>,
    pub(super) kms_key: Option<String>,
    pub(super) storage_class: Option<StorageClass>,
    /// Whether to send and check S3's newer checksums (CRC32).
    pub(super) checksums: bool,
    /// Whether to send `Content-MD5` before the service demands it; `None` lets `Dialect::new` decide.
    pub(super) content_md5: Option<bool>,
    /// Whether to send `If-None-Match`, unless the service rejects it.
    pub(super) conditional_writes: bool,
}

/// Static S3 credentials from the repository's properties.
#[derive(Debug, Clone)]
pub(super) struct StaticKeys {
    pub(super) access_key: String,
    pub(super) secret_key: Secret,
    pub(super) token: Option<Secret>,
}

#[derive(Debug, Clone)]
pub(super) struct Role {
    pub(super) arn: String,
    pub(super) external_id: Option<String>,
    pub(super) session_name: String,
    /// The STS endpoint; `None` leaves the choice to the SDK.
    pub(super) sts_endpoint: Option<String>,
    pub(super) sts_region: String,
}

impl Settings {
    pub(super) fn parse(spec: &StorageSpec) -> Result<Settings> {
        Settings::parse_in(spec, |name| std::env::var(name).ok())
    }

    fn parse_in(spec: &StorageSpec, variable: impl Fn(&str) -> Option<String>) -> Result<Settings> {
        let (bucket, prefix) = bucket_and_prefix(&spec.location)?;
        refuse_unknown(spec)?;
        let scheme = spec.location.split_once("://").map_or("", |(scheme, _)| scheme);
        let endpoint = endpoint(spec, scheme)?;
        let surroundings =
            || REGION_VARIABLES.into_iter().find_map(|name| variable(name).filter(|set| !set.is_empty()));
        let region = match (find(spec, names::REGION)?, &endpoint) {
            (Some(region), _) => region,
            (None, Some(endpoint)) => {
                schemes::region_in(scheme, host_of(endpoint)).unwrap_or_else(|| ANY_REGION.to_owned())
            }
            (None, None) => surroundings().ok_or_else(|| missing(spec, "s3.region, or s3.endpoint"))?,
        };
        let mut settings = Settings {
            bucket,
            prefix,
            endpoint,
            region,
            login: login(spec)?,
            role: None,
            path_style: flag(spec, names::PATH_STYLE)?.unwrap_or(false),
            encryption: encryption(spec)?,
            kms_key: find(spec, names::KMS_KEY)?,
            storage_class: find(spec, names::STORAGE_CLASS)?.map(|class| StorageClass::from(class.as_str())),
            checksums: false,
            content_md5: flag(spec, names::CONTENT_MD5)?,
            conditional_writes: flag(spec, names::CONDITIONAL_WRITES)?.unwrap_or(true),
        };
        settings.checksums = match find(spec, names::CHECKSUMS)?.as_deref().map(str::to_ascii_lowercase).as_deref() {
            None | Some("auto") => settings.is_amazon(),
            Some("always") => true,
            Some("never") => false,
            Some(other) => return Err(wrong(names::CHECKSUMS.name, other, "auto, always or never")),
        };
        // Default to the S3 endpoint for STS: MinIO and Ceph serve both there, and AWS would not know their keys.
        let serves_sts = !settings.is_amazon() && variable("AWS_ENDPOINT_URL_STS").is_none();
        settings.role = role(spec, &settings.region, settings.endpoint.clone().filter(|_| serves_sts))?;
        Ok(settings)
    }

    /// Whether the endpoint is AWS, which supports every checksum form. Other services reject some.
    pub(super) fn is_amazon(&self) -> bool {
        self.endpoint.as_deref().is_none_or(|endpoint| {
            let host = host_of(endpoint);
            host.ends_with(".amazonaws.com") || host.ends_with(".amazonaws.com.cn")
        })
    }

    /// Whether the connection uses TLS, which also protects the integrity of bodies.
    pub(super) fn uses_tls(&self) -> bool {
        self.endpoint.as_deref().is_none_or(|endpoint| endpoint.starts_with("https://"))
    }

    /// The endpoint's name for error messages.
    pub(super) fn endpoint_name(&self) -> String {
        self.endpoint.clone().unwrap_or_else(|| format!("S3 in {}", self.region))
    }
}

/// The endpoint URL, or `None` for AWS. The schemes of other providers never fall back to AWS.
fn endpoint(spec: &StorageSpec, scheme: &str) -> Result<Option<String>> {
    let (ssl, region) = (flag(spec, names::SSL)?, find(spec, names::REGION)?);
    match find(spec, names::ENDPOINT)?.or_else(|| schemes::default_host(scheme, region.as_deref())) {
        Some(endpoint) => with_scheme(names::ENDPOINT, &endpoint, ssl).map(Some),
        None if scheme.starts_with("s3") => Ok(None),
        None if scheme == "bos" => Err(missing(spec, "bos_endpoint, for instance s3.bj.bcebos.com")),
        None if scheme == "ks3" => Err(missing(spec, "s3.endpoint")),
        None => Err(missing(spec, "s3.endpoint or s3.region")),
    }
}

fn login(spec: &StorageSpec) -> Result<Option<StaticKeys>> {
    let token = find(spec, names::TOKEN)?.map(Secret::new);
    // Check each default-chain flag separately: StarRocks has two, and scripts often set them to different values.
    for (name, value) in spec.properties.iter().filter(|(name, _)| names::DEFAULT_CHAIN.is_named(name)) {
        if boolean(name, value.trim())? == Some(true) && (find(spec, names::ACCESS_KEY)?.is_some() || token.is_some()) {
            return Err(Error::invalid(format!("{name} = 'true' and s3.access_key contradict each other: remove one")));
        }
    }
    match (find(spec, names::ACCESS_KEY)?, find(spec, names::SECRET_KEY)?) {
        (Some(access_key), Some(secret_key)) => {
            Ok(Some(StaticKeys { access_key, secret_key: Secret::new(secret_key), token }))
        }
        (None, None) if token.is_none() => Ok(None),
        (Some(_), None) => Err(missing(spec, "s3.secret_key, because s3.access_key is given")),
        (None, _) => Err(missing(spec, "s3.access_key, because s3.secret_key or s3.session_token is given")),
    }
}

fn role(spec: &StorageSpec, region: &str, default_endpoint: Option<String>) -> Result<Option<Role>> {
    let external_id = find(spec, names::EXTERNAL_ID)?;
    let Some(arn) = find(spec, names::ROLE_ARN)? else {
        return match external_id {
            Some(_) => Err(missing(spec, "s3.role_arn, because s3.external_id is given")),
            None => Ok(None),
        };
    };
    let endpoint = find(spec, names::STS_ENDPOINT)?.map(|endpoint| with_scheme(names::STS_ENDPOINT, &endpoint, None));
    Ok(Some(Role {
        arn,
        external_id,
        session_name: find(spec, names::SESSION_NAME)?.unwrap_or_else(|| "coffer".to_owned()),
        sts_endpoint: endpoint.transpose()?.or(default_endpoint),
        sts_region: find(spec, names::STS_REGION)?.unwrap_or_else(|| region.to_owned()),
    }))
}

fn encryption(spec: &StorageSpec) -> Result<Option<ServerSideEncryption>> {
    let chosen = find(spec, names::ENCRYPTION)?;
    let encryption = match chosen.as_deref().map(str::to_ascii_lowercase).as_deref() {
        None => None,
        Some("aes256" | "sse-s3") => Some(ServerSideEncryption::Aes256),
        Some("aws:kms" | "sse-kms") => Some(ServerSideEncryption::AwsKms),
        Some("aws:kms:dsse") => Some(ServerSideEncryption::AwsKmsDsse),
        Some(other) => return Err(wrong(names::ENCRYPTION.name, other, "AES256, aws:kms or aws:kms:dsse")),
    };
    if find(spec, names::KMS_KEY)?.is_some() && matches!(encryption, None | Some(ServerSideEncryption::Aes256)) {
        return Err(missing(spec, "s3.server_side_encryption = aws:kms, because s3.kms_key_id is given"));
    }
    Ok(encryption)
}

fn flag(spec: &StorageSpec, property: Property) -> Result<Option<bool>> {
    boolean(property.name, &find(spec, property)?.unwrap_or_default())
}

fn boolean(name: &str, value: &str) -> Result<Option<bool>> {
    match value.to_ascii_lowercase().as_str() {
        "" => Ok(None),
        "true" => Ok(Some(true)),
        "false" => Ok(Some(false)),
        other => Err(wrong(name, other, "true or false")),
    }
}

fn bucket_and_prefix(location: &str) -> Result<(String, String)> {
    let rest = location.split_once("://").map_or("", |(_, rest)| rest);
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.is_empty() {
        return Err(Error::invalid(format!("location '{location}' must name a bucket, as in s3://bucket/prefix")));
    }
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    if bucket.len() > MAX_BUCKET_BYTES || !bucket.bytes().all(fits) {
        return Err(Error::invalid(format!(
            "location '{location}': '{bucket}' is not a valid bucket name: letters, digits, '-' and '.', at most 63; \
             write s3://bucket/prefix, and the server as the property s3.endpoint"
        )));
    }
    let segments: Vec<&str> = prefix.split('/').filter(|segment| !segment.is_empty()).collect();
    let prefix = segments.join("/");
    crate::path::check_prefix(&prefix).map_err(|error| Error::invalid(format!("location '{location}': {error}")))?;
    Ok((bucket.to_owned(), prefix))
}

fn refuse_unknown(spec: &StorageSpec) -> Result<()> {
    let is_known = |key: &str| names::is_ignored(key) || names::KNOWN.iter().any(|property| property.is_named(key));
    let Some(key) = spec.properties.keys().filter(|key| !is_known(key.as_str())).min() else { return Ok(()) };
    if key.starts_with("fs.gs.auth.") || key.contains("service_account") {
        return Err(Error::invalid(format!(
            "property '{key}' cannot be used: Google Cloud Storage is reached over the S3 protocol; create an HMAC key \
             for the service account and set gs.access_key and gs.secret_key"
        )));
    }
    Err(Error::invalid(format!(
        "property '{key}' is unknown for location '{}'; the usual ones are s3.endpoint, s3.region, s3.access_key, \
         s3.secret_key, s3.session_token and use_path_style, and store/S3.md lists all",
        spec.location
    ))
    .with_reason(coffer_stdx::error::Reason::UnknownProperty))
}

/// Looks up a property under any of its names. Fails if two names give different values.
fn find(spec: &StorageSpec, property: Property) -> Result<Option<String>> {
    let mut found: Option<&str> = None;
    for (key, value) in &spec.properties {
        let value = value.trim();
        if !property.is_named(key) || value.is_empty() {
            continue;
        }
        // Reject control characters, because most values end up in HTTP headers.
        if value.contains(char::is_control) {
            return Err(Error::invalid(format!("property {key} has a line break or another control character in it")));
        }
        if found.is_some_and(|other| other != value) {
            return Err(Error::invalid(format!("property {} is given twice, with different values", property.name)));
        }
        found = Some(value);
    }
    Ok(found.map(str::to_owned))
}

/// Completes an endpoint to a full URL. Maps a Baidu BOS host to the host of its S3 API, `s3.<region>.bcebos.com`.
fn with_scheme(property: Property, endpoint: &str, ssl: Option<bool>) -> Result<String> {
    let given = endpoint.trim_end_matches('/');
    let unwritten = if ssl == Some(false) { "http" } else { "https" };
    let (scheme, host) = given.split_once("://").unwrap_or((unwritten, given));
    let is_host = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b':' | b'[' | b']');
    let port = host.rsplit_once(':').filter(|_| !host.ends_with(']')).map(|(_, port)| port.parse::<u16>());
    if !matches!(scheme, "http" | "https")
        || host.is_empty()
        || !host.bytes().all(is_host)
        || matches!(port, Some(Err(_)))
    {
        return Err(wrong(property.name, endpoint, "host, host:port, http://host:port or https://host:port"));
    }
    if scheme == "http" && ssl == Some(true) {
        return Err(wrong(property.name, endpoint, "https://host:port, because aws.s3.enable_ssl = 'true'"));
    }
    match host.strip_suffix(".bcebos.com") {
        Some(region) if !region.contains('.') => Ok(format!("{scheme}://s3.{host}")),
        _ => Ok(format!("{scheme}://{host}")),
    }
}

fn host_of(endpoint: &str) -> &str {
    let host = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    host.split(['/', ':']).next().unwrap_or(host)
}

fn missing(spec: &StorageSpec, names: &str) -> Error {
    Error::invalid(format!("location '{}' needs the property {names}", spec.location))
}

fn wrong(name: &str, value: &str, wanted: &str) -> Error {
    Error::invalid(format!("property {name} = '{value}' must be {wanted}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    fn parse(location: &str, properties: &[(&str, &str)]) -> Result<Settings> {
        let properties = properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let spec = StorageSpec { location: location.to_owned(), properties, ..StorageSpec::default() };
        Settings::parse_in(&spec, |_| None)
    }

    #[test]
    fn old_and_new_property_names_are_equivalent() {
        for properties in [
            [("s3.endpoint", "http://h:9"), ("s3.access_key", "a"), ("s3.secret_key", "s"), ("s3.session_token", "t")],
            [("AWS_ENDPOINT", "http://h:9/"), ("AWS_ACCESS_KEY", "a"), ("AWS_SECRET_KEY", "s"), ("AWS_TOKEN", "t")],
            [("bos_endpoint", "http://h:9"), ("bos_accesskey", "a"), ("bos_secret_accesskey", "s"), ("aws_token", "t")],
            [
                ("aws.s3.endpoint", "http://h:9"),
                ("aws.s3.access_key", "a"),
                ("aws.s3.secret_key", "s"),
                ("s3.session_token", "t"),
            ],
        ] {
            let settings = parse("s3://bucket//a/b/", &properties).unwrap();
            assert_eq!((settings.bucket.as_str(), settings.prefix.as_str()), ("bucket", "a/b"));
            assert_eq!((settings.endpoint.as_deref(), settings.region.as_str()), (Some("http://h:9"), "us-east-1"));
            let login = settings.login.as_ref().unwrap();
            assert_eq!((login.access_key.as_str(), login.secret_key.reveal()), ("a", "s"));
            assert_eq!(login.token, Some(Secret::new("t")));
            assert!(!settings.path_style && !settings.is_amazon() && !settings.uses_tls());
        }
    }

    #[test]
    fn amazon_needs_a_region_and_others_do_not() {
        let keys = [("s3.access_key", "a"), ("s3.secret_key", "s")];
        assert!(parse("s3://b", &keys).unwrap_err().message().contains("s3.region"));
        let amazon = parse("s3://b", &[&keys[..], &[("s3.region", "eu-west-1")]].concat()).unwrap();
        assert!(amazon.is_amazon() && amazon.uses_tls());
        let named =
            [("s3.endpoint", "s3.eu-west-1.amazonaws.com"), ("s3.region", "eu-west-1"), ("use_path_style", "TRUE")];
        let named = parse("s3://b", &[&keys[..], &named].concat()).unwrap();
        assert!(named.is_amazon() && named.path_style);
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        let keys = [("s3.endpoint", "h"), ("s3.access_key", "a"), ("s3.secret_key", "s")];
        let with = |key, value| [&keys[..], &[(key, value)]].concat();
        for (location, properties, kind, says) in [
            ("s3://", keys.to_vec(), ErrorKind::Invalid, "bucket"),
            ("s3://b/../c", keys.to_vec(), ErrorKind::Invalid, ".."),
            ("s3://b", with("s3.acces_key", "x"), ErrorKind::Invalid, "'s3.acces_key' is unknown"),
            ("s3://b", with("use_path_style", "maybe"), ErrorKind::Invalid, "maybe"),
            ("s3://b", with("AWS_ENDPOINT", "other"), ErrorKind::Invalid, "s3.endpoint is given twice"),
            ("s3://b", keys[..2].to_vec(), ErrorKind::Invalid, "s3.secret_key"),
            ("s3://b", vec![keys[0], keys[2]], ErrorKind::Invalid, "s3.access_key"),
            ("s3://b", vec![keys[0], ("AWS_TOKEN", "t")], ErrorKind::Invalid, "s3.access_key"),
            ("s3://host:9000/b", keys.to_vec(), ErrorKind::Invalid, "'host:9000' is not a valid bucket name"),
            ("s3://b c/d", keys.to_vec(), ErrorKind::Invalid, "'b c' is not a valid bucket name"),
            ("s3://b", with("s3.checksums", "md5"), ErrorKind::Invalid, "auto, always or never"),
            ("s3://b", with("s3.server_side_encryption", "rot13"), ErrorKind::Invalid, "AES256"),
            ("s3://b", with("s3.kms_key_id", "k"), ErrorKind::Invalid, "s3.server_side_encryption"),
            ("bos://b/p", keys[1..].to_vec(), ErrorKind::Invalid, "bos_endpoint"),
            ("s3://b", vec![("s3.endpoint", "ftp://h")], ErrorKind::Invalid, "http://host:port"),
            ("s3://b", vec![("s3.endpoint", "http://h:99999")], ErrorKind::Invalid, "http://host:port"),
            ("s3://b", vec![("s3.endpoint", "http://h/path")], ErrorKind::Invalid, "http://host:port"),
        ] {
            let error = parse(location, &properties).unwrap_err();
            assert_eq!(error.kind(), kind, "{error}");
            assert!(error.message().contains(says), "{error}");
        }
    }

    #[test]
    fn other_systems_names_are_read() {
        let keys = [("aws.s3.access_key", "a"), ("aws.s3.secret_key", "s"), ("provider", "MinIO")];
        let with = |more: &[(&str, &str)]| parse("s3://b", &[&keys[..], more].concat());
        let plain = [("aws.s3.endpoint", "h:9"), ("aws.s3.enable_ssl", "false")];
        let settings = with(&[&plain[..], &[("aws.s3.enable_path_style_access", "true")]].concat()).unwrap();
        assert_eq!((settings.endpoint.as_deref(), settings.path_style), (Some("http://h:9"), true));
        let encrypted = with(&[("aws.s3.endpoint", "h:9"), ("aws.s3.enable_ssl", "true")]).unwrap();
        assert!(encrypted.uses_tls() && !encrypted.path_style);
        let region = with(&[("aws.s3.region", "eu-west-1"), ("aws.s3.use_instance_profile", "false")]).unwrap();
        assert!(region.is_amazon() && region.login.is_some());
        let profile = [("aws.s3.region", "eu-west-1"), ("aws.s3.use_instance_profile", "true")];
        assert!(parse("s3://b", &profile).unwrap().login.is_none());
        for (more, says) in [
            (vec![("aws.s3.endpoint", "http://h"), ("aws.s3.enable_ssl", "true")], "enable_ssl"),
            (profile.to_vec(), "use_instance_profile"),
            (vec![("aws.s3.region", "x"), ("aws.s3.use_aws_sdk_default_behavior", "true")], "default_behavior"),
            (vec![("aws.s3.region", "x"), ("aws.s3.use_instance_profile", "maybe")], "maybe"),
        ] {
            let error = with(&more).unwrap_err();
            assert!(error.message().contains(says), "{error}");
        }
    }

    #[test]
    fn settings_print_no_secret() {
        let keys =
            [("s3.endpoint", "h"), ("s3.access_key", "a"), ("s3.secret_key", "hunter2"), ("aws_token", "hunter3")];
        assert!(!format!("{:?}", parse("s3://b", &keys).unwrap()).contains("hunter"));
    }

    #[test]
    fn regions_come_from_properties_hosts_and_the_environment() {
        let region = |properties: &[(&str, &str)], variable: Option<&str>| {
            let properties = properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let spec = StorageSpec { location: "s3://b".to_owned(), properties, ..StorageSpec::default() };
            Settings::parse_in(&spec, |_| variable.map(str::to_owned)).map(|settings| settings.region)
        };
        let host = ("s3.endpoint", "https://s3.eu-west-1.amazonaws.com");
        assert_eq!(region(&[host], None).unwrap(), "eu-west-1");
        assert_eq!(region(&[host, ("s3.region", "x")], None).unwrap(), "x");
        assert_eq!(region(&[], Some("eu-north-1")).unwrap(), "eu-north-1");
        assert!(region(&[], None).is_err());
    }

    #[test]
    fn bos_endpoints_map_to_their_s3_hosts() {
        let keys = [("bos_endpoint", "http://bj.bcebos.com"), ("bos_accesskey", "a"), ("bos_secret_accesskey", "s")];
        let settings = parse("bos://bucket/path/to", &keys).unwrap();
        assert_eq!(settings.endpoint.as_deref(), Some("http://s3.bj.bcebos.com"));
        assert_eq!((settings.region.as_str(), settings.prefix.as_str()), ("bj", "path/to"));
        assert!(!settings.checksums);
    }

    #[test]
    fn options_of_objects_are_read() {
        let properties = [
            ("s3.endpoint", "h"),
            ("s3.server_side_encryption", "aws:kms"),
            ("s3.kms_key_id", "k"),
            ("s3.storage_class", "STANDARD_IA"),
            ("s3.checksums", "always"),
        ];
        let settings = parse("s3://b", &properties).unwrap();
        assert_eq!(settings.encryption, Some(ServerSideEncryption::AwsKms));
        assert_eq!((settings.kms_key.as_deref(), settings.checksums), (Some("k"), true));
        assert_eq!(settings.storage_class, Some(StorageClass::StandardIa));
        assert!(settings.login.is_none());
    }

    #[test]
    fn an_empty_endpoint_means_aws() {
        let pairs =
            [("AWS_ENDPOINT", ""), ("AWS_ACCESS_KEY", "a"), ("AWS_SECRET_KEY", "s"), ("AWS_REGION", "eu-west-1")];
        let settings = parse("s3://bucket_name/test", &pairs).unwrap();
        assert_eq!((settings.endpoint.as_deref(), settings.region.as_str()), (None, "eu-west-1"));
        assert!(settings.is_amazon() && settings.login.is_some());
    }

    #[test]
    fn a_key_that_was_pasted_over_two_lines_is_refused_and_not_shown() {
        let properties = [("s3.access_key".to_owned(), "hunter2\nb".to_owned())].into();
        let error = find(&StorageSpec { properties, ..StorageSpec::default() }, names::ACCESS_KEY).unwrap_err();
        assert_eq!(error.message(), "property s3.access_key has a line break or another control character in it");
    }

    #[test]
    fn other_providers_take_their_doris_starrocks_and_hadoop_names() {
        for (scheme, [endpoint, access, secret]) in [
            ("oss", ["oss.endpoint", "oss.access_key", "oss.secret_key"]),
            ("oss", ["aliyun.oss.endpoint", "aliyun.oss.access_key", "aliyun.oss.secret_key"]),
            ("oss", ["fs.oss.endpoint", "fs.oss.accessKeyId", "fs.oss.accessKeySecret"]),
            ("cos", ["cos.endpoint", "cos.access_key", "cos.secret_key"]),
            ("tos", ["fs.tos.endpoint", "fs.tos.access.key", "fs.tos.secret.key"]),
            ("ks3", ["fs.ks3.endpoint", "fs.ks3.AccessKey", "fs.ks3.AccessSecret"]),
            ("s3", ["endpoint", "ACCESS_KEY", "secret_key"]),
            ("cosn", ["fs.cosn.bucket.endpoint_suffix", "fs.cosn.userinfo.secretId", "fs.cosn.userinfo.secretKey"]),
            ("obs", ["fs.obs.endpoint", "fs.obs.access.key", "fs.obs.secret.key"]),
            ("gs", ["gs.endpoint", "gs.access_key", "gs.secret_key"]),
        ] {
            let properties = [
                (endpoint, "h:9"),
                (access, "a"),
                (secret, "s"),
                ("aws.s3.session_token", "t"),
                ("fs.s3a.connection.ssl.enabled", "false"),
                ("s3.connection.maximum", "50"),
                ("AWS_MAX_CONNECTIONS", "60"),
            ];
            let settings = parse(&format!("{scheme}://b/p"), &properties).unwrap();
            assert_eq!(settings.endpoint.as_deref(), Some("http://h:9"), "{endpoint}");
            let login = settings.login.unwrap();
            assert_eq!((login.access_key.as_str(), login.secret_key.reveal()), ("a", "s"));
            assert_eq!(login.token, Some(Secret::new("t")));
        }
        let error = parse("gs://b", &[("gcp.gcs.service_account_email", "e")]).unwrap_err();
        assert!(error.message().contains("HMAC"), "{error}");
    }

    #[test]
    fn other_providers_never_default_to_aws() {
        for (location, region, endpoint) in [
            ("oss://b", "cn-beijing", "https://oss-cn-beijing.aliyuncs.com"),
            ("tos://b", "cn-beijing", "https://tos-s3-cn-beijing.volces.com"),
            ("cosn://b", "ap-beijing", "https://cos.ap-beijing.myqcloud.com"),
            ("obs://b", "cn-north-4", "https://obs.cn-north-4.myhuaweicloud.com"),
        ] {
            assert_eq!(parse(location, &[("s3.region", region)]).unwrap().endpoint.as_deref(), Some(endpoint));
            assert_eq!(parse(location, &[("s3.endpoint", endpoint)]).unwrap().region, region);
            assert!(parse(location, &[]).unwrap_err().message().contains("s3.endpoint or s3.region"));
        }
        assert_eq!(parse("gs://b", &[]).unwrap().endpoint.as_deref(), Some("https://storage.googleapis.com"));
    }

    #[test]
    fn only_roles_for_aws_are_assumed_at_aws() {
        let sts = |endpoint: &str| {
            let settings = parse("s3://b", &[("aws.s3.iam_role_arn", "r"), ("s3.endpoint", endpoint)]).unwrap();
            settings.role.unwrap().sts_endpoint
        };
        assert_eq!(sts("http://h:9").as_deref(), Some("http://h:9"));
        assert_eq!(sts("s3.eu-west-1.amazonaws.com"), None);
    }
}
