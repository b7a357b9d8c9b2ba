//! Judges the files that were read to their end.

use super::footers::Segments;
use super::reading::{Hashes, Reader, WRONG_MD5};
use super::snapshot::Snapshot;
use crate::native::finding::Fault;
use crate::native::task;
use coffer_stdx::Result;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;

const CONCURRENT_FILES: usize = 16;

impl Snapshot {
    /// Reports a wrong MD5, and notes a segment's footer. Returns whether the file is intact.
    pub(crate) fn judge(&mut self, file: usize, hashes: &Hashes, segments: &mut Segments) -> bool {
        let listed = &self.listing.files[file];
        if !hashes.matches(listed.md5()) {
            self.report_file(Fault::Damaged, file, WRONG_MD5);
            return false;
        }
        if listed.name.has_extension(".dat") {
            segments.note(file, hashes.has_footer);
        }
        true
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
            task::spawn(async move { Ok((file, reader.hashes(&listing, file).await)) })
        };
        stream::iter(files).map(hash).buffered(CONCURRENT_FILES).boxed()
    }

    /// Reads every file that has an MD5. Only an outage is an error.
    pub(crate) async fn check_contents(&mut self, reader: &Reader) -> Result<Segments> {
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
        Ok(segments)
    }
}
