//! Opens the repository that the options name.

use super::properties;
use crate::cli::LocationArgs;
use crate::screen;
use coffer_proto::v1::StorageSpec;
use coffer_repo::places::misplaced;
use coffer_repo::{Credential, ObjectLock, Opened, Repository, probe_object_lock, repositories_at};
use coffer_stdx::{Error, Result};
use coffer_store::memory::MemoryStore;
use coffer_store::{Entry, LocalAccess, PutOptions, Store, from_bytes, read_all};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PASSPHRASE: &str = "encryption.passphrase";
const KEY_FILE: &str = "encryption.key_file";
const PASSPHRASE_VARIABLE: &str = "COFFER_PASSPHRASE";
/// Holds the name of the repository that is being created at a location.
const NAME_CLAIM: &str = "__coffer_creating";
const MAX_NAME_BYTES: u64 = 1 << 10;

/// How to create a target that does not exist yet.
#[derive(Debug)]
pub(crate) struct NewTarget<'a> {
    pub(crate) name: &'a str,
    /// The default of its passphrase property.
    pub(crate) passphrase: Option<String>,
    pub(crate) may_be_plain: bool,
    /// Whether to create it only in memory.
    pub(crate) dry_run: bool,
    pub(crate) purpose: Purpose,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Copy,
    /// If it is created in a local folder, it gets this marker first.
    Vault {
        marker_in_folder: Option<&'static str>,
    },
}

/// The storage at a location, without a repository's encryption.
pub(crate) struct PlainStore {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) location: String,
    pub(crate) properties: BTreeMap<String, String>,
}

pub(crate) fn passphrase_from_environment() -> Option<String> {
    std::env::var(PASSPHRASE_VARIABLE).ok()
}

/// As in CREATE REPOSITORY, a bare path is on HDFS if the properties name a file system.
fn qualified(location: &str, properties: &BTreeMap<String, String>) -> String {
    let is_hdfs = properties.keys().any(|key| coffer_store::hdfs::same_property(key, "fs.defaultFS"));
    if is_hdfs && location.starts_with('/') { format!("hdfs://{location}") } else { location.to_owned() }
}

async fn store(args: &LocationArgs, properties: BTreeMap<String, String>) -> Result<PlainStore> {
    let location = qualified(&args.location, &properties);
    let spec = StorageSpec {
        location: location.clone(),
        properties: properties.clone().into_iter().collect(),
        ..StorageSpec::default()
    };
    // Allow every local path: `local_roots` only confines SQL users, and here the caller's file permissions apply.
    let access = LocalAccess { roots: vec![PathBuf::from("/")], conf_dir: args.hadoop_conf_dir.clone() };
    Ok(PlainStore { store: coffer_store::open_nonblocking(&spec, &access).await?, location, properties })
}

/// `advice` says where a passphrase belongs.
pub(crate) async fn plain_store(args: &LocationArgs, advice: &str) -> Result<PlainStore> {
    let properties = properties::collect(args)?;
    if let Some(key) = properties.keys().find(|key| key.starts_with("encryption.") || key.starts_with("object_lock.")) {
        return Err(Error::invalid(format!(
            "property {key} does not apply to a repository of Doris or StarRocks; {advice}"
        )));
    }
    store(args, properties).await
}

async fn connect(
    args: &LocationArgs,
    passphrase: Option<String>,
) -> Result<(PlainStore, Credential, Option<ObjectLock>)> {
    let mut properties = properties::collect(args)?;
    let (credential, lock) = (credential(&mut properties, passphrase)?, ObjectLock::from_properties(&properties)?);
    properties.retain(|key, _| key != ObjectLock::RETENTION_PROPERTY && key != ObjectLock::MODE_PROPERTY);
    Ok((store(args, properties).await?, credential, lock))
}

/// Opens or creates a target.
pub(crate) async fn target(at: &LocationArgs, new: NewTarget<'_>) -> Result<(Repository, Opened)> {
    let (PlainStore { store, location, .. }, credential, lock) = connect(at, new.passphrase).await?;
    let (mut names, mut claimed) = (repositories_at(&*store).await?, None);
    let is_vault = new.purpose != Purpose::Copy;
    if is_vault
        && names.is_empty()
        && at.repository.is_none()
        && !new.dry_run
        && misplaced(&*store, &at.location).await?.is_none()
    {
        claimed = claim_name(&*store, new.name).await;
        names = repositories_at(&*store).await?;
    }
    let name = match (at.repository.clone(), &names[..]) {
        (Some(name), _) => name,
        (None, []) => claimed.clone().unwrap_or_else(|| new.name.to_owned()),
        (None, [only]) => only.clone(),
        (None, _) if is_vault && names.iter().any(|name| name == new.name) => new.name.to_owned(),
        (None, _) => {
            return Err(Error::invalid(format!(
                "--to has several repositories; choose one with --to-repository: {}",
                names.join(", ")
            )));
        }
    };
    let check_locks =
        async || if lock.is_some() && !new.dry_run { probe_object_lock(&*store, &name).await } else { Ok(()) };
    let (target, opened) = if names.contains(&name) && !is_being_created(&*store, &name).await? {
        let target = Repository::open_with(Arc::clone(&store), &name, &credential).await?;
        target.check_not_downgraded().await?;
        if lock.is_some() && !target.lacks_lock_settings().await? {
            check_locks().await?;
        }
        (target, Opened::Attached)
    } else {
        if let Some(problem) = misplaced(&*store, &at.location).await? {
            return Err(Error::invalid(format!("cannot create the target: {problem}")));
        }
        if !new.may_be_plain && matches!(credential, Credential::None) {
            return Err(Error::invalid(format!(
                "cannot create the target: it would not be encrypted, but the source is. Give it {PASSPHRASE}, or add --decrypt"
            )));
        }
        check_locks().await?;
        let place = if new.dry_run { Arc::new(MemoryStore::new()) } else { Arc::clone(&store) };
        if let Purpose::Vault { marker_in_folder: Some(marker) } = new.purpose
            && store.may_be_mount_point()
        {
            Repository::put_vault_marker(&*place, &name, marker).await?;
        }
        Repository::create_with(place, &name, coffer_stdx::time::now_ms(), &credential).await?
    };
    if claimed.is_some() {
        // A claim that stays does no harm.
        store.delete(NAME_CLAIM, false).await.ok();
    }
    let target = target.with_object_lock(lock).listing_by_folder(location.starts_with("hdfs:"));
    if new.dry_run {
        return Ok((target, opened));
    }
    let (target, weaker) = Box::pin(target.under_lock_policy()).await?;
    if let Some(why) = weaker {
        screen::stderr_line(&format!("cofferctl: warning: the target gets a weaker Object Lock than before: {why}"));
    }
    Ok((target, opened))
}

/// The name on which concurrent first runs agree. The claim is deleted once the repository exists, so the caller lists the
/// location again. If the storage fails, the creation reports that.
async fn claim_name(store: &dyn Store, name: &str) -> Option<String> {
    let options = PutOptions { create_new: true, length_hint: None };
    store.put_metadata(NAME_CLAIM, from_bytes(name.to_owned()), options).await.ok();
    String::from_utf8(read_all(store, NAME_CLAIM, MAX_NAME_BYTES).await.ok()?.into()).ok()
}

/// Whether the location has the Coffer repository that the options name, or any if they name none.
pub(crate) async fn exists(at: &LocationArgs) -> Result<bool> {
    let names = repositories_at(&*connect(at, None).await?.0.store).await?;
    Ok(names.iter().any(|name| at.repository.as_ref().is_none_or(|wanted| wanted == name)))
}

/// Whether the repository's folder has only what its creation writes before `__repo_info`: another command is creating
/// it, or was killed doing so.
async fn is_being_created(store: &dyn Store, name: &str) -> Result<bool> {
    let layout = coffer_repo::Layout::new(name)?;
    let (folders, probe) = ([layout.keys(), layout.vault_markers()], layout.probe(""));
    let is_early = |entry: Entry| {
        std::future::ready(folders.iter().any(|folder| folder == entry.path()) || entry.path().starts_with(&probe))
    };
    store.entries(layout.root(), false).await?.try_all(is_early).await
}

pub(crate) async fn repository(args: &LocationArgs) -> Result<Repository> {
    let (PlainStore { store, location, .. }, credential, lock) = connect(args, passphrase_from_environment()).await?;
    let names = repositories_at(&*store).await?;
    match misplaced(&*store, &args.location).await? {
        Some(problem) if names.is_empty() => {
            return Err(Error::invalid(format!("there is no repository at the location: {problem}")));
        }
        Some(problem) => {
            screen::stderr_line(&format!("cofferctl: warning: this repository lies inside another; {problem}"))
        }
        None => {}
    }
    let name = choose(names, args.repository.as_deref())?;
    let repository = Repository::open_with(store, &name, &credential).await?;
    if let Some(warning) = repository.passphrase_warning() {
        screen::stderr_line(&format!("cofferctl: warning: {warning}"));
    }
    Ok(repository.with_object_lock(lock).listing_by_folder(location.starts_with("hdfs:")))
}

/// Remove the encryption credential from `properties` and return it. `fallback` is the default passphrase.
fn credential(properties: &mut BTreeMap<String, String>, fallback: Option<String>) -> Result<Credential> {
    match (properties.remove(PASSPHRASE), properties.remove(KEY_FILE)) {
        (Some(_), Some(_)) => Err(Error::invalid(format!("give either {PASSPHRASE} or {KEY_FILE}, not both"))),
        (None, Some(path)) => Credential::key_file(Path::new(&path)).map_err(|error| Error::invalid(error.message())),
        (given, None) => {
            let passphrase = given.or(fallback.filter(|text| !text.is_empty()));
            Ok(passphrase.as_deref().map_or(Credential::None, Credential::passphrase))
        }
    }
}

fn choose(mut names: Vec<String>, wanted: Option<&str>) -> Result<String> {
    match (wanted, names.len()) {
        (_, 0) => Err(Error::invalid(
            "there is no repository at the location. It is the folder that contains __coffer_repository_<name>, as in \
             CREATE REPOSITORY; check that it is spelled right and mounted. For backups of Doris or StarRocks, use `cofferctl native`",
        )),
        (Some(wanted), _) if names.iter().any(|name| name == wanted) => Ok(wanted.to_owned()),
        (Some(wanted), _) => {
            Err(Error::invalid(format!("the location has no repository '{wanted}'; it has: {}", names.join(", "))))
        }
        (None, 1) => Ok(names.remove(0)),
        (None, _) => Err(Error::invalid(format!(
            "the location has several repositories; choose one with --repository: {}",
            names.join(", ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_path_is_on_hdfs_only_with_a_default_file_system() {
        let hdfs = BTreeMap::from([("fs.defaultFS".to_owned(), "hdfs://nn:8020".to_owned())]);
        assert_eq!([qualified("/b", &hdfs), qualified("/b", &BTreeMap::new())], ["hdfs:///b", "/b"]);
    }
}
