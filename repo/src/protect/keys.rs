//! Checks the key objects of an open repository, and changes its passphrase.
//!
//! A change writes the new key object, reads it back, and only then deletes the key objects that existed at its start.
//! After a crash at any step the old or the new passphrase works. Of two concurrent changes, the later write survives.
//!
//! A change needs no old passphrase, so it must not lock the owner out of snapshots under Object Lock. A locked key object
//! is therefore first copied to a name that unlocks the repository until its lock ends. No backup extends that lock, and
//! older releases ignore the name.

use crate::crypto::unlock::{MAX_REPLACED_KEYS, REWRITE_ADVICE, no_key_object, read_keys, replaced_keys};
use crate::crypto::{Credential, KeyObject};
use crate::format::layout::timestamp_text;
use crate::repository::{Repository, put_key};
use coffer_stdx::{Error, Result};

impl Repository {
    /// The path and problem of each damaged key object, or of the `keys` folder if there is no key object. Empty for a
    /// plain repository.
    pub async fn check_keys(&self) -> Result<Vec<(String, Error)>> {
        let Some(master) = self.master_key() else { return Ok(Vec::new()) };
        let keys = read_keys(&*self.store, &self.layout).await?;
        if keys.is_empty() {
            // Rule out an unmounted file system, which also lists as empty.
            self.check_there().await?;
            return Ok(vec![(self.layout.keys(), no_key_object(&self.layout))]);
        }
        let mut problems = Vec::new();
        for (path, key) in keys {
            let problem = match key {
                Ok(key) if key.is_signed_by(master)? => continue,
                Ok(_) => {
                    Error::corrupt(format!("key object '{path}' was not written with this repository's master key"))
                }
                Err(error) => error,
            };
            problems.push((path, Error::new(problem.kind(), format!("{problem}. {REWRITE_ADVICE}"))));
        }
        Ok(problems)
    }

    /// Replaces the passphrase without rewriting data, and replaces damaged or missing key objects. A locked one stays
    /// valid until its lock ends; `Conflict` if too many do already. Returns warnings.
    pub async fn change_passphrase(&self, new: &Credential) -> Result<Vec<String>> {
        let (Some(master), Credential::Passphrase(passphrase)) = (self.master_key(), new) else {
            return Err(Error::invalid(format!(
                "encryption of '{}' cannot be turned on or off: create a new repository",
                self.layout.root()
            )));
        };
        let key = KeyObject::wrap(master, passphrase).await?;
        let old = read_keys(&*self.store, &self.layout).await?;
        self.check_there().await?;
        // Whatever can refuse comes before the new key object, or failed attempts would crowd out the old one.
        let (repository, mut clock, mut locked) = (self.lock_aware().await?, None, Vec::new());
        for (path, key) in &old {
            locked.extend(repository.lock_on(path, &mut clock).await?.map(|lock| (path, key.as_ref().ok(), lock)));
        }
        let mut valid = Vec::new();
        if !locked.is_empty() {
            let now_ms = self.store_time(&mut clock).await?;
            valid = replaced_keys(&*self.store, &self.layout).await?;
            valid.retain(|key| key.until_ms > now_ms);
        }
        if valid.len() + locked.len() > MAX_REPLACED_KEYS {
            return Err(Error::conflict(format!(
                "the passphrase was not changed, because Object Lock keeps up to {MAX_REPLACED_KEYS} earlier ones valid and \
                 there is no room for more. Wait until a lock ends, or copy to a new repository"
            )));
        }
        let mut warnings = Vec::new();
        for (path, key, lock) in locked {
            warnings.push(match repository.keep_until_unlocked(path, key, &mut clock).await? {
                true => format!(
                    "The old passphrase is still accepted, because the old key object is {lock}. PRUNE REPOSITORY deletes \
                     that afterwards"
                ),
                false => format!(
                    "The old key object '{path}' is {lock}. Coffer no longer accepts its passphrase, but anyone who can read \
                     old object versions can use it until that version is deleted"
                ),
            });
        }
        let path = put_key(&*self.store, &key, |checksum| self.layout.key(checksum)).await?;
        self.lock_like_newest(&path).await?;
        for (path, _) in old {
            repository.delete(path, false).await?;
        }
        Ok(warnings)
    }

    /// Copies a key object that is about to be replaced, with its retention. Returns false if the object is damaged or its
    /// retention is over.
    async fn keep_until_unlocked(&self, path: &str, key: Option<&KeyObject>, clock: &mut Option<u64>) -> Result<bool> {
        let Some((key, retention)) = key.zip(self.lock_state(path).await?.retention) else { return Ok(false) };
        if retention.until_ms <= self.store_time(clock).await? {
            return Ok(false);
        }
        let copy =
            put_key(&*self.store, key, |checksum| self.layout.replaced_key(retention.until_ms, checksum)).await?;
        self.lock_unless_ending(&copy, retention).await.map(|()| true)
    }

    /// A warning if this handle was opened with a passphrase that has been replaced.
    pub fn passphrase_warning(&self) -> Option<String> {
        Some(format!(
            "This passphrase has been replaced. Object Lock keeps it valid only until {} UTC. If you do not know the new \
             one, find out who changed it, and set another with ALTER REPOSITORY on a writable attachment",
            timestamp_text(self.passphrase_until_ms?)
        ))
    }
}
