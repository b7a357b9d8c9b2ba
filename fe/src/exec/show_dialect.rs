//! Rearranges SHOW results for the session's `show_dialect`. Pure.
//!
//! With `starrocks`, StarRocks' columns come first, for tools that read by position. Coffer's other columns follow, for those
//! that read by name. With `doris_exact`, the columns that Coffer appends to Doris' are left out, for scripts that read the last.

use super::answer::RowSet;
use super::session::Session;
use super::variables::{self, DORIS_EXACT};
use coffer_fe_sql::ast::{BackupStatement, ClusterStatement, RepositoryStatement, RowFilter, Statement};
use coffer_fe_sql::names::SHOW_DIALECT;
use std::collections::BTreeSet;

const REPOSITORIES: &str = "RepoId RepoName CreateTime IsReadOnly Location Broker ErrMsg";
const FRONTENDS: &str = "Id Name IP EditLogPort HttpPort QueryPort RpcPort Role ClusterId Join Alive ReplayedJournalId \
                         LastHeartbeat IsHelper ErrMsg StartTime Version";
const BACKENDS: &str = "BackendId IP HeartbeatPort BePort HttpPort BrpcPort LastStartTime LastHeartbeat Alive \
                        SystemDecommissioned ClusterDecommissioned TabletNum DataUsedCapacity AvailCapacity TotalCapacity \
                        UsedPct MaxDiskUsedPct ErrMsg Version Status DataTotalCapacity DataUsedPct CpuCores";
const RESTORES: &str = "JobId Label Timestamp DbName State AllowLoad ReplicationNum RestoreObjs CreateTime MetaPreparedTime \
                        SnapshotFinishedTime DownloadFinishedTime FinishedTime UnfinishedTasks Progress TaskErrMsg Status Timeout";

pub(crate) enum Layout {
    /// The result ends with this column, which is Doris' last.
    DorisExact(&'static str),
    StarRocks(StarRocks),
}

impl Layout {
    /// `None` if the statement's result stays as it is.
    pub(crate) fn of(session: &Session, statement: &Statement) -> Option<Layout> {
        match variables::value_of(session, SHOW_DIALECT)?.as_str() {
            "starrocks" => StarRocks::of(statement).map(Layout::StarRocks),
            DORIS_EXACT => last_in_doris(statement).map(Layout::DorisExact),
            _ => None,
        }
    }

    pub(crate) fn apply(&self, mut set: RowSet) -> RowSet {
        match self {
            Layout::StarRocks(layout) => layout.apply(set),
            Layout::DorisExact(last) => {
                let width = set.columns.iter().position(|name| name == last).map_or(usize::MAX, |at| at + 1);
                set.columns.truncate(width);
                set.rows.iter_mut().for_each(|row| row.truncate(width));
                set
            }
        }
    }
}

fn last_in_doris(statement: &Statement) -> Option<&'static str> {
    match statement {
        Statement::Backup(BackupStatement::ShowBackup { .. } | BackupStatement::ShowRestore { .. }) => Some("Timeout"),
        Statement::Backup(BackupStatement::ShowSnapshot { .. } | BackupStatement::FindSnapshots { .. }) => {
            Some("Status")
        }
        Statement::Repository(RepositoryStatement::ShowRepositories)
        | Statement::Cluster(ClusterStatement::ShowBrokers) => Some("ErrMsg"),
        Statement::Cluster(ClusterStatement::ShowProc(path)) if path.trim().trim_matches('/') == "brokers" => {
            Some("ErrMsg")
        }
        _ => None,
    }
}

pub(crate) struct StarRocks {
    leading_columns: &'static str,
    /// StarRocks lists one job per database, so its tools read the first row.
    last_job_only: bool,
}

impl StarRocks {
    fn of(statement: &Statement) -> Option<StarRocks> {
        let (leading_columns, job_filter) = match statement {
            Statement::Repository(RepositoryStatement::ShowRepositories) => (REPOSITORIES, None),
            Statement::Cluster(ClusterStatement::ShowFrontends) => (FRONTENDS, None),
            Statement::Cluster(ClusterStatement::ShowBackends) => (BACKENDS, None),
            Statement::Backup(BackupStatement::ShowBackup { filter, .. }) => ("", Some(filter)),
            Statement::Backup(BackupStatement::ShowRestore { filter, brief: false, .. }) => (RESTORES, Some(filter)),
            _ => return None,
        };
        let last_job_only = job_filter == Some(&RowFilter::default());
        Some(StarRocks { leading_columns, last_job_only })
    }

    fn apply(&self, set: RowSet) -> RowSet {
        let leading = self.leading_columns.split_whitespace();
        let others = set.columns.iter().map(String::as_str).filter(|name| !leading.clone().any(|other| other == *name));
        let mut shown = RowSet::new(leading.clone().chain(others));
        let mut databases = BTreeSet::new();
        for row in set.rows.iter().rev() {
            let get = |name: &str| set.columns.iter().zip(row).find(|(column, _)| *column == name)?.1.as_deref();
            let cell = |name: &String| match name.as_str() {
                "IP" => get("Host"),
                "StartTime" => get("LastStartTime"),
                "Role" if get("IsMaster") == Some("true") => Some("LEADER"),
                "ClusterDecommissioned" => Some("false"),
                name => get(name),
            };
            if !self.last_job_only || databases.insert(get("DbName")) {
                shown.rows.push(shown.columns.iter().map(|name| cell(name).map(str::to_owned)).collect());
            }
        }
        shown.rows.reverse();
        shown
    }
}
