//! The state file of a migration, and the choice of the next action.
//!
//! Each step is recorded before its statement is sent. After a crash in between, the next run looks for the job before
//! it resends the statement: only a complete backup occupies a label, and a restore unknown to the cluster never
//! started. The file is replaced atomically.

use super::compare::Columns;
use super::plan::{Partitions, Plan, Request};
use super::snapshot::PartitionVersions;
use crate::sql::Row;
use coffer_stdx::{Error, Result, fsx};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// Format version of the state file.
const FORMAT: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Step {
    /// BACKUP was or is about to be sent.
    BackingUp,
    /// The snapshot is complete.
    BackedUp,
    /// RESTORE was or is about to be sent.
    Restoring,
    /// The target has the tables.
    Restored,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct JobStats {
    pub(super) bytes: u64,
    /// Row count; backups only.
    pub(super) rows: u64,
    /// Duration of the job in whole seconds, by its cluster's clock.
    pub(super) seconds: f64,
    /// The job's warnings; usually empty.
    #[serde(default)]
    pub(super) warnings: String,
}

impl JobStats {
    pub(super) fn of(row: &Row) -> JobStats {
        let number = |column: &str| row.get(column).parse::<u64>().unwrap_or(0);
        let time = |column: &str| row.get(column).parse::<jiff::civil::DateTime>().ok();
        let times = time("CreateTime").zip(time("FinishedTime"));
        let seconds = times.map_or(0.0, |(begun, ended)| ended.duration_since(begun).as_secs_f64().max(0.0));
        let warnings = Some(row.get("Warnings")).filter(|text| *text != "NULL").unwrap_or_default().to_owned();
        JobStats { bytes: number("BytesTotal"), rows: number("Rows"), seconds, warnings }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TableBeforeBackup {
    pub(super) columns: Columns,
    pub(super) partitions: Partitions,
}

/// The contents of the state file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct State {
    format: u32,
    pub(super) request: Request,
    pub(super) label: String,
    pub(super) tables: Vec<String>,
    /// View definitions before the backup, by name.
    #[serde(default)]
    pub(super) views: BTreeMap<String, String>,
    pub(super) step: Step,
    #[serde(default)]
    pub(super) timestamp: Option<String>,
    #[serde(default)]
    pub(super) backup: Option<JobStats>,
    #[serde(default)]
    pub(super) restore: Option<JobStats>,
    #[serde(default)]
    pub(super) before: BTreeMap<String, TableBeforeBackup>,
    /// The snapshot's partitions by table; recorded after the restore.
    #[serde(default)]
    pub(super) snapshot: BTreeMap<String, PartitionVersions>,
}

impl State {
    pub(super) fn new(request: Request, label: String, plan: &Plan) -> State {
        State {
            format: FORMAT,
            request,
            label,
            tables: plan.tables.clone(),
            views: plan.views.clone(),
            step: Step::BackingUp,
            timestamp: None,
            backup: None,
            restore: None,
            before: BTreeMap::new(),
            snapshot: BTreeMap::new(),
        }
    }

    pub(super) fn load(path: &Path) -> Result<Option<State>> {
        let text = match std::fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::invalid(format!("read {}: {error}", path.display()))),
        };
        let state: State = serde_json::from_str(&text)
            .map_err(|error| Error::corrupt(format!("{} is no state of a migration: {error}", path.display())))?;
        if state.format > FORMAT {
            return Err(Error::not_supported(format!("{} was written by a newer cofferctl", path.display())));
        }
        // Format 1 needs no conversion: it only lacks `snapshot`, which the migration fetches when it is empty.
        Ok(Some(State { format: FORMAT, ..state }))
    }

    /// The tables to migrate, excluding views.
    pub(super) fn base_tables(&self) -> Vec<String> {
        self.tables.iter().filter(|name| !self.views.contains_key(*name)).cloned().collect()
    }

    /// Change the restore properties. Fails if the target has already accepted a restore with the old ones.
    pub(super) fn set_restore_properties(&mut self, properties: &[(String, String)], seen: JobStatus) -> Result<()> {
        if self.step == Step::Restored || matches!(seen, JobStatus::Running | JobStatus::Finished) {
            let old = self.request.restore_properties.iter().map(|(key, value)| format!("{key}={value}"));
            return Err(Error::invalid(format!(
                "the target has accepted restore {} with properties [{}]: give --restore-property as then",
                self.label,
                old.collect::<Vec<_>>().join(", ")
            )));
        }
        self.request.restore_properties = properties.to_vec();
        Ok(())
    }

    /// Fail unless the request is for the same migration, ignoring the restore properties.
    pub(super) fn check_same_migration(&self, request: &Request, label: Option<&str>, path: &Path) -> Result<()> {
        let request = Request { restore_properties: self.request.restore_properties.clone(), ..request.clone() };
        if self.request == request && label.is_none_or(|label| label == self.label) {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "{} is of another migration ({}.{} from {} to {}, tables {}): name another directory with --dir",
            path.display(),
            self.request.database,
            self.label,
            self.request.from,
            self.request.to,
            self.tables.join(", ")
        )))
    }

    pub(super) fn save(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_string_pretty(self).map_err(|error| Error::bug(format!("state: {error}")))?;
        fsx::write_durably(path, text.as_bytes())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobStatus {
    /// The cluster has no job with this label.
    NotFound,
    Running,
    Finished,
    /// The job was cancelled or failed.
    Cancelled,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Send,
    /// Wait for the job.
    Follow,
    /// The job is done; continue with the next step.
    Continue,
    /// The target has tables that this migration did not restore.
    Refuse,
}

/// The next action for BACKUP. An existing `snapshot` counts as success even if the job's record is gone.
pub(super) fn next_for_backup(seen: JobStatus, snapshot: bool) -> Next {
    match seen {
        JobStatus::Running => Next::Follow,
        JobStatus::Finished => Next::Continue,
        JobStatus::NotFound | JobStatus::Cancelled if snapshot => Next::Continue,
        JobStatus::NotFound | JobStatus::Cancelled => Next::Send,
    }
}

/// The next action for RESTORE, which must not replace tables that it did not create.
pub(super) fn next_for_restore(seen: JobStatus, tables_there: bool) -> Next {
    match seen {
        JobStatus::Running => Next::Follow,
        JobStatus::Finished => Next::Continue,
        JobStatus::NotFound | JobStatus::Cancelled if tables_there => Next::Refuse,
        JobStatus::NotFound | JobStatus::Cancelled => Next::Send,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::plan::tests::request;
    use crate::migrate::properties::tests::given;
    use crate::migrate::snapshot::PartitionVersion;

    #[test]
    fn job_status_decides_the_next_action() {
        assert_eq!(next_for_backup(JobStatus::NotFound, false), Next::Send);
        assert_eq!(next_for_backup(JobStatus::Cancelled, false), Next::Send);
        assert_eq!(next_for_backup(JobStatus::NotFound, true), Next::Continue);
        assert_eq!(next_for_backup(JobStatus::Running, false), Next::Follow);
        assert_eq!(next_for_backup(JobStatus::Finished, true), Next::Continue);
        assert_eq!(next_for_restore(JobStatus::NotFound, false), Next::Send);
        assert_eq!(next_for_restore(JobStatus::Cancelled, false), Next::Send);
        assert_eq!(next_for_restore(JobStatus::NotFound, true), Next::Refuse);
        assert_eq!(next_for_restore(JobStatus::Cancelled, true), Next::Refuse);
        assert_eq!(next_for_restore(JobStatus::Running, false), Next::Follow);
        assert_eq!(next_for_restore(JobStatus::Finished, true), Next::Continue);
    }

    #[test]
    fn state_round_trips_and_rejects_another_migration() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        assert_eq!(State::load(&path).unwrap(), None);
        let plan = Plan { tables: vec!["t".to_owned()], ..Plan::default() };
        let mut state = State::new(request(), "l".to_owned(), &plan);
        state.snapshot.insert("t".to_owned(), BTreeMap::from([("p".to_owned(), PartitionVersion::default())]));
        state.save(&path).unwrap();
        let read = State::load(&path).unwrap().unwrap();
        assert_eq!(read, state);
        read.check_same_migration(&request(), None, &path).unwrap();
        read.check_same_migration(&request(), Some("l"), &path).unwrap();
        assert!(read.check_same_migration(&request(), Some("other"), &path).is_err());
        let other = Request { database: "e".to_owned(), ..request() };
        assert!(read.check_same_migration(&other, None, &path).unwrap_err().message().contains("another migration"));
        std::fs::write(&path, "{").unwrap();
        assert!(State::load(&path).is_err());
        let newer = serde_json::to_string(&state).unwrap().replace("\"format\":2", "\"format\":9");
        std::fs::write(&path, newer).unwrap();
        assert!(State::load(&path).unwrap_err().message().contains("newer"));
    }

    #[test]
    fn properties_may_change_until_a_restore_is_accepted() {
        let other = Request { restore_properties: given("replication_num=1"), ..request() };
        for (step, seen, taken) in [
            (Step::BackingUp, JobStatus::NotFound, true),
            (Step::Restoring, JobStatus::NotFound, true),
            (Step::Restoring, JobStatus::Cancelled, true),
            (Step::Restoring, JobStatus::Running, false),
            (Step::Restoring, JobStatus::Finished, false),
            (Step::Restored, JobStatus::NotFound, false),
        ] {
            let mut state = State { step, ..State::new(request(), "l".to_owned(), &Plan::default()) };
            state.check_same_migration(&other, None, Path::new("state.json")).unwrap();
            assert_eq!(
                state.set_restore_properties(&other.restore_properties, seen).is_ok(),
                taken,
                "{step:?} {seen:?}"
            );
            assert_eq!(state.request == other, taken);
        }
    }

    #[test]
    fn job_statistics_are_read_from_its_row() {
        let row = Row::of(&[("CreateTime", "2026-01-01 23:59:30"), ("FinishedTime", "2026-01-02 00:01:00")]);
        assert_eq!(JobStats::of(&row), JobStats { seconds: 90.0, ..JobStats::default() });
    }
}
