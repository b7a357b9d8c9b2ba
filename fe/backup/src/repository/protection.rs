//! The encryption and Object Lock properties of CREATE and ALTER REPOSITORY.

use super::exposure::IN_GLOBAL_SNAPSHOTS;
use coffer_fe_cluster::protection::{
    CIPHER, KEY_FILE, LOCK_MODE, LOCK_RETENTION, MASTER_KEY, PASSPHRASE, is_protection_property, object_lock,
};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Properties;
use coffer_repo::Credential;
use coffer_stdx::secret::MASK;
use std::path::PathBuf;

const KNOWN: [&str; 5] = [PASSPHRASE, KEY_FILE, IN_GLOBAL_SNAPSHOTS, LOCK_RETENTION, LOCK_MODE];

/// Rejects misspelt property names, which HDFS would ignore, leaving the data unencrypted. Also rejects names that an
/// older frontend would misread.
pub(super) fn check_names(state: &State, properties: &Properties) -> Result<()> {
    let is_meant = |name: &&String| is_protection_property(name) || name.to_ascii_lowercase().contains("passphrase");
    for name in properties.keys().filter(is_meant) {
        if !KNOWN.contains(&name.as_str()) {
            return Err(Error::invalid(format!("property '{name}' is unknown; use one of {}", KNOWN.join(", "))));
        }
        // A leader of an earlier release would accept the property, and still store the key.
        let needed =
            if name == IN_GLOBAL_SNAPSHOTS { feature_version::LIFE_CYCLE } else { feature_version::PROTECTION };
        if state.rules < needed {
            return Err(Error::not_supported(format!(
                "property {name} needs every frontend to be upgraded: SHOW FRONTENDS lists their versions"
            )));
        }
    }
    Ok(())
}

/// Removes the passphrase from `properties`, or reads the key file. The key file's path stays in `properties`.
pub(super) async fn take_credential(properties: &mut Properties) -> Result<Credential> {
    match (properties.remove(PASSPHRASE), properties.get(KEY_FILE)) {
        (None, None) => Ok(Credential::None),
        (Some(_), Some(_)) => Err(Error::invalid(format!("give either {PASSPHRASE} or {KEY_FILE}, not both"))),
        (Some(text), None) if text.is_empty() => Err(Error::invalid(format!(
            "{PASSPHRASE} cannot be empty, and encryption cannot be turned off: create a new repository without it"
        ))),
        (Some(text), None) if text == MASK => Err(Error::invalid(format!(
            "{PASSPHRASE} is '{MASK}', the mask that SHOW CREATE REPOSITORY prints: give the real passphrase"
        ))),
        (Some(text), None) => Ok(Credential::passphrase(&text)),
        (None, Some(path)) => {
            let path = PathBuf::from(path);
            if !path.is_absolute() {
                return Err(Error::invalid(format!("{KEY_FILE} must be an absolute path on the leading frontend")));
            }
            let read = tokio::task::spawn_blocking(move || Credential::key_file(&path)).await;
            read.map_err(|error| Error::bug(format!("read {KEY_FILE}: {error}")))?
        }
    }
}

/// A warning if the passphrase or key file contains characters that are easily overlooked.
pub(super) fn typing_warning(properties: &Properties, credential: &Credential) -> Option<String> {
    let hazard = credential.typing_hazard()?;
    let Some(path) = properties.get(KEY_FILE) else {
        return Some(format!("The passphrase {hazard}, and every byte of it counts. Record it exactly like that"));
    };
    Some(format!(
        "The content of the key file '{path}' {hazard}, and every byte of it counts. Keep an exact copy of the file, because \
         typing the text as it looks may not unlock the repository"
    ))
}

/// Checks the value of [`IN_GLOBAL_SNAPSHOTS`], which needs an encrypted repository.
pub(super) fn check_exposure(properties: &Properties, is_encrypted: bool) -> Result<()> {
    match properties.get(IN_GLOBAL_SNAPSHOTS).map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("") => Ok(()),
        Some("true" | "false") if is_encrypted => Ok(()),
        Some("true" | "false") => Err(Error::invalid(format!(
            "{IN_GLOBAL_SNAPSHOTS} has no effect, because the repository is not encrypted; omit it"
        ))),
        Some(value) => Err(Error::invalid(format!("Invalid {IN_GLOBAL_SNAPSHOTS}: '{value}'; use true or false"))),
    }
}

/// Checks that the Object Lock properties are valid and that the location supports them.
pub(super) fn check_lock(repository: &Repository) -> Result<()> {
    let is_azure = coffer_store::azure::serves(&repository.location, &repository.properties);
    if is_azure && object_lock(&repository.properties)?.is_some() {
        return Err(Error::not_supported(format!(
            "{LOCK_RETENTION} is not supported on Azure Blob Storage; omit it, or use an S3 bucket"
        )));
    }
    let scheme = repository.location.split_once("://").map_or("", |(scheme, _)| scheme);
    if object_lock(&repository.properties)?.is_some() && !coffer_store::s3::SCHEMES.contains(&scheme) {
        return Err(Error::not_supported(format!(
            "{LOCK_RETENTION} needs an S3 location, not '{}'",
            repository.location
        )));
    }
    Ok(())
}

/// Replaces the stored master key with a masked passphrase property, for display.
pub fn hide_master_key(properties: &mut Properties) {
    properties.remove(MASTER_KEY);
    if properties.remove(CIPHER).is_some() && !properties.contains_key(KEY_FILE) {
        properties.insert(PASSPHRASE.to_owned(), MASK.to_owned());
    }
}
