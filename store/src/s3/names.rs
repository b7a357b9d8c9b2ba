//! The names of S3 properties in Coffer, Doris, StarRocks and Hadoop.
//!
//! A name is a prefix, such as `aws.s3.` or `fs.oss.`, followed by a suffix that selects the property. Any prefix
//! combines with any suffix, and case does not matter. A few names have no prefix.

/// One setting and its spellings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Property {
    /// The name used in messages and documentation.
    pub(super) name: &'static str,
    suffixes: &'static [&'static str],
}

const fn property(name: &'static str, suffixes: &'static [&'static str]) -> Property {
    Property { name, suffixes }
}

const PREFIXES: &[&str] = &[
    // Doris
    "s3.",
    "aws_",
    "bos_",
    "oss.",
    "cos.",
    "obs.",
    "gs.",
    "gcs.",
    "minio.",
    // StarRocks
    "aws.s3.",
    "aliyun.oss.",
    "tencent.cos.",
    "gcp.gcs.",
    // Hadoop
    "fs.s3.",
    "fs.s3a.",
    "fs.s3n.",
    "fs.bos.",
    "fs.oss.",
    "fs.cos.",
    "fs.cosn.",
    "fs.obs.",
    "fs.gs.",
    "fs.tos.",
    "fs.ks3.",
];

pub(super) const ENDPOINT: Property = property("s3.endpoint", &["endpoint", "bucket.endpoint_suffix"]);
pub(super) const REGION: Property =
    property("s3.region", &["region", "endpoint.region", "bucket.region", "userinfo.region"]);
pub(super) const ACCESS_KEY: Property = property(
    "s3.access_key",
    &["access_key", "access_key_id", "access.key", "accesskey", "accesskeyid", "awsaccesskeyid", "userinfo.secretid"],
);
pub(super) const SECRET_KEY: Property = property(
    "s3.secret_key",
    &[
        "secret_key",
        "secret_access_key",
        "secret_accesskey",
        "secret.key",
        "secret.access.key",
        "accesskeysecret",
        "accesssecret",
        "awssecretaccesskey",
        "userinfo.secretkey",
    ],
);
pub(super) const TOKEN: Property = property(
    "s3.session_token",
    &["session_token", "session.token", "token", "securitytoken", "userinfo.sessiontoken"],
);
pub(super) const PATH_STYLE: Property = property(
    "use_path_style",
    &["use_path_style", "enable_path_style_access", "path.style.access", "path-style-access"],
);
/// Selects the scheme of an endpoint that is written without one.
pub(super) const SSL: Property =
    property("aws.s3.enable_ssl", &["enable_ssl", "connection.ssl.enabled", "connection.secure.enabled", "usehttps"]);
/// Asks for the default credential chain, which is used anyway when no keys are given.
pub(super) const DEFAULT_CHAIN: Property =
    property("aws.s3.use_instance_profile", &["use_instance_profile", "use_aws_sdk_default_behavior"]);
/// Accepted but ignored, because every provider but Azure, which has its own store, speaks the S3 protocol.
const PROVIDER: Property = property("provider", &["provider"]);
pub(super) const ENCRYPTION: Property = property(
    "s3.server_side_encryption",
    &["server_side_encryption", "server-side-encryption-algorithm", "encryption.algorithm"],
);
pub(super) const KMS_KEY: Property =
    property("s3.kms_key_id", &["kms_key_id", "server-side-encryption.key", "encryption.key"]);
pub(super) const STORAGE_CLASS: Property = property("s3.storage_class", &["storage_class"]);
pub(super) const CHECKSUMS: Property = property("s3.checksums", &["checksums"]);
pub(super) const CONTENT_MD5: Property = property("s3.content_md5", &["content_md5"]);
pub(super) const CONDITIONAL_WRITES: Property = property("s3.conditional_writes", &["conditional_writes"]);
pub(super) const ROLE_ARN: Property = property("s3.role_arn", &["role_arn", "iam_role_arn", "assumed.role.arn"]);
pub(super) const EXTERNAL_ID: Property = property("s3.external_id", &["external_id", "assumed.role.external.id"]);
pub(super) const SESSION_NAME: Property =
    property("s3.role_session_name", &["role_session_name", "assumed.role.session.name"]);
pub(super) const STS_ENDPOINT: Property =
    property("s3.sts_endpoint", &["sts_endpoint", "sts.endpoint", "assumed.role.sts.endpoint"]);
pub(super) const STS_REGION: Property =
    property("s3.sts_region", &["sts_region", "sts.region", "assumed.role.sts.endpoint.region"]);

pub(super) const KNOWN: &[Property] = &[
    ENDPOINT,
    REGION,
    ACCESS_KEY,
    SECRET_KEY,
    TOKEN,
    PATH_STYLE,
    SSL,
    DEFAULT_CHAIN,
    PROVIDER,
    ENCRYPTION,
    KMS_KEY,
    STORAGE_CLASS,
    CHECKSUMS,
    CONTENT_MD5,
    CONDITIONAL_WRITES,
    ROLE_ARN,
    EXTERNAL_ID,
    SESSION_NAME,
    STS_ENDPOINT,
    STS_REGION,
];

/// Names of Doris that do not follow the pattern.
const ALIASES: &[(&str, Property)] = &[
    ("endpoint", ENDPOINT),
    ("aws.endpoint", ENDPOINT),
    ("region", REGION),
    ("aws.region", REGION),
    ("client.region", REGION),
    ("access_key", ACCESS_KEY),
    ("secret_key", SECRET_KEY),
    ("session_token", TOKEN),
];

/// Suffixes that configure the S3 clients of other systems. None affects where or how an object is stored.
const IGNORED: &[&str] = &[
    "attempts.maximum",
    "aws.credentials.provider",
    "buffer.dir",
    "connection.establish.timeout",
    "connection.maximum",
    "connection.request.timeout",
    "connection.timeout",
    "connection_timeout_ms",
    "credentials.provider",
    "credentials_provider_type",
    "fast.upload",
    "fast.upload.buffer",
    "force_parsing_by_standard_uri",
    "impl",
    "impl.disable.cache",
    "max_connections",
    "multipart.size",
    "multipart.threshold",
    "multipart.uploads.block.size",
    "paging.maximum",
    "project.id",
    "request_timeout_ms",
    "retry.interval",
    "retry.limit",
    "support",
    "threads.max",
];
/// Ignored properties that Doris writes without one of the prefixes.
const IGNORED_NAMES: &[&str] =
    &["force_parsing_by_standard_uri", "s3_validity_check", "fs.gcs.support", "fs.minio.support"];

impl Property {
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
            || has_suffix(name, self.suffixes)
            || ALIASES.iter().any(|(alias, property)| property == self && alias.eq_ignore_ascii_case(name))
    }
}

fn has_suffix(name: &str, suffixes: &[&str]) -> bool {
    let name = name.to_ascii_lowercase();
    PREFIXES.iter().filter_map(|prefix| name.strip_prefix(*prefix)).any(|suffix| suffixes.contains(&suffix))
}

/// Whether two names are spellings of one property.
pub fn same_property(one: &str, other: &str) -> bool {
    KNOWN.iter().any(|property| property.is_named(one) && property.is_named(other))
}

/// Whether a property is accepted for compatibility but has no effect.
pub fn is_ignored(name: &str) -> bool {
    has_suffix(name, IGNORED) || IGNORED_NAMES.iter().any(|ignored| ignored.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::secret::is_secret_key;

    fn spellings(property: Property) -> Vec<String> {
        let with = |prefix: &'static str| property.suffixes.iter().map(move |suffix| format!("{prefix}{suffix}"));
        let aliases = ALIASES.iter().filter(|(_, of)| *of == property).map(|(alias, _)| (*alias).to_owned());
        PREFIXES.iter().copied().flat_map(with).chain(aliases).collect()
    }

    #[test]
    fn aliases_of_a_property_are_recognised() {
        assert!(same_property("AWS_ACCESS_KEY", "s3.access_key") && same_property("s3.endpoint", "bos_endpoint"));
        assert!(same_property("fs.cosn.userinfo.secretId", "cos.access_key"));
        assert!(!same_property("s3.access_key", "s3.secret_key") && !same_property("x", "x"));
    }

    #[test]
    fn every_spelling_has_one_meaning() {
        for name in KNOWN.iter().copied().flat_map(spellings) {
            assert_eq!(KNOWN.iter().filter(|property| property.is_named(&name)).count(), 1, "{name}");
            assert!(!is_ignored(&name), "{name}");
        }
    }

    /// Checks `is_secret_key`, which decides which properties are masked in output and encrypted at rest.
    #[test]
    fn every_spelling_of_a_credential_is_secret() {
        for name in [ACCESS_KEY, SECRET_KEY, TOKEN].into_iter().flat_map(spellings) {
            assert!(is_secret_key(&name), "{name}");
        }
    }

    #[test]
    fn the_choice_of_a_provider_is_ignored_unless_it_is_another_protocol() {
        for provider in ["s3", "oss", "cos", "obs", "gcs", "minio"] {
            assert!(is_ignored(&format!("fs.{provider}.support")), "{provider}");
        }
        assert!(is_ignored("fs.bos.multipart.uploads.block.size") && !is_ignored("fs.oss-hdfs.support"));
    }
}
