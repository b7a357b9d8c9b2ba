//! Opens the repository that the options name.

use super::properties;
use crate::cli::LocationArgs;
use crate::screen;
use coffer_proto::v1::StorageSpec;
use coffer_repo::places::misplaced;
use coffer_repo::{Credential, Repository, repositories_at};
use coffer_stdx::{Error, Result};
use coffer_store::LocalAccess;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const PASSPHRASE: &str = "encryption.passphrase";
const KEY_FILE: &str = "encryption.key_file";
const PASSPHRASE_VARIABLE: &str = "COFFER_PASSPHRASE";

pub(super) async fn repository(args: &LocationArgs) -> Result<Repository> {
    let mut properties = properties::collect(args)?;
    let credential = credential(&mut properties, std::env::var(PASSPHRASE_VARIABLE).ok())?;
    let properties = properties.into_iter().collect();
    let spec = StorageSpec { location: args.location.clone(), properties, ..StorageSpec::default() };
    // Allow every local path: `local_roots` only confines SQL users, and here the caller's file permissions apply.
    let access = LocalAccess { roots: vec![PathBuf::from("/")], conf_dir: args.hadoop_conf_dir.clone() };
    let store = coffer_store::open_nonblocking(&spec, &access).await?;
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
