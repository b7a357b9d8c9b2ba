//! The storage of a Broker Load: which paths are accepted, and which need ADMIN. Pure.

use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::{BrokerLoad, RepositoryAccess};
use coffer_stdx::secret::login_of_url;
use coffer_store::s3;

fn paths(load: &BrokerLoad) -> impl Iterator<Item = &String> {
    load.groups.iter().flat_map(|group| &group.paths)
}

fn scheme(path: &str) -> &str {
    path.split_once("://").map_or("file", |(scheme, _)| scheme)
}

/// Why the load would read with the server's own credentials. `None` only for S3 with keys in the statement.
pub(in crate::exec) fn server_access(load: &BrokerLoad) -> Option<&'static str> {
    let given = |key| load.storage.iter().any(|(name, value)| s3::same_property(name, key) && !value.trim().is_empty());
    let has_keys = given("s3.access_key") && given("s3.secret_key");
    paths(load).find_map(|path| match scheme(path) {
        scheme if s3::SCHEMES.contains(&scheme) => {
            (!has_keys).then_some("without s3.access_key and s3.secret_key, a load uses the server's credentials")
        }
        // HDFS always counts: a user name is not authentication, and even with a keytab the client falls back to its
        // process's user if the NameNode offers simple authentication.
        "hdfs" => Some("a load from HDFS can read with the server's identity"),
        _ => Some("a load from a path outside S3 reads the server's files"),
    })
}

/// Refuse paths that cannot be read, or that would put a password into messages.
pub(super) fn check(load: &BrokerLoad) -> Result<()> {
    if paths(load).chain(load.storage.values()).any(|text| login_of_url(text).is_some()) {
        return Err(Error::invalid(
            "paths and endpoints must not hold a password (scheme://user:password@...); give credentials as properties",
        ));
    }
    for path in paths(load) {
        let (kind, clause) = match scheme(path) {
            "file" if path.trim_start_matches("file://").starts_with('/') => (RepositoryAccess::Local, "LOCAL"),
            "file" => {
                return Err(Error::invalid(format!("path '{path}' must start with s3://, hdfs:// or file:///")));
            }
            "hdfs" => (RepositoryAccess::Hdfs, "HDFS"),
            scheme if s3::SCHEMES.contains(&scheme) => (RepositoryAccess::S3, "S3"),
            scheme => {
                return Err(Error::not_supported(format!(
                    "loading from {scheme}:// is not supported: use s3://, hdfs:// or file:///"
                )));
            }
        };
        if load.access.as_ref().is_some_and(|given| *given != kind && !matches!(given, RepositoryAccess::Broker(_))) {
            return Err(Error::invalid(format!("path '{path}' needs WITH {clause} or WITH BROKER")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::error::ErrorKind;
    use coffer_fe_sql::ast::{LoadStatement, Statement};

    const KEYS: &str = "('AWS_ACCESS_KEY' = 'a', 'fs.s3a.secret.key' = 'hunter2')";

    fn load(paths: &str, with: &str) -> BrokerLoad {
        match coffer_fe_sql::parse(&format!("LOAD LABEL l (DATA INFILE ({paths}) INTO TABLE t) WITH {with}")) {
            Ok(Statement::Load(LoadStatement::Submit(load))) => *load,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn only_s3_with_keys_does_without_the_servers_access() {
        assert_eq!(server_access(&load("'s3://b/*', ' oss://b/*'", &format!("S3 {KEYS}"))), None);
        assert_eq!(server_access(&load("'s3a://b/*'", &format!("BROKER b {KEYS}"))), None);
        for (paths, with) in [
            ("'s3://b/*'", "S3"),
            ("'s3://b/*'", "BROKER b ('aws.s3.use_instance_profile' = 'true')"),
            ("'s3://b/*'", "S3 ('s3.role_arn' = 'arn')"),
            ("'s3://b/*'", "S3 ('s3.access_key' = ' ', 's3.secret_key' = ' ')"),
            ("'s3://b/*', '/data/*'", &format!("BROKER {KEYS}")),
            ("'/data/s3://b/*'", &format!("S3 {KEYS}")),
            ("'file:///data/*'", "BROKER b"),
            ("'hdfs://nn:8020/*'", "HDFS ('hadoop.username' = 'coffer')"),
            ("'/data/*'", "HDFS ('kerberos_keytab' = '/etc/coffer.keytab')"),
        ] {
            assert!(server_access(&load(paths, with)).is_some(), "{paths} {with}");
        }
    }

    #[test]
    fn paths_must_fit_the_storage_and_hold_no_password() {
        check(&load("'/a/*', 'file:///b', 's3://b/*', 'hdfs://nn/a'", "BROKER b")).unwrap();
        for (paths, with, kind) in [
            ("'s3://key:hunter2@b/*'", "S3", ErrorKind::Invalid),
            ("'s3://b/*'", "S3 ('s3.endpoint' = 'http://key:hunter2@host')", ErrorKind::Invalid),
            ("'/a/*'", "S3", ErrorKind::Invalid),
            ("'a/*'", "BROKER", ErrorKind::Invalid),
            ("'wasbs://c/*'", "BROKER", ErrorKind::NotSupported),
        ] {
            let error = check(&load(paths, with)).unwrap_err();
            assert!(error.kind() == kind && !error.message().contains("hunter2"), "{paths}: {error}");
        }
    }
}
