//! Finds the snapshot that the options name.

use super::backups::{self, Choice};
use crate::cli::ShowArgs;
use coffer_repo::{Listed, Repository, SnapshotInfo, SnapshotMeta, SnapshotStatus};
use coffer_stdx::{Error, ErrorKind, Result};

pub(super) fn choice(args: &ShowArgs) -> Choice<'_> {
    Choice { label: &args.snapshot, timestamp: args.timestamp.as_deref(), source: args.source.as_deref() }
}

/// The copies of a native backup, or else the committed snapshots with this label and timestamp. Fails if there are none.
/// The snapshots may be damaged.
pub(super) async fn matching(repository: &Repository, choice: Choice<'_>) -> Result<Vec<Listed>> {
    let (Choice { label, timestamp, source }, copies) = (choice, backups::copies(repository, choice).await?);
    if !copies.is_empty() {
        return Ok(copies);
    }
    if let Some(source) = source {
        return Err(Error::invalid(format!(
            "there is no such snapshot '{label}' from source '{source}'; see `cofferctl repository list`"
        )));
    }
    let (mut found, strays) = repository.overview(Some(label)).await?;
    found.retain(|Listed { entry, .. }| {
        entry.status != SnapshotStatus::Incomplete && timestamp.is_none_or(|wanted| wanted == entry.timestamp)
    });
    if found.is_empty() {
        if let Some(stray) = strays.first() {
            return Err(Error::corrupt(format!("cannot read '{}': {}", stray.path, stray.problem)));
        }
        let (name, of) = (&repository.info().name, timestamp.map(|time| format!(" of {time}")).unwrap_or_default());
        return Err(Error::invalid(format!(
            "repository '{name}' has no snapshot '{label}'{of}, or it is incomplete; see `cofferctl repository list`"
        )));
    }
    Ok(found)
}

/// The single snapshot that the options select, or the copies of the single native backup.
pub(super) async fn only(repository: &Repository, args: &ShowArgs) -> Result<Vec<Listed>> {
    let found = matching(repository, choice(args)).await?;
    if found.len() > 1 && backups::Native::of(&found[0]).is_none() {
        let times: Vec<&str> = found.iter().map(|listed| listed.entry.timestamp.as_str()).collect();
        let (label, times) = (&args.snapshot, times.join(", "));
        return Err(Error::invalid(format!("label '{label}' has several snapshots; choose with --timestamp: {times}")));
    }
    Ok(found)
}

/// The copy that has `label` in the repository, or else the best.
pub(super) fn named(mut copies: Vec<Listed>, label: &str) -> Listed {
    copies.swap_remove(copies.iter().position(|one| one.entry.label == label).unwrap_or(0))
}

/// Like [`only`], with the snapshot's info.
pub(super) async fn find(repository: &Repository, args: &ShowArgs) -> Result<(Listed, SnapshotInfo)> {
    let listed = named(only(repository, args).await?, &args.snapshot);
    let id = coffer_repo::SnapshotId::new(&listed.entry.label, &listed.entry.timestamp)?;
    Ok((listed, repository.read_info(&id).await?))
}

/// The tables and views of a snapshot. A missing metadata object is reported as `Corrupt`.
pub(super) async fn meta(repository: &Repository, info: &SnapshotInfo) -> Result<SnapshotMeta> {
    repository.read_meta(info).await.map_err(|error| match error.kind() {
        ErrorKind::NotFound => Error::corrupt(format!("snapshot '{}' is damaged: {error}", info.label)),
        _ => error,
    })
}
