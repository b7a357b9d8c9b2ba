//! Copies the batches of the log that the target lacks. They keep their names, so none is stored twice.

use crate::log::{BatchName, KEPT_DAYS, LASTING, day_of};
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};

/// A scheduled copy looks back until this many days in a row are complete in the target.
const COMPLETE_DAYS: usize = 2;
/// A scheduled copy leaves further days to the next one, so that a long log does not delay snapshots.
const MAX_SCHEDULED_BATCHES: usize = 2_000;

/// Copies the oldest day first, so that the days before a complete one are complete too.
pub(super) async fn bring(source: &Repository, target: &Repository, is_scheduled: bool) -> Result<()> {
    let mut days = source.log_days().await?;
    if days.is_empty() {
        return Ok(());
    }
    let present = BTreeSet::from_iter(target.log_days().await?);
    let oldest_kept = BTreeSet::from_iter(days.iter().chain(&present)).into_iter().nth_back(KEPT_DAYS - 1).cloned();
    days.retain(|day| oldest_kept.as_ref().is_none_or(|oldest| day >= oldest));
    let (today, mut complete, mut due) = (day_of(coffer_stdx::time::now_ms()), 0, Vec::new());
    while let Some(day) = days.pop() {
        if !is_scheduled || !present.contains(&day) || day >= today {
            due.push(day);
        } else if complete < COMPLETE_DAYS {
            complete += 1;
            if !differing(source, target, &day).await?.is_empty() {
                complete = 0;
                due.push(day);
            }
        }
    }
    due.push(LASTING.to_owned());
    let (mut count, mut damage) = (0, None);
    while let Some(day) = due.pop().filter(|_| !is_scheduled || count < MAX_SCHEDULED_BATCHES) {
        let batches = differing(source, target, &day).await?;
        count += batches.len();
        let found = concurrently(batches, |(name, exists)| copy(source, target, name, exists).boxed()).await?;
        damage = damage.or(found.into_iter().flatten().next());
    }
    source.check_there().await?;
    damage.map_or(Ok(()), Err)
}

/// The batches of a day that the target lacks or has with another size, each with whether it exists there.
async fn differing(source: &Repository, target: &Repository, day: &str) -> Result<Vec<(BatchName, bool)>> {
    let offered = source.log_batches(day).await?;
    if offered.is_empty() {
        return Ok(Vec::new());
    }
    let stored =
        BTreeMap::from_iter(target.log_batches(day).await?.into_iter().map(|name| (name.checksum, name.bytes)));
    let all = offered.into_iter().map(|name| (stored.get(&name.checksum), name));
    Ok(all.filter(|(bytes, name)| *bytes != Some(&name.bytes)).map(|(bytes, name)| (name, bytes.is_some())).collect())
}

/// Returns the damage, if the batch has any. The target then gets an empty object, which its readers report as a gap.
async fn copy(source: &Repository, target: &Repository, name: BatchName, exists: bool) -> Result<Option<Error>> {
    let path = format!("{}/{}", target.layout.root(), source.layout.below_root(&name.path));
    match source.batch_bytes(&name).await {
        Ok(None) => Ok(None),
        Ok(Some(bytes)) => {
            // The next copy skips a batch that has arrived, so only the marker shows that its lock is missing.
            let locks = target.object_lock.is_some() && target.lock_refusal().is_none();
            let marker = if locks { target.mark_rewrite(&path).await? } else { None };
            target.put_small(&path, bytes.to_vec()).await?;
            target.lock_record(&path, Vec::new()).await?;
            if let Some(marker) = marker {
                target.unmark_rewrite(marker).await?;
            }
            Ok(None)
        }
        Err(error) if error.kind() != ErrorKind::Corrupt => Err(error),
        Err(_) if exists => Ok(None),
        Err(damage) => target.put_small(&path, Vec::new()).await.map(|()| Some(damage)),
    }
}
