//! Judges the files that were read to their end: their MD5, and whether each segment has its footer.
//!
//! The MD5 is computed on upload, so a segment that was already truncated on the backend's disk matches it. Encrypted
//! segments have no visible footer, so a missing one is reported only if other segments of the snapshot have theirs.

use super::reading::{Hashes, Reader, WRONG_MD5};
use super::snapshot::Snapshot;
use crate::native::finding::Fault;
use crate::native::task;
use coffer_stdx::Result;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const CONCURRENT_FILES: usize = 16;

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
    /// Reports a wrong MD5, and notes a segment's footer. Returns whether the file is intact.
    pub(crate) fn judge(&mut self, file: usize, hashes: &Hashes, segments: &mut Segments) -> bool {
        let listed = &self.listing.files[file];
        if !hashes.matches(listed.md5()) {
            self.report_file(Fault::Damaged, file, WRONG_MD5);
            return false;
        }
        if listed.stem().is_some_and(|stem| stem.ends_with(".dat")) {
            segments.note(file, hashes.has_footer);
        }
        true
    }

    /// Reports the segments without a footer, once all were seen.
    pub(crate) fn judge_segments(&mut self, mut segments: Segments) -> Footers {
        if segments.without_footer.is_empty() {
            return Footers::All;
        }
        segments.without_footer.retain(|file| segments.any_has_footer || self.listing.files[*file].bytes == 0);
        segments.without_footer.sort_unstable();
        for file in &segments.without_footer {
            let problem = "the segment has no footer: it was truncated before the upload, or is encrypted";
            self.report_file(Fault::Unknown, *file, problem);
        }
        if segments.without_footer.is_empty() { Footers::None } else { Footers::Some }
    }

    /// Hashes these files, in order.
    pub(crate) fn hash(
        &self,
        reader: &Reader,
        files: Vec<usize>,
    ) -> BoxStream<'static, Result<(usize, Result<Hashes>)>> {
        let (reader, listing) = (reader.clone(), Arc::clone(&self.listing));
        let hash = move |file: usize| {
            let (reader, listing) = (reader.clone(), Arc::clone(&listing));
            task::spawn(
                async move { Ok((file, async { reader.open_listed(&listing, file).await?.hashes().await }.await)) },
            )
        };
        stream::iter(files).map(hash).buffered(CONCURRENT_FILES).boxed()
    }

    /// Reads every file that has an MD5. Only an outage is an error.
    pub(crate) async fn check_contents(&mut self, reader: &Reader) -> Result<()> {
        reader.meter.begin(format!("reading {}", self.head.label), Some(self.listing.bytes()));
        let files = (0..self.listing.files.len()).filter(|file| self.listing.files[*file].md5().is_some()).collect();
        let (mut hashed, mut segments) = (self.hash(reader, files), Segments::default());
        while let Some((file, hashes)) = hashed.try_next().await? {
            match hashes {
                Ok(hashes) => _ = self.judge(file, &hashes, &mut segments),
                Err(error) if error.kind().is_transient() => return Err(error),
                Err(error) => self.report_file(Fault::Unknown, file, &error.to_string()),
            }
        }
        self.judge_segments(segments);
        Ok(())
    }
}
