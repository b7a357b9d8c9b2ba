//! The part of [`Command`](crate::command::Command) for copies, restore drills, RESTORE ALL DATABASES and SET GLOBAL.

use super::protection::GlobalRestore;
use crate::catalog::copy::{CopyProgress, CopyResult, CopySpec};
use crate::catalog::drill::Drill;
use crate::catalog::job::JobError;
use crate::catalog::resilience::Takeover;
use crate::catalog::verify::{UnrecordedDamage, VerifySpec};
use coffer_proto::ids::JobId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ResilienceChange {
    CreateCopy(CopySpec),
    CopyProgress {
        job: JobId,
        progress: CopyProgress,
    },
    EndCopy {
        job: JobId,
        end: CopyEnd,
    },
    /// A retention pass over a schedule's copies in `target` has ended. `gone` are labels that it no longer has.
    CopiesRetained {
        schedule: String,
        target: String,
        gone: Vec<String>,
        error: Option<String>,
        retry: bool,
    },
    CreateDrill {
        spec: VerifySpec,
        drill: Drill,
    },
    DrillProgress {
        job: JobId,
        drill: Drill,
    },
    /// Restores a lost cluster's accounts and definitions. `takeovers` are by the ids of the new schedules.
    RecoverCluster {
        restore: GlobalRestore,
        takeovers: BTreeMap<String, Takeover>,
        predecessors: BTreeMap<String, u64>,
    },
    SetGlobalVariable {
        name: String,
        value: String,
    },
}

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
