//! Checks a credential against a repository and obtains the master key.
//!
//! The caller's credential decides whether data is encrypted. The stored state can only cause an error, so changing or
//! deleting `__repo_info` never makes a holder of the key write plaintext.

use crate::crypto::{Credential, KeyObject, MAX_KEY_OBJECT_BYTES, MasterKey, Passphrase};
use crate::format::checksum::Checksum;
use crate::format::layout::Layout;
use coffer_stdx::error::{Context, Reason};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{Store, read_all};
use futures::{StreamExt, TryStreamExt, future};

/// Maximum key objects to read. A repository normally has one, and two during a passphrase change.
const MAX_KEY_OBJECTS: usize = 1_000;
/// Maximum key objects to try a passphrase on, each at the cost of an Argon2 run.
const MAX_KEYS_TRIED: usize = 16;
/// Maximum replaced key objects whose lock has not ended. A passphrase is tried on all of them.
pub(crate) const MAX_REPLACED_KEYS: usize = 32;

/// A key object's path, and its content or the error that makes it unusable.
pub(crate) type FoundKey = (String, Result<KeyObject>);

/// Reads all key objects. An unusable object is returned with its error instead of failing the call.
pub(crate) async fn read_keys(store: &dyn Store, layout: &Layout) -> Result<Vec<FoundKey>> {
    let folder = layout.keys();
    let mut listing = store.list(&folder).await.context(|| format!("list '{folder}'"))?;
    let mut found = Vec::new();
    while let Some(object) = listing.try_next().await.context(|| format!("list '{folder}'"))? {
        let Some(checksum) = layout.parse_key(&object.path) else { continue };
        if found.len() == MAX_KEY_OBJECTS {
            return Err(Error::invalid(format!(
                "'{folder}' has more than {MAX_KEY_OBJECTS} key objects: remove those that Coffer did not write"
            )));
        }
        let read = match object.bytes <= MAX_KEY_OBJECT_BYTES {
            true => read_key(store, &object.path, checksum).await,
            false => Err(mismatch(&object.path)),
        };
        match read {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) if error.kind().is_transient() => return Err(error),
            read => found.push((object.path, read)),
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(found)
}

/// The copy of a key object that a passphrase change replaced while it was locked.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplacedKey {
    /// The end of its lock, after which its passphrase is no longer accepted.
    pub(crate) until_ms: u64,
    pub(crate) path: String,
    pub(crate) checksum: Checksum,
    pub(crate) bytes: u64,
}

/// Lists the replaced key objects, earliest end first.
pub(crate) async fn replaced_keys(store: &dyn Store, layout: &Layout) -> Result<Vec<ReplacedKey>> {
    let folder = layout.keys();
    let listing = store.list(&folder).await.context(|| format!("list '{folder}'"))?;
    let parsed = listing.try_filter_map(|object| {
        let name = layout.parse_replaced_key(&object.path);
        future::ok(name.map(|(until_ms, checksum)| ReplacedKey {
            until_ms,
            path: object.path,
            checksum,
            bytes: object.bytes,
        }))
    });
    let mut found: Vec<_> = parsed.take(MAX_KEY_OBJECTS).try_collect().await.context(|| format!("list '{folder}'"))?;
    found.sort();
    Ok(found)
}

pub(crate) async fn read_key(store: &dyn Store, path: &str, checksum: Checksum) -> Result<KeyObject> {
    let bytes = read_all(store, path, MAX_KEY_OBJECT_BYTES).await.context(|| format!("read '{path}'"))?;
    if Checksum::of(&bytes) == checksum { KeyObject::parse(&bytes, path) } else { Err(mismatch(path)) }
}

fn mismatch(path: &str) -> Error {
    Error::corrupt(format!("key object '{path}' does not match the BLAKE3 in its name"))
}

pub(crate) struct Unlocked {
    pub(crate) master: MasterKey,
    /// If the passphrase has been replaced: until when it is accepted.
    pub(crate) until_ms: Option<u64>,
}

/// Obtains the master key of an encrypted repository. `key_id` is from `__repo_info`; `None` if that is unavailable.
pub(crate) async fn unlock(
    store: &dyn Store,
    layout: &Layout,
    key_id: Option<&str>,
    credential: &Credential,
) -> Result<Unlocked> {
    let (root, current) = (layout.root(), |master| Unlocked { master, until_ms: None });
    match credential {
        Credential::None => Err(key_error(format!(
            "missing encryption key: '{root}' is encrypted. Give its passphrase in the property encryption.passphrase, or \
             use encryption.key_file"
        ))),
        Credential::Passphrase(passphrase) => {
            match unwrap(layout, read_keys(store, layout).await?, key_id, passphrase).await {
                Ok(master) => Ok(current(master)),
                Err(refusal) => unwrap_replaced(store, layout, key_id, passphrase).await?.ok_or(refusal),
            }
        }
        Credential::MasterKey(master) => {
            let id = master.id()?;
            let fits = match key_id {
                Some(key_id) => key_id == id,
                None => {
                    let keys: Vec<_> = read_keys(store, layout).await?.into_iter().flat_map(|(_, key)| key).collect();
                    // With no key object to compare against, a wrong key is detected later, when objects fail
                    // authentication.
                    keys.is_empty() || keys.iter().any(|key| key.key_id() == id)
                }
            };
            fits.then(|| current(master.clone())).ok_or_else(|| {
                key_error(format!(
                    "wrong encryption key: '{root}' now holds a repository with another master key. If it was created \
                     again on purpose, DROP REPOSITORY and CREATE REPOSITORY with its passphrase"
                ))
            })
        }
    }
}

async fn unwrap(
    layout: &Layout,
    keys: Vec<FoundKey>,
    key_id: Option<&str>,
    passphrase: &Passphrase,
) -> Result<MasterKey> {
    let (mut tried, mut damage) = (0, None);
    for (_, key) in keys {
        match key {
            Ok(key) if tried < MAX_KEYS_TRIED && key_id.is_none_or(|id| id == key.key_id()) => {
                tried += 1;
                if let Some(master) = key.unwrap_with(passphrase).await?
                    && master.id()? == key.key_id()
                {
                    return Ok(master);
                }
            }
            Ok(_) => {}
            Err(error) => damage = Some(error),
        }
    }
    let root = layout.root();
    match (tried, damage) {
        (0, None) => Err(no_key_object(layout)),
        (0, Some(error)) => {
            Err(Error::new(error.kind(), format!("'{root}' cannot be unlocked: {error}. {REWRITE_ADVICE}")))
        }
        (_, damage) => Err(key_error(format!(
            "wrong encryption key: the passphrase or key file does not unlock '{root}'. Check it, and whether ALTER \
             REPOSITORY has changed it{}",
            damage.map(|error| format!(". One key object could not be tried: {error}")).unwrap_or_default()
        ))),
    }
}

/// Tries the replaced key objects that are still locked. A read-only caller cannot ask the storage for its time, so this
/// goes by the local clock.
async fn unwrap_replaced(
    store: &dyn Store,
    layout: &Layout,
    key_id: Option<&str>,
    passphrase: &Passphrase,
) -> Result<Option<Unlocked>> {
    let mut locked = replaced_keys(store, layout).await?;
    locked.retain(|key| key.until_ms > now_ms());
    locked.truncate(MAX_REPLACED_KEYS);
    for ReplacedKey { until_ms, path, checksum, .. } in locked {
        let key = match read_key(store, &path, checksum).await {
            Err(error) if error.kind().is_transient() => return Err(error),
            key => key,
        };
        if let Ok(master) = unwrap(layout, vec![(path, key)], key_id, passphrase).await {
            return Ok(Some(Unlocked { master, until_ms: Some(until_ms) }));
        }
    }
    Ok(None)
}

fn key_error(message: String) -> Error {
    Error::denied(message).with_reason(Reason::EncryptionKey)
}

pub(crate) const REWRITE_ADVICE: &str = "On a cluster that still has the repository, ALTER REPOSITORY with \
                                         encryption.passphrase writes a new key object";

pub(crate) fn no_key_object(layout: &Layout) -> Error {
    Error::corrupt(format!(
        "the repository's key object is missing from '{}', so no passphrase unlocks it. {REWRITE_ADVICE}",
        layout.keys()
    ))
}

/// The error for a repository that looks unencrypted although the credential or its key objects imply encryption.
pub(crate) fn not_encrypted(layout: &Layout, was_encrypted: bool) -> Error {
    let (root, info) = (layout.root(), layout.repo_info());
    match was_encrypted {
        true => Error::denied(format!(
            "'{root}' was created encrypted but now describes itself as not encrypted, and Coffer never falls back to \
             plaintext. Find out who replaced '{info}'; if only that object changed, delete it and it is written again"
        )),
        false => Error::invalid(format!(
            "'{root}' exists and is not encrypted, and encryption cannot be added later. Leave out the passphrase, or \
             create a new repository under another remote_name or location"
        )),
    }
}
