//! Opens the repository that the options name.

use super::properties;
use crate::cli::{CopyArgs, LocationArgs};
use crate::screen;
use coffer_proto::v1::StorageSpec;
use coffer_repo::places::misplaced;
use coffer_repo::{Credential, Repository, repositories_at};
use coffer_stdx::{Error, Result};
use coffer_store::memory::MemoryStore;
use coffer_store::{LocalAccess, Store};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PASSPHRASE: &str = "encryption.passphrase";
const KEY_FILE: &str = "encryption.key_file";
const PASSPHRASE_VARIABLE: &str = "COFFER_PASSPHRASE";

async fn connect(args: &LocationArgs, passphrase: Option<String>) -> Result<(Arc<dyn Store>, Credential)> {
    let mut properties = properties::collect(args)?;
    let credential = credential(&mut properties, passphrase)?;
    let properties = properties.into_iter().collect();
    let spec = StorageSpec { location: args.location.clone(), properties, ..StorageSpec::default() };
    // Allow every local path: `local_roots` only confines SQL users, and here the caller's file permissions apply.
    let access = LocalAccess { roots: vec![PathBuf::from("/")], conf_dir: args.hadoop_conf_dir.clone() };
    Ok((coffer_store::open_nonblocking(&spec, &access).await?, credential))
}

/// Opens or creates the target of a copy. A dry run creates it in memory.
pub(super) async fn target(args: &CopyArgs, source: &Repository) -> Result<Repository> {
    let at = args.target();
    let (mut store, credential) = connect(&at, None).await?;
    let names = repositories_at(&*store).await?;
    let name = match (at.repository, &names[..]) {
        (Some(name), _) => name,
        (None, []) => source.info().name.clone(),
        (None, [only]) => only.clone(),
        (None, _) => {
            return Err(Error::invalid(format!(
                "--to has several repositories; choose one with --to-repository: {}",
                names.join(", ")
            )));
        }
    };
    let lists_by_folder = at.location.starts_with("hdfs:");
    if names.contains(&name) {
        let target = Repository::open_with(store, &name, &credential).await?;
        return target.check_not_downgraded().await.map(|()| target.listing_by_folder(lists_by_folder));
    }
    if let Some(problem) = misplaced(&*store, &at.location).await? {
        return Err(Error::invalid(format!("cannot create the target: {problem}")));
    }
    if source.is_encrypted() && matches!(credential, Credential::None) && !args.decrypt {
        return Err(Error::invalid(format!(
            "cannot create the target: it would not be encrypted, but the source is. Give it {PASSPHRASE}, or add --decrypt"
        )));
    }
    if args.dry_run {
        store = Arc::new(MemoryStore::new());
    }
    let (target, _) = Repository::create_with(store, &name, coffer_stdx::time::now_ms(), &credential).await?;
    Ok(target.listing_by_folder(lists_by_folder))
}

pub(super) async fn repository(args: &LocationArgs) -> Result<Repository> {
    let (store, credential) = connect(args, std::env::var(PASSPHRASE_VARIABLE).ok()).await?;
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
    Ok(repository.listing_by_folder(args.location.starts_with("hdfs:")))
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
             CREATE REPOSITORY; check that it is spelled right and mounted",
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
