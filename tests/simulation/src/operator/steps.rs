//! The operator's steps and their weights. To add one, write a method of [`Operator`] that works after any other step.

use super::Operator;
use crate::random::Random;
use anyhow::Result;

/// `None` if there was nothing to apply the step to.
pub(super) type Taken = Result<Option<()>>;

macro_rules! steps {
    ($($step:ident $weight:literal $method:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Step {
            $($step,)*
        }

        const WEIGHTS: &[(Step, usize)] = &[$((Step::$step, $weight),)*];

        impl Operator<'_> {
            pub(super) async fn take(&self, step: Step) -> Taken {
                match step {
                    $(Step::$step => Box::pin(self.$method()).await,)*
                }
            }
        }
    };
}

steps! {
    Insert 10 insert,
    ManyInserts 2 many_inserts,
    Delete 4 delete,
    Update 2 update,
    Truncate 2 truncate,
    EmptyDatabase 1 empty_database,
    Overwrite 1 overwrite,
    ChangeColumns 3 change_columns,
    RenameTable 2 rename_table,
    DropTable 1 drop_table,
    RenameDatabase 2 rename_database,
    AddPartition 3 add_partition,
    DropPartition 3 drop_partition,
    DropDatabase 2 drop_database,
    ReadRows 3 check_rows,
    TimeTravel 3 travel_in_time,
    Backup 8 back_up,
    GlobalSnapshot 1 back_up_globally,
    DropSnapshot 5 drop_snapshot,
    Hold 3 hold,
    Release 1 release,
    Prune 4 prune,
    CopySnapshot 4 copy_snapshot,
    CopyRepository 2 copy_repository,
    Verify 3 verify,
    Repair 1 repair,
    ControlJobs 4 control_jobs,
    LimitRate 1 limit_rate,
    Explain 1 explain,
    CreateSchedule 3 create_schedule,
    AlterSchedule 3 alter_schedule,
    RunSchedule 6 run_schedule,
    LoseRowsBetweenRuns 3 lose_rows_between_runs,
    ControlSchedule 2 control_schedule,
    RestoreSnapshot 4 restore_any_snapshot,
    RestorePoint 4 restore_point,
    RestoreToTime 6 restore_to_time,
    RestoreInPlace 3 restore_in_place,
    Attach 2 attach,
    UseReadOnly 3 use_read_only,
    ChangePassphrase 3 change_passphrase,
    ReadHealth 4 check_health,
    ReadJobs 5 check_jobs,
    ReadListings 3 check_listings,
    ReadArchiveLag 3 check_archive_lag,
    ChangeNotification 1 change_notification,
    RestoreGlobalSnapshot 1 restore_global_snapshot,
    ReattachRepository 1 reattach_repository,
    ReplaceFrontend 1 replace_frontend,
    RollBackMetadata 1 roll_back_metadata,
}

/// Each seed leaves some steps out and favours others, which reaches states that an even mix would rarely reach.
pub(super) fn repertoire(random: &Random) -> Vec<Step> {
    let copies = |(step, weight): &(Step, usize)| std::iter::repeat_n(*step, weight * random.one_of([0, 1, 1, 3]));
    WEIGHTS.iter().flat_map(copies).chain([Step::Insert]).collect()
}
