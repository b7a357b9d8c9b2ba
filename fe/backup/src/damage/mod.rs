//! What this cluster knows about damage: the repository's [verdict](coffer_repo::verdict), merged with the metadata.
//!
//! Damage is known in three places:
//!
//! | where | what | until |
//! |---|---|---|
//! | the repository's health record | what any cluster or tool has found and could store | a verification finds it gone, or its snapshot or segment is deleted |
//! | [`State::unrecorded_damage`] | what this cluster has met outside a verification, or could not store because the repository is full or READ ONLY; see [`remembered`] | a verification of this cluster has rechecked it |
//! | [`State::repository_health`] | the number of damaged snapshots and segments after this cluster's last verification | the next one |
//!
//! Every handle that the cluster opens carries the second, so its verdicts and listings include it. Findings of wrong rows
//! also outlive their snapshot, and concern its whole database; `repository::wrong_rows` has those rules.

pub(crate) mod remembered;
pub(crate) mod result;

use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::verify::UnrecordedDamage;
use coffer_fe_meta::command::{EvidenceChange, Extension};
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::preparatory;
use coffer_proto::ids::RepositoryId;
use coffer_repo::SnapshotId;
use coffer_repo::verdict::{Depth, Verdict, is_damage};
use coffer_repo::view::KnownDamage;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use remembered::Location;
use std::collections::BTreeSet;

const READ_ONLY_ADVICE: &str =
    "The repository is READ ONLY here, so first repair and verify it where it is writable, or with cofferctl";

/// Whether the snapshot exists, is being dropped or has lost its info. Costs one listing if it exists.
pub(crate) async fn presence(open: &coffer_repo::Repository, id: &SnapshotId) -> Result<Verdict> {
    within("the repository", open.verdict(id, Depth::Folder).boxed()).await
}

/// Returns `error` if it shows damage. Fails if the snapshot was dropped or the repository is unmounted, because its objects
/// are then missing without being damaged.
pub(crate) async fn shown_by<'e>(
    open: &coffer_repo::Repository,
    id: &SnapshotId,
    error: Option<&'e Error>,
) -> Result<Option<&'e Error>> {
    let Some(damage) = error.filter(|error| is_damage(error)) else { return Ok(None) };
    if !presence(open, id).await?.is_removed() {
        return Ok(Some(damage));
    }
    Err(Error::not_found(format!(
        "snapshot {id} does not exist any more, because it was removed while it was being read; see SHOW SNAPSHOT"
    )))
}

/// What is known of the damage in a repository as a whole.
pub(crate) enum InRepository {
    Nothing,
    /// With a sentence for the operator.
    Damage(String),
    /// The health record cannot be read, and may show damage.
    Unknown(Error),
}

impl InRepository {
    /// `recorded` is the result of a recent [`coffer_repo::Repository::known_damage`], if there is one.
    pub(crate) fn of(state: &State, repository: &Repository, recorded: Option<&Result<KnownDamage>>) -> InRepository {
        let (name, count) = (&repository.name, counted(state, repository.id));
        let damage = match recorded {
            _ if count > 0 => format!(
                "Damaged snapshots at the last verification of repository {name}: {count}. After you have repaired or dropped \
                 them, run VERIFY REPOSITORY `{name}`"
            ),
            _ if state.unrecorded_damage.contains_key(&repository.id) => {
                format!("A job found damage; run VERIFY REPOSITORY `{name}`")
            }
            None => return InRepository::Nothing,
            Some(Ok(KnownDamage::Snapshot(id))) => format!(
                "Snapshot {id} in repository {name} is damaged, and others may be; run VERIFY REPOSITORY `{name}`"
            ),
            Some(Ok(KnownDamage::Forgotten(error))) if error.kind() == ErrorKind::Corrupt => format!(
                "The verification results of repository {name} are damaged, so they may hide other damage. Hold the \
                 snapshots that you need, then run VERIFY REPOSITORY `{name}`"
            ),
            Some(Ok(KnownDamage::Forgotten(error)) | Err(error)) => return InRepository::Unknown(error.clone()),
            Some(Ok(_)) => {
                format!(
                    "Archived changes in repository {name} are damaged; run VERIFY REPOSITORY `{name}`, and see SHOW ARCHIVE"
                )
            }
        };
        InRepository::Damage(if repository.read_only { format!("{damage}. {READ_ONLY_ADVICE}") } else { damage })
    }
}

fn counted(state: &State, repository: RepositoryId) -> u64 {
    state.repository_health.get(&repository).map_or(0, |health| health.damaged_snapshots)
}

/// What the metadata says about a repository's archive.
#[derive(PartialEq, Eq)]
pub(crate) enum InArchive {
    Nothing,
    /// There may be damage, and a listing of the archive shows in which segments.
    Listed,
    /// There may be damage that the repository does not record, in any segment.
    Anywhere,
}

impl InArchive {
    pub(crate) fn of(state: &State, repository: RepositoryId) -> InArchive {
        match state.unrecorded_damage.get(&repository) {
            Some(all) if all.iter().any(|one| Location::of(one) == Location::Unknown) => InArchive::Anywhere,
            None if counted(state, repository) == 0 => InArchive::Nothing,
            _ => InArchive::Listed,
        }
    }
}

/// Makes health report damage without naming its snapshots. If the damage `is_stored` in the repository, any verification
/// takes over the report. Otherwise only VERIFY REPOSITORY does.
pub(crate) async fn report_in_health(context: &Context, repository: RepositoryId, is_stored: bool) -> Result<()> {
    // With full storage, every listing finds the damage again. Its entries must not displace those that name a pack.
    if context.meta.view(|state| InArchive::of(state, repository) == InArchive::Anywhere) {
        return Ok(());
    }
    remember(context, repository, vec![remembered::without_location(is_stored)]).await
}

/// Logs damage that no job has found, so that health reports it and backups avoid it until a verification has rechecked it.
pub(crate) async fn remember(context: &Context, repository: RepositoryId, found: Vec<UnrecordedDamage>) -> Result<()> {
    if found.is_empty() || context.meta.view(|state| state.rules < CLAIMS) {
        return Ok(());
    }
    preparatory(context.propose(Extension::Evidence(EvidenceChange::Damage { repository, found }))).await.map(drop)
}

/// Withdraws the unrecorded damage to the packs of these snapshots that have been put back. Stops at the first that has not.
pub(crate) async fn recheck_packs(
    context: &Context,
    repository: &Repository,
    labels: &BTreeSet<&String>,
) -> Result<()> {
    let known = context
        .meta
        .view(|state| state.unrecorded_damage.get(&repository.id).filter(|_| state.rules >= CLAIMS).cloned());
    let (mut known, mut withdrawn) = (known.unwrap_or_default(), Vec::new());
    known.retain(|one| one.pack.is_some() && matches!(&one.labels[..], [label] if labels.contains(label)));
    if known.is_empty() {
        return Ok(());
    }
    let open = within("the repository", context.open(repository)).await?;
    for one in known {
        let pack = one.pack.as_deref().unwrap_or_default().parse()?;
        if !within("the repository", open.has_intact_pack(&one.labels[0], pack)).await.unwrap_or(false) {
            break;
        }
        withdrawn.push(one);
    }
    if !withdrawn.is_empty() {
        context.propose(Extension::Evidence(EvidenceChange::Intact { repository: repository.id, withdrawn })).await?;
    }
    Ok(())
}
