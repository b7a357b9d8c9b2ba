//! The encryption and Object Lock properties of a repository in the catalog. They are never sent to a store or broker.
//!
//! The catalog holds the master key, encrypted like every secret, and not the passphrase. So Argon2 runs only in CREATE
//! and ALTER REPOSITORY, and a passphrase change rewrites the key only in the repository, not in the catalog.

use coffer_fe_meta::catalog::rate::is_hours_property;
use coffer_proto::v1::StorageSpec;
use coffer_repo::{Credential, MasterKey, ObjectLock};
use coffer_stdx::{Error, Result};
use coffer_store::{LocalAccess, Store, keyed};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The master key in hex. Only the catalog has it; statements can neither set nor show it.
pub const MASTER_KEY: &str = "encryption.key.master";
/// Marks an encrypted repository. It is not a secret, so it survives when a definition is restored without secrets.
pub const CIPHER: &str = "encryption.cipher";
/// The passphrase property. It is given in statements and never stored.
pub const PASSPHRASE: &str = "encryption.passphrase";
/// The key file property, given in statements. The path is kept only for SHOW CREATE REPOSITORY.
pub const KEY_FILE: &str = "encryption.key_file";
/// The property for how long S3 Object Lock protects each new snapshot.
pub const LOCK_RETENTION: &str = ObjectLock::RETENTION_PROPERTY;
/// The Object Lock mode: `governance` or `compliance`.
pub const LOCK_MODE: &str = ObjectLock::MODE_PROPERTY;

type Properties = BTreeMap<String, String>;

/// Whether a property is about encryption or Object Lock, and not for the storage.
pub fn is_protection_property(name: &str) -> bool {
    let name = name.trim().to_ascii_lowercase();
    name.starts_with("encryption") || name.starts_with("object_lock")
}

/// The catalog properties that record a repository's master key and cipher.
pub fn key_properties(master: &MasterKey) -> Properties {
    [(MASTER_KEY.to_owned(), master.reveal_hex()), (CIPHER.to_owned(), "aes-256-gcm".to_owned())].into()
}

/// Adds a repository's decrypted `properties` to `spec`: the storage properties, and the master key if there is one.
pub(crate) fn with_properties(spec: StorageSpec, properties: Properties) -> Result<StorageSpec> {
    let master = properties.get(MASTER_KEY).map(|hex| MasterKey::from_hex(hex)).transpose()?;
    if master.is_none() && properties.contains_key(CIPHER) {
        return Err(Error::denied(format!(
            "missing encryption key: the repository is encrypted and was restored without its key. Give {PASSPHRASE} or \
             {KEY_FILE} with ALTER REPOSITORY"
        )));
    }
    let properties =
        properties.into_iter().filter(|(name, _)| !is_protection_property(name) && !is_hours_property(name)).collect();
    let spec = StorageSpec { properties, ..spec };
    Ok(match master {
        Some(master) => keyed::attach(spec, master.reveal()),
        None => spec,
    })
}

/// Opens the store for a spec from `Backends::storage_spec`, and returns it with the repository's credential.
pub async fn connect(spec: &StorageSpec, access: &LocalAccess) -> Result<(Arc<dyn Store>, Credential)> {
    let (spec, key) = keyed::split(spec);
    let credential = key.map_or(Ok(Credential::None), |key| Credential::master_key(&key))?;
    Ok((coffer_store::open_nonblocking(&spec, access).await?, credential))
}

/// The Object Lock settings for new snapshots, if any.
pub fn object_lock(properties: &Properties) -> Result<Option<ObjectLock>> {
    ObjectLock::from_properties(properties)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::secret::is_secret_key;
    use coffer_store::lock::LockMode;

    fn properties(pairs: &[(&str, &str)]) -> Properties {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_storage_gets_no_protection_property() {
        assert!([MASTER_KEY, PASSPHRASE, KEY_FILE].into_iter().all(is_secret_key));
        let hex = "ab".repeat(32);
        let all = properties(&[(MASTER_KEY, &hex), (KEY_FILE, "/k"), (LOCK_RETENTION, "1d"), ("s3.region", "x")]);
        let (spec, key) = keyed::split(&with_properties(StorageSpec::default(), all).unwrap());
        assert_eq!(spec.properties.keys().collect::<Vec<_>>(), ["s3.region"]);
        assert_eq!(key.unwrap(), [0xab; 32][..]);
    }

    #[test]
    fn a_definition_without_its_secrets_is_not_taken_for_plain() {
        let mut restored = key_properties(&MasterKey::from_bytes(&[1; 32]).unwrap());
        restored.retain(|name, _| !is_secret_key(name));
        let error = with_properties(StorageSpec::default(), restored).unwrap_err();
        assert!(error.message().contains("missing encryption key"), "{error}");
    }

    #[test]
    fn a_retention_needs_a_unit_and_has_bounds() {
        let lock = |pairs: &[(&str, &str)]| object_lock(&properties(pairs));
        assert_eq!(lock(&[(LOCK_RETENTION, "")]), Ok(None));
        assert_eq!(
            lock(&[(LOCK_RETENTION, "2h"), (LOCK_MODE, "COMPLIANCE")]),
            Ok(Some(ObjectLock { mode: LockMode::Compliance, period_ms: 7_200_000 }))
        );
        for wrong in ["30", "0d", "-1d", "1M", "36501d", "18446744073709551615d", "d"] {
            assert!(lock(&[(LOCK_RETENTION, wrong)]).unwrap_err().message().contains(wrong));
        }
        assert!(
            lock(&[(LOCK_MODE, "compliance")]).is_err() && lock(&[(LOCK_RETENTION, "1d"), (LOCK_MODE, "x")]).is_err()
        );
    }
}
