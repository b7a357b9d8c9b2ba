//! The unchanged partitions that a backup carries over from its bases, without any work on backends. Pure.

use coffer_fe_meta::catalog::job::{ManifestPart, UploadPart};
use coffer_fe_meta::command::Counts;
use coffer_proto::ids::BackendId;
use coffer_repo::Totals;
use std::collections::HashSet;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Carried {
    pub(crate) partitions: HashSet<u64>,
    pub(crate) totals: Totals,
    /// Whether the bases are still being read. They may turn out to lack some of the partitions.
    pub(crate) is_tentative: bool,
}

impl Carried {
    pub(crate) fn added_to(&self, linked: Counts) -> Counts {
        let Totals { bytes, files, rows, .. } = self.totals;
        Counts { bytes: linked.bytes + bytes, files: linked.files + files, rows: linked.rows + rows, ..linked }
    }

    /// The totals as the finished upload number 0, which has no backend and no object. In the job's record it survives
    /// a failover, and counts towards progress like any other part.
    pub(crate) fn as_part(&self) -> Option<(u32, UploadPart)> {
        let Totals { bytes, files, tablets, .. } = self.totals;
        let done =
            ManifestPart { name: String::new(), bytes: 0, tablets, data_bytes: bytes, reused_bytes: bytes, files };
        (tablets > 0).then(|| (0, UploadPart { backend: BackendId(0), tablets: Vec::new(), done: Some(done) }))
    }
}

/// Whether a backend wrote this part, rather than [`Carried::as_part`].
pub(crate) fn is_uploaded(part: &ManifestPart) -> bool {
    !part.name.is_empty()
}
