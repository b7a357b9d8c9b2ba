//! How a COPY job ends.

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
