//! How a COPY job ends, and the steps of the archive's copy.

use crate::catalog::archive::OpenSegment;
use crate::catalog::copy::CopyResult;
use crate::catalog::job::JobError;
use crate::catalog::verify::UnrecordedDamage;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyEnd {
    pub result: Option<CopyResult>,
    pub error: Option<JobError>,
    /// For a schedule's job: the timestamps of the snapshots that the target now has, by label.
    pub copied: BTreeMap<String, String>,
    /// For a schedule's job: the labels that were dropped from the source, and that no database depends on.
    pub skipped: BTreeSet<String>,
    /// What the job found in the source.
    pub damage: Vec<UnrecordedDamage>,
}

/// The result of an attempt to bring a database's archive to a schedule's second repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ArchiveCopyStep {
    Reached(OpenSegment),
    Failed(String),
    /// The archive has ended, and no snapshot that leads to it will be copied any more.
    Abandoned,
}
