//! Backup schedules.

use super::backup::Objects;
use super::clauses::{Properties, RowFilter};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScheduleStatement {
    Create(CreateSchedule),
    /// `ALTER BACKUP SCHEDULE name [SET] [timing] [[SET] [PROPERTIES] (...)]`, with at least one change.
    Alter {
        name: String,
        timing: Option<ScheduleTiming>,
        properties: Properties,
    },
    /// `ALTER BACKUP SCHEDULE name ADOPT SNAPSHOTS [LIKE "pattern"]`.
    Adopt {
        name: String,
        like: Option<String>,
    },
    Pause {
        name: String,
    },
    Resume {
        name: String,
    },
    Run {
        name: String,
    },
    Drop {
        name: String,
        if_exists: bool,
    },
    Show {
        filter: RowFilter,
    },
    ShowCreate {
        name: String,
    },
}

impl ScheduleStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::Create(_)
            | Self::Alter { .. }
            | Self::Adopt { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Run { .. }
            | Self::Drop { .. } => false,
            Self::Show { .. } | Self::ShowCreate { .. } => true,
        }
    }
}

/// `CREATE BACKUP SCHEDULE [IF NOT EXISTS] name FOR {DATABASE db | ALL DATABASES} TO repo [objects] timing [PROPERTIES (...)]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateSchedule {
    pub name: String,
    pub if_not_exists: bool,
    /// `None` for ALL DATABASES.
    pub database: Option<String>,
    pub repository: String,
    pub objects: Objects,
    pub timing: ScheduleTiming,
    pub properties: Properties,
}

/// When a schedule runs. The parser checks only the syntax.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScheduleTiming {
    Cron(String),
    Every { count: u64, unit: ScheduleUnit },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScheduleUnit {
    Second,
    Minute,
    Hour,
    Day,
    Week,
}
