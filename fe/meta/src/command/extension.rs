//! The open part of [`Command`], to which new subjects are added.

use super::Command;
use super::backup_log::LogChange;
use super::copy::{ArchiveCopyStep, CopyEnd};
use super::evidence::EvidenceChange;
use super::long_jobs::JobChange;
use super::lost_tablets::{LostChange, SetAsideChange};
use super::migration::MigrationChange;
use super::note::Note;
use super::protection::GlobalRestore;
use crate::account::AccountName;
use crate::catalog::cluster_recovery::Takeover;
use crate::catalog::copy::{CopyProgress, CopySpec};
use crate::catalog::drill::Drill;
use crate::catalog::verify::VerifySpec;
use coffer_proto::ids::{DbId, JobId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A new subject gets one variant, which holds that subject's own open enum.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Extension {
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
    /// Sets the value that the account's sessions start with. `None` removes it.
    SetAccountVariable {
        account: AccountName,
        name: String,
        value: Option<String>,
    },
    /// `target` names the repository that the step concerns.
    ArchiveCopy {
        schedule: String,
        target: String,
        db: DbId,
        step: ArchiveCopyStep,
    },
    Log(LogChange),
    Lost(LostChange),
    Evidence(EvidenceChange),
    SetAside(SetAsideChange),
    Migration(MigrationChange),
    Note(Note),
    Job {
        job: JobId,
        change: JobChange,
    },
}

impl Extension {
    /// The command for this change at the leader's time.
    pub fn at(self, now_ms: u64) -> Command {
        Command::Resilience { change: Box::new(self), now_ms }
    }
}
