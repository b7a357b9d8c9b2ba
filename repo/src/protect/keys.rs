//! Checks the key objects of an open repository, and changes its passphrase.
//!
//! A change writes the new key object, reads it back, and only then deletes the key objects that existed at its start.
//! After a crash at any step the old or the new passphrase works. Of two concurrent changes, the later write survives.

use crate::crypto::unlock::{REWRITE_ADVICE, no_key_object, read_keys};
use crate::crypto::{Credential, KeyObject};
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

    /// Makes `new` the only passphrase, without rewriting data, and replaces damaged or missing key objects. Returns
    /// warnings.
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
        let path = put_key(&*self.store, &self.layout, &key).await?;
        self.lock_like_newest(&path).await?;
        let (repository, mut warnings) = (self.lock_aware().await?, Vec::new());
        for (path, _) in old {
            if let Some(lock) = repository.lock_on(&path, &mut None).await? {
                warnings.push(format!(
                    "The old key object '{path}' is {lock}. Coffer no longer accepts its passphrase, but anyone who can read \
                     old object versions can use it until that version is deleted"
                ));
            }
            repository.delete(path, false).await?;
        }
        Ok(warnings)
    }
}
