//! Opens the repository that the options name.

use super::properties::{self, Given};
use crate::cli::LocationArgs;
use crate::screen;
use coffer_proto::v1::StorageSpec;
use coffer_repo::places::misplaced;
use coffer_repo::{Credential, ObjectLock, Opened, Repository, probe_object_lock, repositories_at};
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, Result};
use coffer_store::memory::MemoryStore;
use coffer_store::{Entry, LocalAccess, PutOptions, Store, from_bytes, read_all};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PASSPHRASE: &str = "encryption.passphrase";
const KEY_FILE: &str = "encryption.key_file";
const REMOTE_NAME: &str = "remote_name";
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

async fn store(args: &LocationArgs, given: Given) -> Result<PlainStore> {
    let properties = given.properties.clone();
    let location = qualified(&args.location, &properties);
    let spec = StorageSpec {
        location: location.clone(),
        properties: properties.clone().into_iter().collect(),
        ..StorageSpec::default()
    };
    // Allow every local path: `local_roots` only confines SQL users, and here the caller's file permissions apply.
    let access = LocalAccess { roots: vec![PathBuf::from("/")], conf_dir: args.hadoop_conf_dir.clone() };
    let store =
        coffer_store::open_nonblocking(&spec, &access).await.map_err(|error| given.without_unknown_key(error))?;
    Ok(PlainStore { store, location, properties })
}

/// `advice` says where a passphrase belongs.
pub(crate) async fn plain_store(args: &LocationArgs, advice: &str) -> Result<PlainStore> {
    let given = properties::collect(args)?;
    if let Some(key) =
        given.properties.keys().find(|key| key.starts_with("encryption.") || key.starts_with("object_lock."))
    {
        // The rest of a mistyped key may be a secret.
        let key =
            key.split(|letter: char| !letter.is_ascii_lowercase() && !"._".contains(letter)).next().unwrap_or_default();
        return Err(Error::invalid(format!(
            "property {key} does not apply to a repository of Doris or StarRocks; {advice}"
        )));
    }
    store(args, given).await
}

/// The storage that the options name, and what they say about the repository in it.
struct Connection {
    store: Arc<dyn Store>,
    is_hdfs: bool,
    /// `--repository`, or else the property `remote_name`.
    name: Option<String>,
    credential: Credential,
    /// The passphrase as Coffer 0.4.0 read it from the same file, if that differs.
    former_credential: Option<Credential>,
    lock: Option<ObjectLock>,
}

impl Connection {
    async fn open(&self, name: &str) -> Result<Repository> {
        let open = |credential| Repository::open_with(Arc::clone(&self.store), name, credential);
        let is_wrong_key = |error: &Error| error.reason() == Some(Reason::EncryptionKey);
        let opened = match (open(&self.credential).await, &self.former_credential) {
            (Err(error), Some(former)) if is_wrong_key(&error) => open(former).await,
            (opened, _) => opened,
        };
        opened.map_err(|error| match self.credential.typing_hazard().filter(|_| is_wrong_key(&error)) {
            Some(hazard) => {
                Error::new(error.kind(), format!("{error}. The given one {hazard}")).with_reason(error.reason())
            }
            None => error,
        })
    }
}

async fn connect(args: &LocationArgs, passphrase: Option<String>) -> Result<Connection> {
    let mut given = properties::collect(args)?;
    let properties = &mut given.properties;
    let (credential, lock) = (credential(properties, passphrase)?, ObjectLock::from_properties(properties)?);
    properties.retain(|key, _| key != ObjectLock::RETENTION_PROPERTY && key != ObjectLock::MODE_PROPERTY);
    let name = args.repository.clone().or(properties.remove(REMOTE_NAME));
    let former_credential = given.former_values.get(PASSPHRASE).map(|text| Credential::passphrase(text));
    let PlainStore { store, location, .. } = store(args, given).await?;
    Ok(Connection { store, is_hdfs: location.starts_with("hdfs:"), name, credential, former_credential, lock })
}

/// Spaces or quotes around a passphrase are usually a mistake, which shows only when its file is lost.
fn warn_of_typing_hazard(credential: &Credential) {
    if let Some(hazard) = credential.typing_hazard() {
        screen::stderr_line(&format!(
            "cofferctl: warning: the new repository's passphrase {hazard}, and every byte of it counts. Record it exactly like \
             that. In a property file, a KEY=VALUE line takes no spaces or quotes around its value"
        ));
    }
}

/// Opens or creates a target.
pub(crate) async fn target(at: &LocationArgs, new: NewTarget<'_>) -> Result<(Repository, Opened)> {
    let connection = connect(at, new.passphrase).await?;
    let (store, credential, lock) = (Arc::clone(&connection.store), &connection.credential, connection.lock);
    let (mut names, mut claimed) = (repositories_at(&*store).await?, None);
    let is_vault = new.purpose != Purpose::Copy;
    if is_vault
        && names.is_empty()
        && connection.name.is_none()
        && !new.dry_run
        && misplaced(&*store, &at.location).await?.is_none()
    {
        claimed = claim_name(&*store, new.name).await;
        names = repositories_at(&*store).await?;
    }
    let name = match (connection.name.clone(), &names[..]) {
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
        let target = connection.open(&name).await?;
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
        warn_of_typing_hazard(credential);
        Repository::create_with(place, &name, coffer_stdx::time::now_ms(), credential).await?
    };
    if claimed.is_some() {
        // A claim that stays does no harm.
        store.delete(NAME_CLAIM, false).await.ok();
    }
    let target = target.with_object_lock(lock).listing_by_folder(connection.is_hdfs);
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
    let connection = connect(at, None).await?;
    let names = repositories_at(&*connection.store).await?;
    Ok(names.iter().any(|name| connection.name.as_ref().is_none_or(|wanted| wanted == name)))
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
    let connection = connect(args, passphrase_from_environment()).await?;
    let store = Arc::clone(&connection.store);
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
    let name = choose(names, connection.name.as_deref())?;
    let repository = connection.open(&name).await?;
    if let Some(warning) = repository.passphrase_warning() {
        screen::stderr_line(&format!("cofferctl: warning: {warning}"));
    }
    Ok(repository.with_object_lock(connection.lock).listing_by_folder(connection.is_hdfs))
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
