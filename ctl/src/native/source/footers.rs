//! Decides whether a segment without a footer is truncated.
//!
//! The MD5 is computed on upload, so a segment that was already truncated on the backend's disk matches it. Encrypted
//! segments have no visible footer either. So a missing footer is reported if the snapshot has others, or if any snapshot of
//! the table has.

use super::repository::{Head, Source};
use super::snapshot::Snapshot;
use crate::native::finding::Fault;
use crate::native::format::tablet::SEGMENT_MAGIC;
use coffer_stdx::Result;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Vaults store this text, and it is how a later run recognises the finding.
pub(crate) const NO_FOOTER: &str = "the segment has no footer: it was truncated before the upload, or is encrypted";
pub(crate) const ENCRYPTION_ADVICE: &str = "If the cluster has turned encryption on, add --encrypted-segments";
/// How many segments of a table are sampled in each other snapshot.
const SAMPLES: usize = 8;

/// Which segments of a snapshot have a footer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Footers {
    All,
    Some,
    None,
}

/// The segments that were seen so far.
#[derive(Debug, Default)]
pub(crate) struct Segments {
    any_has_footer: bool,
    without_footer: Vec<usize>,
}

impl Segments {
    pub(crate) fn note(&mut self, file: usize, has_footer: bool) {
        self.any_has_footer |= has_footer;
        self.without_footer.extend((!has_footer).then_some(file));
    }
}

impl Snapshot {
    fn table_of(&self, file: usize) -> Option<&String> {
        Some(&self.owner(self.listing.folder_of(file).tablet()?)?.0.name)
    }
}

impl Source {
    /// Reports the segments without a footer, once all were seen. `plain` has tables that are known to have footers.
    pub(crate) async fn judge_segments(
        &self,
        snapshot: &mut Snapshot,
        segments: Segments,
        mut plain: BTreeSet<String>,
    ) -> Result<Footers> {
        let Segments { any_has_footer, mut without_footer } = segments;
        if without_footer.is_empty() {
            return Ok(Footers::All);
        }
        if !any_has_footer && !self.is_encrypted {
            plain.extend(self.tables_with_footers(&snapshot.backup.database).await?);
        }
        // An empty segment is reported first, because no option excuses it.
        without_footer.sort_unstable_by_key(|file| (snapshot.listing.files[*file].bytes > 0, *file));
        for file in without_footer {
            let is_plain = any_has_footer || snapshot.table_of(file).is_some_and(|table| plain.contains(table));
            if snapshot.listing.files[file].bytes == 0 {
                snapshot.report_file(Fault::Unknown, file, "the segment is empty");
            } else if is_plain && !self.is_encrypted {
                snapshot.report_file(Fault::Unknown, file, &format!("{NO_FOOTER}. {ENCRYPTION_ADVICE}"));
            }
        }
        Ok(if any_has_footer { Footers::Some } else { Footers::None })
    }

    /// Samples each snapshot of the database, once per command.
    async fn tables_with_footers(&self, database: &str) -> Result<BTreeSet<String>> {
        let mut sampled = self.plain_tables.lock().await;
        if !sampled.contains_key(database) {
            let mut tables = BTreeSet::new();
            for head in &self.heads {
                // A snapshot that cannot be read is reported by its own check.
                if let Err(error) = self.sample(head, database, &mut tables).await
                    && error.kind().is_transient()
                {
                    return Err(error);
                }
            }
            sampled.insert(database.to_owned(), tables);
        }
        Ok(sampled[database].clone())
    }

    async fn sample(&self, head: &Head, database: &str, plain: &mut BTreeSet<String>) -> Result<()> {
        let backup = self.backup_of(head).await?.filter(|backup| backup.database == database);
        if backup.is_none_or(|backup| backup.tables.iter().all(|table| plain.contains(&table.name))) {
            return Ok(());
        }
        let (snapshot, mut segments) = (self.scan(head).await?, BTreeMap::<_, Vec<usize>>::new());
        let (files, tail_bytes) = (&snapshot.listing.files, SEGMENT_MAGIC.len() as u64);
        for at in (0..files.len()).filter(|at| files[*at].name.has_extension(".dat") && files[*at].bytes >= tail_bytes)
        {
            snapshot.table_of(at).into_iter().for_each(|table| segments.entry(table).or_default().push(at));
        }
        for (table, all) in segments {
            let mut samples = all.iter().step_by(all.len().div_ceil(SAMPLES));
            while let Some(&at) = samples.next().filter(|_| !plain.contains(table)) {
                let (path, end) = (snapshot.listing.full_path(at), files[at].bytes);
                let tail: Vec<_> =
                    self.reader.store.get(&path, Some(end - tail_bytes..end)).await?.try_collect().await?;
                plain.extend((tail.concat() == SEGMENT_MAGIC).then(|| table.clone()));
            }
        }
        Ok(())
    }
}
