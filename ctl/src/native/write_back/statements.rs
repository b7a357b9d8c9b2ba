//! The SQL with which Doris or StarRocks restores a write-back. Pure. Credentials appear as placeholders.

use super::plan::Pick;
use crate::native::format::info::{CATALOGS, Product, printable};
use coffer_repo::TableSummary;
use coffer_stdx::secret::is_secret_key;
use coffer_store::s3::same_property;
use coffer_store::{azure, hdfs};
use std::collections::{BTreeMap, HashSet};

/// Where the snapshot was written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) location: &'a str,
    pub(super) properties: &'a BTreeMap<String, String>,
    pub(super) repository: &'a str,
}

const AUTHENTICATION: &str = "hadoop.security.authentication";

type Properties<'a> = Vec<(&'a str, String)>;

fn identifier(name: &str) -> String {
    coffer_mysql::quote_identifier(&printable(name))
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
        azure::serves(self.location, self.properties)
    }

    /// An S3 property under any of its spellings.
    fn given(&self, name: &str) -> Option<String> {
        self.given_as(name, same_property)
    }

    fn given_as(&self, name: &str, is_same: fn(&str, &str) -> bool) -> Option<String> {
        self.properties.iter().find(|(key, _)| is_same(key, name)).map(|(_, value)| public(value))
    }

    /// The settings of a nameservice, and the login under the product's own names.
    fn hdfs_properties(&self, [user, principal, keytab]: [&'static str; 3]) -> Properties<'_> {
        let settings = self
            .properties
            .iter()
            .filter(|(key, _)| (key.starts_with("dfs.") || *key == "hadoop.rpc.protection") && !is_secret_key(key));
        let mut properties = Vec::from_iter(settings.map(|(key, value)| (key.as_str(), value.clone())));
        let given = |name| self.given_as(name, hdfs::same_property);
        let is_kerberos =
            given(AUTHENTICATION).is_some_and(|kind| kind.eq_ignore_ascii_case("kerberos")) || given(keytab).is_some();
        match given(principal).or(is_kerberos.then(|| "<principal>".to_owned())) {
            Some(name) => properties.extend([
                (AUTHENTICATION, "kerberos".to_owned()),
                (principal, name),
                (keytab, "<path of the keytab>".to_owned()),
            ]),
            None => properties.push((user, given(user).unwrap_or_else(|| "<user>".to_owned()))),
        }
        properties
    }

    /// The word after WITH, the location and the properties.
    fn access(&self, product: Product) -> (&'static str, String, Properties<'_>) {
        let location = if self.is_folder() { "s3://<bucket>/<prefix>".to_owned() } else { public(self.location) };
        let rest = location.split_once("://").map_or("", |(_, rest)| rest);
        let (authority, below) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let placeholder = |key: &'static str, what: &str| (key, format!("<{what}>"));
        let file_system = match authority {
            "" => self
                .given_as("fs.defaultFS", hdfs::same_property)
                .unwrap_or_else(|| "hdfs://<namenode>:<port>".to_owned()),
            _ => format!("hdfs://{authority}"),
        };
        let container = authority.split('@').next().unwrap_or_default();
        match product {
            Product::Doris if self.is_hdfs() => {
                let mut properties =
                    self.hdfs_properties(["hadoop.username", "hadoop.kerberos.principal", "hadoop.kerberos.keytab"]);
                properties.insert(0, ("fs.defaultFS", file_system.clone()));
                ("HDFS", file_system + below, properties)
            }
            Product::StarRocks if self.is_hdfs() => {
                let mut properties = self.hdfs_properties(["username", "kerberos_principal", "kerberos_keytab"]);
                if properties.iter().any(|(key, _)| *key == "username") {
                    properties.push(placeholder("password", "password"));
                }
                ("BROKER", file_system + below, properties)
            }
            Product::Doris if self.is_azure() => {
                let endpoint = self.given_as("s3.endpoint", azure::same_property);
                let properties = vec![
                    ("provider", "AZURE".to_owned()),
                    ("s3.endpoint", endpoint.unwrap_or_else(|| "<account>.blob.core.windows.net".to_owned())),
                    placeholder("s3.region", "region"),
                    placeholder("s3.access_key", "account"),
                    placeholder("s3.secret_key", "account key"),
                ];
                ("S3", format!("s3://{container}{below}"), properties)
            }
            Product::StarRocks if self.is_azure() => {
                let location = if authority.contains('@') {
                    location
                } else {
                    format!("wasbs://{container}@<account>.blob.core.windows.net{below}")
                };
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

    fn s3_properties(
        &self,
        [endpoint, region, access_key, secret_key, path_style]: [&'static str; 5],
    ) -> Properties<'_> {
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

/// READ ONLY keeps StarRocks from deleting a snapshot whose `ttl` has passed.
pub(super) fn create(product: Product, place: Place<'_>) -> String {
    let (with, location, properties) = place.access(product);
    let properties =
        Vec::from_iter(properties.iter().map(|(key, value)| format!("    {} = {}", literal(key), literal(value))));
    let (name, location) = (identifier(place.repository), literal(&location));
    format!(
        "CREATE READ ONLY REPOSITORY {name} WITH {with} ON LOCATION {location} PROPERTIES (\n{}\n);",
        properties.join(",\n")
    )
}

/// The RESTORE statements for `picks`, which come newest first, each with the name of its repository.
///
/// A RESTORE into an existing table fails on another schema, and in StarRocks on a missing list partition. Each such table has
/// its own statement, so that it takes no other table with it.
pub(super) fn restores(picks: &[(&Pick, String)]) -> Vec<String> {
    let mut ordered = Vec::from_iter(picks);
    // Every RESTORE of StarRocks overwrites the table's AUTO_INCREMENT counter, so the newest has to come last.
    if picks.iter().any(|(pick, _)| pick.stored.native.product == Product::StarRocks) {
        ordered.reverse();
    }
    let (mut created, mut statements) = (HashSet::new(), Vec::new());
    for (pick, repository) in ordered {
        let (new, existing): (Vec<_>, Vec<_>) = pick.tables.iter().partition(|table| created.insert(&table.name));
        if !new.is_empty() || existing.is_empty() {
            statements.push(restore(pick, &new, repository));
        }
        statements.extend(existing.into_iter().map(|table| restore(pick, &[table], repository)));
    }
    statements
}

fn restore(pick: &Pick, tables: &[&TableSummary], repository: &str) -> String {
    let (info, native) = (&pick.stored.info, &pick.stored.native);
    let object = |table: &&TableSummary| {
        let (name, partitions) =
            (identifier(&table.name), Vec::from_iter(table.partitions.iter().map(|one| identifier(&one.name))));
        if info.tables.contains(table) { name } else { format!("{name} PARTITION ({})", partitions.join(", ")) }
    };
    let database = if info.database == CATALOGS { String::new() } else { identifier(&info.database) + "." };
    let is_whole = tables.iter().copied().eq(&info.tables);
    let on = (!is_whole).then(|| format!(" ON ({})", Vec::from_iter(tables.iter().map(object)).join(", ")));
    let (label, repository, on) = (identifier(&native.label), identifier(repository), on.unwrap_or_default());
    // Both products would ask for three replicas, and cancel the job if an existing partition has another number.
    let replicas = match native.product {
        Product::Doris => r#""reserve_replica" = "true""#,
        Product::StarRocks => r#""replication_num" = "<replicas>""#,
    };
    format!(
        "RESTORE SNAPSHOT {database}{label} FROM {repository}{on} PROPERTIES (\"backup_timestamp\" = {}, {replicas});",
        literal(native.timestamp())
    )
}

/// What the statements do besides restoring rows.
pub(super) fn notes(product: Product) -> [&'static str; 2] {
    [
        "In a table that exists, RESTORE replaces only the partitions that it restores. The others stay, with their newer rows.",
        match product {
            Product::Doris => {
                "Doris turns dynamic partitioning off in a table that RESTORE creates. Turn it on again with ALTER TABLE, or \
                 later loads will find no partition."
            }
            Product::StarRocks => {
                "StarRocks resumes dynamic partitioning after RESTORE, and then drops restored partitions outside its window. To \
                 keep them, first run ADMIN SET FRONTEND CONFIG (\"dynamic_partition_enable\" = \"false\"), and widen the \
                 table's dynamic_partition.start before you set it back."
            }
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_product_gets_a_location_and_properties_that_it_knows() {
        let hdfs = "fs.defaultFS=hdfs://ns dfs.nameservices=ns kerberos_principal=me@R kerberos_keytab_content=SECRET";
        let azure = "provider=AZURE s3.endpoint=https://a.blob.core.windows.net s3.secret_key=SECRET";
        for (product, location, properties, expected) in [
            (Product::Doris, "hdfs:///x", hdfs, r#""fs.defaultFS" = "hdfs://ns""#),
            (Product::Doris, "hdfs:///x", hdfs, r#""hadoop.kerberos.principal" = "me@R""#),
            (Product::StarRocks, "hdfs:///x", hdfs, r#"LOCATION "hdfs://ns/x""#),
            (Product::StarRocks, "hdfs://ns/x", hdfs, r#""dfs.nameservices" = "ns""#),
            (Product::Doris, "s3://box/x", azure, r#""s3.endpoint" = "https://a.blob.core.windows.net""#),
            (Product::StarRocks, "s3://box/x", azure, "wasbs://box@<account>.blob.core.windows.net/x"),
        ] {
            let pairs = properties.split(' ').filter_map(|pair| pair.split_once('='));
            let properties = &pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let statement = create(product, Place { location, properties, repository: "r" });
            assert!(statement.contains(expected) && !statement.contains("SECRET"), "{statement}");
        }
    }
}
