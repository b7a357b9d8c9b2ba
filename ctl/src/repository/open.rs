//! Opens the repository that the options name.

use super::properties;
use crate::cli::LocationArgs;
use crate::screen;
use coffer_proto::v1::StorageSpec;
use coffer_repo::places::misplaced;
use coffer_repo::{Credential, ObjectLock, Repository, probe_object_lock, repositories_at};
use coffer_stdx::{Error, Result};
use coffer_store::memory::MemoryStore;
use coffer_store::{Entry, LocalAccess, Store};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PASSPHRASE: &str = "encryption.passphrase";
const KEY_FILE: &str = "encryption.key_file";
const PASSPHRASE_VARIABLE: &str = "COFFER_PASSPHRASE";

/// How to create a target that does not exist yet.
#[derive(Debug)]
pub(crate) struct NewTarget<'a> {
    pub(crate) name: &'a str,
    /// The default of its passphrase property.
    pub(crate) passphrase: Option<String>,
    pub(crate) may_be_plain: bool,
    /// Whether to create it only in memory.
    pub(crate) dry_run: bool,
}

pub(crate) fn passphrase_from_environment() -> Option<String> {
    std::env::var(PASSPHRASE_VARIABLE).ok()
}

async fn store(args: &LocationArgs, properties: BTreeMap<String, String>) -> Result<Arc<dyn Store>> {
    let properties = properties.into_iter().collect();
    let spec = StorageSpec { location: args.location.clone(), properties, ..StorageSpec::default() };
    // Allow every local path: `local_roots` only confines SQL users, and here the caller's file permissions apply.
    let access = LocalAccess { roots: vec![PathBuf::from("/")], conf_dir: args.hadoop_conf_dir.clone() };
    coffer_store::open_nonblocking(&spec, &access).await
}

/// Opens a location that holds no Coffer repository, and returns its properties too. `advice` says where a passphrase belongs.
pub(crate) async fn plain_store(
    args: &LocationArgs,
    advice: &str,
) -> Result<(Arc<dyn Store>, BTreeMap<String, String>)> {
    let properties = properties::collect(args)?;
    if let Some(key) = properties.keys().find(|key| key.starts_with("encryption.") || key.starts_with("object_lock.")) {
        return Err(Error::invalid(format!(
            "property {key} does not apply to a repository of Doris or StarRocks; {advice}"
        )));
    }
    Ok((store(args, properties.clone()).await?, properties))
}

async fn connect(
    args: &LocationArgs,
    passphrase: Option<String>,
) -> Result<(Arc<dyn Store>, Credential, Option<ObjectLock>)> {
    let mut properties = properties::collect(args)?;
    let (credential, lock) = (credential(&mut properties, passphrase)?, ObjectLock::from_properties(&properties)?);
    properties.retain(|key, _| key != ObjectLock::RETENTION_PROPERTY && key != ObjectLock::MODE_PROPERTY);
    Ok((store(args, properties).await?, credential, lock))
}

/// Opens or creates a target.
pub(crate) async fn target(at: &LocationArgs, new: NewTarget<'_>) -> Result<Repository> {
    let (store, credential, lock) = connect(at, new.passphrase).await?;
    let names = repositories_at(&*store).await?;
    let name = match (at.repository.clone(), &names[..]) {
        (Some(name), _) => name,
        (None, []) => new.name.to_owned(),
        (None, [only]) => only.clone(),
        (None, _) => {
            return Err(Error::invalid(format!(
                "--to has several repositories; choose one with --to-repository: {}",
                names.join(", ")
            )));
        }
    };
    let check_locks =
        async || if lock.is_some() && !new.dry_run { probe_object_lock(&*store, &name).await } else { Ok(()) };
    let target = if names.contains(&name) && !is_being_created(&*store, &name).await? {
        let target = Repository::open_with(Arc::clone(&store), &name, &credential).await?;
        target.check_not_downgraded().await?;
        if lock.is_some() && !target.lacks_lock_settings().await? {
            check_locks().await?;
        }
        target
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
        let store = if new.dry_run { Arc::new(MemoryStore::new()) } else { Arc::clone(&store) };
        Repository::create_with(store, &name, coffer_stdx::time::now_ms(), &credential).await?.0
    };
    let target = target.with_object_lock(lock).listing_by_folder(at.location.starts_with("hdfs:"));
    if new.dry_run {
        return Ok(target);
    }
    let (target, weaker) = Box::pin(target.under_lock_policy()).await?;
    if let Some(why) = weaker {
        screen::stderr_line(&format!("cofferctl: warning: the target gets a weaker Object Lock than before: {why}"));
    }
    Ok(target)
}

/// Whether the repository's folder has only what its creation writes before `__repo_info`: another command is creating
/// it, or was killed doing so.
async fn is_being_created(store: &dyn Store, name: &str) -> Result<bool> {
    let layout = coffer_repo::Layout::new(name)?;
    let (keys, probe) = (layout.keys(), layout.probe(""));
    let is_early = |entry: Entry| std::future::ready(entry.path() == keys || entry.path().starts_with(&probe));
    store.entries(layout.root(), false).await?.try_all(is_early).await
}

pub(crate) async fn repository(args: &LocationArgs) -> Result<Repository> {
    let (store, credential, lock) = connect(args, passphrase_from_environment()).await?;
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
    Ok(repository.with_object_lock(lock).listing_by_folder(args.location.starts_with("hdfs:")))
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
