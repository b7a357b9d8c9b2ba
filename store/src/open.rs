//! Opens a store from a storage spec. This is the only module that selects a backend.

use crate::azure::{self, AzureStore};
pub use crate::compat::in_open::*;
use crate::hdfs::HdfsStore;
use crate::limited::Limited;
use crate::local::LocalStore;
use crate::rate::Limits;
use crate::remote::RemoteStore;
use crate::retrying::Retrying;
use crate::s3::{S3Store, SCHEMES, Scale};
use crate::threads::Threads;
use crate::{Budget, LocalAccess, Store};
use coffer_proto::v1::StorageSpec;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use std::path::Path;
use std::sync::Arc;

/// Memory budget for upload parts, for a store opened without a shared budget.
const PARTS_BYTES: u64 = 64 << 20;

/// Opens the store that `spec` describes, without connecting. An invalid spec fails here; a wrong address fails on
/// first use. Must be called within a tokio runtime.
pub fn open(spec: &StorageSpec, access: &LocalAccess) -> Result<Arc<dyn Store>> {
    open_with_budget(spec, access, &Budget::new(PARTS_BYTES))
}

/// Like [`open`], but reserves memory for upload parts from the shared budget `parts`.
pub fn open_with_budget(spec: &StorageSpec, access: &LocalAccess, parts: &Budget) -> Result<Arc<dyn Store>> {
    if !spec.master_key.is_empty() {
        return Err(Error::bug("a storage description was opened with its master key still in it"));
    }
    if !spec.brokers.is_empty() {
        let remote = RemoteStore::open(spec)?;
        return Ok(Arc::new(Retrying::new(Arc::new(remote), Policy::CALL)));
    }
    let store = direct(spec, access, parts)?;
    // SQL statements, which set `patience_ms`, move few bytes, so they skip the rate limit and never wait for jobs.
    Ok(match spec.limit.as_ref().filter(|_| spec.patience_ms == 0) {
        Some(limit) => Arc::new(Limited::new(store, [Limits::of_process().learn(limit)])),
        None => store,
    })
}

/// Like [`open`], but opens local directories on a blocking thread, because a dead network mount would hang the
/// runtime.
pub async fn open_nonblocking(spec: &StorageSpec, access: &LocalAccess) -> Result<Arc<dyn Store>> {
    open_nonblocking_with_budget(spec, access, &Budget::new(PARTS_BYTES)).await
}

/// Like [`open_nonblocking`], with a shared budget as in [`open_with_budget`].
pub async fn open_nonblocking_with_budget(
    spec: &StorageSpec,
    access: &LocalAccess,
    parts: &Budget,
) -> Result<Arc<dyn Store>> {
    let directory = spec.location.strip_prefix("file://").unwrap_or(&spec.location);
    if !directory.starts_with('/') || !spec.brokers.is_empty() {
        return open_with_budget(spec, access, parts);
    }
    let threads = Threads::of(Path::new(directory));
    let (spec, access, parts) = (spec.clone(), access.clone(), parts.clone());
    threads.run(move || open_with_budget(&spec, &access, &parts)).await
}

fn direct(spec: &StorageSpec, access: &LocalAccess, parts: &Budget) -> Result<Arc<dyn Store>> {
    let location = spec.location.as_str();
    #[cfg(feature = "testing")]
    if let Some(open) = crate::simulated::opener() {
        return Ok(Arc::new(Retrying::direct(open(location)?, S3Store::RETRY, location)));
    }
    match location.split_once("://") {
        Some(("file", path)) => local(spec, path, access),
        None if location.starts_with('/') => local(spec, location, access),
        Some(_) if azure::serves(location, &spec.properties) => {
            let azure = AzureStore::open(spec, parts, Scale::default())?;
            Ok(Arc::new(Retrying::direct(Arc::new(azure), S3Store::RETRY, location)))
        }
        Some((scheme, _)) if SCHEMES.contains(&scheme) => {
            let s3 = S3Store::open(spec, parts)?;
            Ok(Arc::new(Retrying::direct(Arc::new(s3), S3Store::RETRY, location)))
        }
        Some(("hdfs", _)) => {
            let hdfs = HdfsStore::open(spec, access, parts)?;
            Ok(Arc::new(Retrying::direct(Arc::new(hdfs), HdfsStore::RETRY, location)))
        }
        Some(("null", _)) => Err(Error::not_supported(format!(
            "location '{location}' is for benchmarks; a broker serves it when its option allow_null is true"
        ))),
        Some((scheme, _)) => Err(Error::not_supported(format!("location '{location}': {scheme} is not supported yet"))),
        None => Err(Error::invalid(format!(
            "location '{location}' is not understood; write file:///directory, s3://bucket/prefix or hdfs://host:port/folder"
        ))),
    }
}

fn local(spec: &StorageSpec, path: &str, access: &LocalAccess) -> Result<Arc<dyn Store>> {
    if !path.starts_with('/') {
        return Err(Error::invalid(format!(
            "location '{}' must name an absolute path, as in file:///directory",
            spec.location
        )));
    }
    if let Some(name) = spec.properties.keys().min() {
        let text = format!("property '{name}' is unknown for location '{}'", spec.location);
        return Err(Error::invalid(text).with_reason(coffer_stdx::error::Reason::UnknownProperty));
    }
    Ok(Arc::new(LocalStore::open(Path::new(path), access)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    fn spec(location: &str, properties: &[(&str, &str)]) -> StorageSpec {
        let properties = properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        StorageSpec { location: location.to_owned(), properties, ..StorageSpec::default() }
    }

    #[test]
    fn open_errors_state_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        let access = LocalAccess { roots: vec![dir.path().to_owned()], ..LocalAccess::default() };
        let inside = format!("file://{}/r", dir.path().display());
        open(&spec(&inside, &[]), &access).unwrap();
        open(&spec(inside.trim_start_matches("file://"), &[]), &access).unwrap();
        for (spec, kind, says) in [
            (spec(&inside, &[("username", "u")]), ErrorKind::Invalid, "property 'username' is unknown"),
            (spec("file://host/dir", &[]), ErrorKind::Invalid, "absolute path"),
            (spec("/etc", &[]), ErrorKind::Denied, "local_roots"),
            (spec("jfs://bucket/x", &[]), ErrorKind::NotSupported, "jfs is not supported yet"),
            (spec("hdfs://nn:x/", &[]), ErrorKind::Invalid, "malformed port 'x'"),
            (spec("s3://bucket", &[("s3.nonsense", "1")]), ErrorKind::Invalid, "'s3.nonsense' is unknown"),
            (spec("null://", &[]), ErrorKind::NotSupported, "allow_null"),
            (spec("nonsense", &[]), ErrorKind::Invalid, "not understood"),
        ] {
            let error = open(&spec, &access).unwrap_err();
            assert_eq!(error.kind(), kind, "{error}");
            assert!(error.message().contains(says), "{error}");
        }
    }
}
