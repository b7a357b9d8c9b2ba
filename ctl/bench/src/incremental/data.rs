//! The measured table. Its rows are wide and random: they are cheap to load, and no tool can deduplicate them.

use super::stage::{DATABASE, Stage, TABLE};
use crate::cli::Size;
use crate::common;
use crate::rows::{self, Rows};
use coffer_ctl::cluster::state::Role;
use coffer_stdx::Result;
use indicatif::ProgressBar;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Create the table with a replica on every backend.
pub(super) async fn create(stage: &mut Stage<'_>, model: &str, partitions: u32, buckets: u32) -> Result<()> {
    let replicas = stage.state.of_role(Role::Backend).count();
    let statement = rows::create_with(&format!("{DATABASE}.{TABLE}"), partitions, buckets, model, replicas);
    stage.session.query(&statement).await.map(|_| ())
}

/// Create the table and load about `size` bytes with consecutive ids from 0; returns the number of rows.
pub(super) async fn create_filled(stage: &mut Stage<'_>, model: &str, size: Size) -> Result<u64> {
    let buckets = stage.args.buckets;
    create(stage, model, 1, buckets).await?;
    let count = size.0 / rows::WIDE_ROW_BYTES;
    for first in (0..count).step_by(rows::MAX_WIDE_ROWS_PER_LOAD as usize) {
        load_ids(stage, (first..count.min(first + rows::MAX_WIDE_ROWS_PER_LOAD)).collect()).await?;
    }
    common::wait_for_stable_memory(stage.state).await;
    Ok(count)
}

/// Load a new payload for each id.
pub(super) async fn load_ids(stage: &mut Stage<'_>, ids: Vec<u64>) -> Result<()> {
    load(stage, 1, ids.len() as u64, ids).await
}

/// Load rows with random ids into each partition.
pub(super) async fn append(stage: &mut Stage<'_>, partitions: u32, per_partition: u64) -> Result<()> {
    load(stage, partitions, per_partition, Vec::new()).await
}

async fn load(stage: &mut Stage<'_>, partitions: u32, per_partition: u64, ids: Vec<u64>) -> Result<()> {
    stage.loads += 1;
    let rows = Rows { partitions, per_partition, payload: stage.payload_chars, seed: stage.loads };
    let (label, bar) = (format!("load_{}", stage.loads), ProgressBar::hidden());
    stage.loader.load_rows(TABLE, &label, &bar, move |give| Ok(rows.write_with_ids(ids.into_iter(), give))).await?;
    Ok(())
}

/// A random sample of about `percent` of the ids below `count`.
pub(super) fn sample(count: u64, percent: u64, seed: u64) -> Vec<u64> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    (0..count).filter(|id| hasher.hash_one((seed, *id)) % 100 < percent).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_repeatable_and_independent() {
        let (one, two) = (sample(20_000, 5, 1), sample(20_000, 5, 2));
        assert_eq!(one, sample(20_000, 5, 1));
        assert!((850..1_150).contains(&one.len()), "{}", one.len());
        assert!(one.iter().filter(|id| two.contains(id)).count() < 100);
    }

    #[test]
    fn rows_get_the_given_ids() {
        let mut text = Vec::new();
        let rows = Rows { partitions: 1, per_partition: 2, payload: 0, seed: 1 };
        rows.write_with_ids([7, 9].into_iter(), &mut |piece| {
            text.extend_from_slice(&piece);
            true
        });
        assert_eq!(text, b"0|7|\n0|9|\n");
    }
}
