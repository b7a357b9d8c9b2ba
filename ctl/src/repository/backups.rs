//! Finds a backup of Doris or StarRocks in a vault.
//!
//! A backup is its source repository, its label and its info. The vault may have several copies of it, and gives a copy a
//! suffix if its label is taken.

use coffer_repo::layout::check_label;
use coffer_repo::{Listed, NATIVE_CLUSTER_PREFIX, Repository, SnapshotStatus};
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How much of a native label is kept when it cannot be the vault's label.
const MAX_STEM_CHARS: usize = 40;
pub(crate) const SUFFIX_DIGITS: usize = 8;

/// What a backup was called in its source, and what its check found when it was stored.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Native {
    pub(super) product: String,
    pub(super) label: String,
    pub(super) info: String,
    status: String,
    pub(super) problem: Option<String>,
    #[serde(skip_serializing)]
    pub(super) listing: String,
    #[serde(default)]
    whole: bool,
    #[serde(skip_deserializing)]
    pub(super) source: String,
    /// As in the info's name, in the cluster's time zone.
    #[serde(skip_deserializing)]
    pub(super) timestamp: String,
}

impl Native {
    pub(super) fn of(listed: &Listed) -> Option<Native> {
        let summary = listed.summary.as_ref()?;
        let native: Native = serde_json::from_str(summary.native_description()?).ok()?;
        let timestamp = native.info.trim_start_matches("__info_").split('.').next()?.to_owned();
        Some(Native { source: source_name(&summary.cluster_id).to_owned(), timestamp, ..native })
    }
}

/// The source repository's name, a colon, and digits that tell repositories of one name apart.
pub(crate) fn source_name(cluster_id: &str) -> &str {
    cluster_id.strip_prefix(NATIVE_CLUSTER_PREFIX).unwrap_or(cluster_id)
}

/// `wanted` is a [`source_name`], with or without its digits.
pub(crate) fn is_source(wanted: Option<&str>, cluster_id: &str) -> bool {
    let name = source_name(cluster_id);
    wanted.is_none_or(|wanted| wanted == name || name.rsplit_once(':').is_some_and(|(plain, _)| plain == wanted))
}

/// What precedes the suffix in the labels that a vault derives from a native one.
pub(crate) fn suffixed_label_start(label: &str) -> String {
    let valid = label.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' });
    valid.take(MAX_STEM_CHARS).chain(['-']).collect()
}

/// The label and the timestamp may be the source's or the vault's.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Choice<'a> {
    pub(crate) label: &'a str,
    pub(crate) timestamp: Option<&'a str>,
    pub(crate) source: Option<&'a str>,
}

/// The copies of the chosen backup, those without known damage first. Empty if no native snapshot matches.
pub(super) async fn copies(vault: &Repository, choice: Choice<'_>) -> Result<Vec<Listed>> {
    find(vault, choice, |a, b| (&a.source, &a.label, &a.info) == (&b.source, &b.label, &b.info)).await
}

/// Like [`copies`], for a reader: a folder that was copied to a second source has the same files.
pub(crate) async fn equal_copies(vault: &Repository, choice: Choice<'_>) -> Result<Vec<Listed>> {
    find(vault, choice, |a, b| (&a.label, &a.info) == (&b.label, &b.info)).await
}

async fn find(vault: &Repository, choice: Choice<'_>, is_same: fn(&Native, &Native) -> bool) -> Result<Vec<Listed>> {
    let Choice { label, timestamp, source } = choice;
    let mut family = family(vault, label).await?;
    let has_time = |time: &str| timestamp.is_none_or(|wanted| wanted == time);
    let is_meant = |(one, native): &(&Listed, Native)| {
        (native.label == label || one.entry.label == label)
            && (has_time(&native.timestamp) || has_time(&one.entry.timestamp))
            && one.summary.as_ref().is_some_and(|summary| is_source(source, &summary.cluster_id))
    };
    let mut meant = Vec::from_iter(family.iter().filter_map(|one| Some((one, Native::of(one)?))).filter(is_meant));
    // One backup's time in the cluster's time zone may be another's in UTC.
    if meant.iter().any(|(_, native)| has_time(&native.timestamp)) {
        meant.retain(|(_, native)| has_time(&native.timestamp));
    }
    let Some((_, first)) = meant.first() else { return Ok(Vec::new()) };
    // An unreadable snapshot of another time may have had this label too.
    let is_rival = |one: &&Listed| {
        (one.summary.is_none() || one.entry.label == label && Native::of(one).is_none())
            && has_time(&one.entry.timestamp)
            && meant.iter().all(|(copy, _)| copy.entry.timestamp != one.entry.timestamp)
    };
    let mut choices = BTreeSet::from_iter(
        family
            .iter()
            .filter(is_rival)
            .map(|one| format!("--snapshot {} --timestamp {}", one.entry.label, one.entry.timestamp)),
    );
    if !choices.is_empty() || meant.iter().any(|(_, other)| !is_same(first, other)) {
        choices.extend(meant.iter().map(|(one, native)| {
            format!("--timestamp {} --source {} (stored as {})", native.timestamp, native.source, one.entry.label)
        }));
        let choices = Vec::from_iter(choices).join("\n  ");
        return Err(Error::invalid(format!(
            "label '{label}' has several snapshots; choose with --timestamp or --source:\n  {choices}"
        )));
    }
    let (_, backup) = meant.swap_remove(0);
    if backup.label != label {
        family = self::family(vault, &backup.label).await?;
    }
    family.retain(|one| Native::of(one).is_some_and(|other| is_same(&backup, &other)));
    family.sort_by_key(|one| (one.health.damage().is_some(), one.entry.label != label));
    Ok(family)
}

/// The committed snapshots that have this label, or one that is derived from it.
pub(super) async fn family(vault: &Repository, label: &str) -> Result<Vec<Listed>> {
    let mut listed = with_incomplete(vault, label).await?;
    listed.retain(|one| one.entry.status != SnapshotStatus::Incomplete);
    Ok(listed)
}

async fn with_incomplete(vault: &Repository, label: &str) -> Result<Vec<Listed>> {
    let start = suffixed_label_start(label);
    let mut labels = vault.labels_starting_with(&start).await?;
    labels.retain(|other| other.len() == start.len() + SUFFIX_DIGITS && other != label);
    labels.extend(check_label(label).is_ok().then(|| label.to_owned()));
    labels.sort();
    vault.summaries(labels).await
}

/// The snapshots with an unreadable or lost info that may be further copies of `copy`. They are known only by their label and time.
pub(super) async fn unreadable_copies(vault: &Repository, copy: &Listed) -> Result<Vec<Listed>> {
    let Some(native) = Native::of(copy) else { return Ok(Vec::new()) };
    let mut family = with_incomplete(vault, &native.label).await?;
    family.retain(|one| one.summary.is_none() && one.entry.timestamp == copy.entry.timestamp);
    Ok(family)
}
