//! The SQL with which Doris or StarRocks restores a write-back. Pure. Credentials appear as placeholders.

use crate::native::format::info::{Product, printable};
use crate::native::vault::Stored;
use coffer_store::s3::same_property;
use std::collections::BTreeMap;

/// Where the snapshot was written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) location: &'a str,
    pub(super) properties: &'a BTreeMap<String, String>,
    pub(super) repository: &'a str,
}

type Properties = Vec<(&'static str, String)>;

fn identifier(name: &str) -> String {
    format!("`{}`", printable(name).replace('`', "``"))
}

fn literal(text: &str) -> String {
    format!("\"{}\"", printable(text).replace('\\', "\\\\").replace('"', "\\\""))
}

/// A URL without its query and its password, either of which may be a secret.
fn public(url: &str) -> String {
    let url = url.split('?').next().unwrap_or_default().trim_end_matches('/');
    match coffer_stdx::secret::login_of_url(url) {
        Some(login) => format!("{}{}", &url[..login.start], url[login.end..].trim_start_matches('@')),
        None => url.to_owned(),
    }
}

impl Place<'_> {
    pub(super) fn is_folder(&self) -> bool {
        self.location.starts_with('/') || self.location.starts_with("file:")
    }

    pub(super) fn is_hdfs(&self) -> bool {
        self.location.starts_with("hdfs:")
    }

    fn is_azure(&self) -> bool {
        coffer_store::azure::serves(self.location, self.properties)
    }

    /// An S3 property under any of its spellings.
    fn given(&self, name: &str) -> Option<String> {
        self.properties.iter().find(|(key, _)| same_property(key, name)).map(|(_, value)| public(value))
    }

    /// The word after WITH, the location and the properties.
    fn access(&self, product: Product) -> (&'static str, String, Properties) {
        let location = if self.is_folder() { "s3://<bucket>/<prefix>".to_owned() } else { public(self.location) };
        let rest = location.split_once("://").map_or("", |(_, rest)| rest);
        let (authority, below) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let placeholder = |key: &'static str, what: &str| (key, format!("<{what}>"));
        match product {
            Product::Doris if self.is_hdfs() => {
                let properties =
                    vec![("fs.defaultFS", format!("hdfs://{authority}")), placeholder("hadoop.username", "user")];
                ("HDFS", location, properties)
            }
            Product::StarRocks if self.is_hdfs() => {
                ("BROKER", location, vec![placeholder("username", "user"), placeholder("password", "password")])
            }
            Product::Doris if self.is_azure() => {
                let properties = vec![
                    ("provider", "AZURE".to_owned()),
                    placeholder("azure.endpoint", "endpoint"),
                    placeholder("azure.account_name", "account"),
                    placeholder("azure.account_key", "account key"),
                ];
                ("S3", format!("s3://{}{below}", authority.split('@').next().unwrap_or_default()), properties)
            }
            Product::StarRocks if self.is_azure() => {
                let account = placeholder("azure.blob.storage_account", "account");
                ("BROKER", location, vec![account, placeholder("azure.blob.shared_key", "account key")])
            }
            Product::Doris => {
                let names = ["s3.endpoint", "s3.region", "s3.access_key", "s3.secret_key", "use_path_style"];
                ("S3", format!("s3://{rest}"), self.s3_properties(names))
            }
            Product::StarRocks => {
                let names = [
                    "aws.s3.endpoint",
                    "aws.s3.region",
                    "aws.s3.access_key",
                    "aws.s3.secret_key",
                    "aws.s3.enable_path_style_access",
                ];
                ("BROKER", format!("s3a://{rest}"), self.s3_properties(names))
            }
        }
    }

    fn s3_properties(&self, [endpoint, region, access_key, secret_key, path_style]: [&'static str; 5]) -> Properties {
        let mut properties = vec![
            (endpoint, self.given(endpoint).unwrap_or_else(|| "<endpoint>".to_owned())),
            (region, self.given(region).unwrap_or_else(|| "<region>".to_owned())),
            (access_key, "<access key>".to_owned()),
            (secret_key, "<secret key>".to_owned()),
        ];
        properties.extend(self.given(path_style).map(|value| (path_style, value)));
        properties
    }
}

/// CREATE REPOSITORY and RESTORE.
pub(super) fn statements(stored: &Stored, place: Place<'_>) -> [String; 2] {
    let (native, repository) = (&stored.native, identifier(place.repository));
    let (with, location, properties) = place.access(native.product);
    let properties: Vec<_> =
        properties.iter().map(|(key, value)| format!("    \"{key}\" = {}", literal(value))).collect();
    [
        format!(
            "CREATE REPOSITORY {repository} WITH {with} ON LOCATION {} PROPERTIES (\n{}\n);",
            literal(&location),
            properties.join(",\n")
        ),
        format!(
            "RESTORE SNAPSHOT {}.{} FROM {repository} PROPERTIES (\"backup_timestamp\" = {});",
            identifier(&stored.info.database),
            identifier(&native.label),
            literal(native.timestamp())
        ),
    ]
}
