//! Background management of the metadata key: creates one for a new cluster, loads one that was copied here, and on the
//! leader encrypts secrets that an older version stored in plain text, and re-encrypts those of notifications after a key
//! rotation.
//!
//! Nothing waits for this. After a crash, the remaining plain properties are encrypted at the next start. The plain
//! text stays in the log until the next snapshot.

use crate::backends::Backends;
use crate::keyring::{Keyring, is_plain_secret};
use coffer_fe_meta::command::{AlteredRepository, Command, NotificationChange};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_raft::{FIRST_NODE, Meta, NodeId};
use coffer_stdx::shutdown::Shutdown;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Loads the key. If there is none and no secret is encrypted yet, a leader that is the cluster's first or only
/// frontend creates it. Any other frontend waits for the operator to copy it, so that a cluster has only one key.
pub fn begin(meta: &Meta, keyring: &Keyring) -> Result<()> {
    if keyring.load()? || !meta.leadership().borrow().leading || lacks_a_key(meta, keyring) {
        return Ok(());
    }
    let frontends = meta.view(|state| state.frontends.len());
    if makes_a_key(meta.node_id(), frontends) { keyring.create() } else { Ok(()) }
}

/// Whether a frontend creates a key when it is the leader and finds none.
fn makes_a_key(node: NodeId, frontends: usize) -> bool {
    node == FIRST_NODE || frontends <= 1
}

/// Whether any secret is encrypted with a key that this frontend lacks.
fn lacks_a_key(meta: &Meta, keyring: &Keyring) -> bool {
    meta.view(|state| {
        let of_repositories = state.repositories.values().map(|one| &one.properties);
        let mut sealed = of_repositories.chain(state.notifications.hooks.values().map(|hook| &hook.secrets));
        sealed.any(|properties| keyring.lacks_key_of(properties))
    })
}

/// Loads a key that was copied here and encrypts plain-text secrets, until shutdown.
pub async fn follow(meta: Meta, backends: Backends, shutdown: Shutdown) {
    let mut said = false;
    while !shutdown.is_begun() {
        match check_keys(&meta, backends.keyring()).await {
            Ok(()) => said = false,
            Err(error) if !said => {
                tracing::warn!(%error, "secrets of repositories");
                said = true;
            }
            Err(_) => {}
        }
        meta.complain(missing_key_warning(&meta, backends.keyring()));
        tokio::select! {
            () = shutdown.begun() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Why this frontend, as leader, could not use or create repositories with secrets; empty if it could. Every frontend
/// except the key's creator reports this in advance, while there is still time to copy the key.
fn missing_key_warning(meta: &Meta, keyring: &Keyring) -> String {
    let frontends = meta.view(|state| state.frontends.len());
    let waits = || !makes_a_key(meta.node_id(), frontends) && !keyring.is_ready() && !keyring.load().unwrap_or(false);
    match lacks_a_key(meta, keyring) || waits() {
        true => format!("it has no metadata key for repository secrets: {}", keyring.advice()),
        false => String::new(),
    }
}

async fn check_keys(meta: &Meta, keyring: &Keyring) -> Result<()> {
    let mut lacks = lacks_a_key(meta, keyring);
    if lacks {
        lacks = !keyring.load()? || lacks_a_key(meta, keyring);
    }
    if lacks {
        let advice = keyring.advice();
        return Err(Error::not_found(format!(
            "this frontend lacks the key for the encrypted secrets in the metadata: {advice}"
        )));
    }
    seal_plain_secrets(meta, keyring).await
}

async fn seal_plain_secrets(meta: &Meta, keyring: &Keyring) -> Result<()> {
    if !meta.leadership().borrow().leading {
        return Ok(());
    }
    if !keyring.is_ready() {
        begin(meta, keyring)?;
    }
    if !keyring.is_ready() {
        let advice = keyring.advice();
        return Err(Error::not_found(format!("this frontend has no metadata key: {advice}")));
    }
    for change in meta.view(plain) {
        let properties = keyring.seal(&change.properties)?;
        let repository = change.repository;
        meta.propose(Command::AlterRepository(AlteredRepository { properties, ..change })).await?;
        tracing::info!(%repository, "encrypted the secrets that an older version stored in plain text");
    }
    reseal_notifications(meta, keyring).await
}

/// Encrypts the secrets of notifications with the newest key, since no statement sets them again.
async fn reseal_notifications(meta: &Meta, keyring: &Keyring) -> Result<()> {
    let hooks = meta.view(|state| state.notifications.hooks.clone());
    for hook in hooks.values().filter(|hook| keyring.has_older_key(&hook.secrets)) {
        let secrets = keyring.seal(&keyring.open(&hook.secrets)?)?;
        meta.propose(Command::Notification(NotificationChange::Reseal { id: hook.id.clone(), secrets })).await?;
        tracing::info!(notification = hook.name, "encrypted the secrets of a notification with the new metadata key");
    }
    Ok(())
}

/// The plain-text secrets of each repository that has any.
fn plain(state: &State) -> Vec<AlteredRepository> {
    let of = state.repositories.values().map(|one| AlteredRepository {
        repository: one.id,
        properties: one.properties.clone().into_iter().filter(|(name, value)| is_plain_secret(name, value)).collect(),
        limits: Default::default(),
    });
    of.filter(|change| !change.properties.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::cluster::Access;
    use coffer_fe_meta::command::NewRepository;
    use std::collections::BTreeMap;

    #[tokio::test]
    async fn plain_text_secrets_of_an_older_version_are_sealed() {
        let meta = Meta::in_memory();
        let pairs = [("s3.secret_key", "hunter2"), ("s3.region", "x")];
        let properties: BTreeMap<String, String> =
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let new = NewRepository {
            name: "r".to_owned(),
            remote_name: "r".to_owned(),
            read_only: false,
            access: Access::S3,
            location: "s3://b".to_owned(),
            properties: properties.clone(),
            now_ms: 1,
            limits: None,
        };
        meta.propose(Command::CreateRepository(new)).await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let [kept, other] = ["metadata.key", "other.key"].map(|name| dir.path().join(name));
        let keyring = Keyring::at(kept.clone());
        assert_eq!(meta.view(plain).len(), 1);
        seal_plain_secrets(&meta, &keyring).await.unwrap();
        let now = meta.view(|state| state.find_repository("r").unwrap().clone());
        assert!(meta.view(plain).is_empty() && now.limits.is_none());
        assert_eq!((now.properties["s3.region"].as_str(), keyring.open(&now.properties).unwrap()), ("x", properties));
        let lost = Keyring::at(other.clone());
        let told = check_keys(&meta, &lost).await.unwrap_err();
        assert!(!lost.is_ready() && told.message().contains("other.key"), "a new key would open nothing: {told}");
        assert!(
            missing_key_warning(&meta, &lost).contains("other.key") && missing_key_warning(&meta, &keyring).is_empty()
        );
        std::fs::copy(kept, other).unwrap();
        check_keys(&meta, &lost).await.unwrap();
        assert!(lost.is_ready(), "a key that is copied is read");
    }

    #[tokio::test]
    async fn notifications_follow_a_key_rotation() {
        let (meta, dir) = (Meta::in_memory(), tempfile::tempdir().unwrap());
        meta.propose(Command::UseRules { rules: coffer_fe_meta::feature_version::KNOWN }).await.unwrap();
        let [old, new] = ["old.key", "new.key"].map(|name| Keyring::at(dir.path().join(name)));
        old.create().and_then(|()| new.create()).unwrap();
        let plain = BTreeMap::from([("secret".to_owned(), "hunter2".to_owned())]);
        let (id, secrets, events) = (String::new(), old.seal(&plain).unwrap(), Default::default());
        let create =
            NotificationChange::Create { name: id.clone(), origin: id.clone(), id, secrets, events, now_ms: 1 };
        meta.propose(Command::Notification(create)).await.unwrap();
        assert!(lacks_a_key(&meta, &new));
        let both = Keyring::at(dir.path().join("new.key")).or_at(dir.path().join("old.key"));
        check_keys(&meta, &both).await.unwrap();
        assert_eq!(meta.view(|state| new.open(&state.notifications.find("").unwrap().secrets)), Ok(plain));
    }

    #[test]
    fn a_cluster_has_one_key_regardless_of_the_first_leader() {
        assert!(makes_a_key(FIRST_NODE, 1) && makes_a_key(FIRST_NODE, 3) && makes_a_key(4, 1));
        assert!(!makes_a_key(2, 3), "it waits for a copy");
    }
}
