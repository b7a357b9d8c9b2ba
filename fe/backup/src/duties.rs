//! Lists the leader's background work. The groups are those that the released entry points start separately.

use crate::backup::kind::BackingUp;
use crate::backup::sweeps::Sweeps;
use crate::context::Context;
use crate::copy::kind::Copying;
use crate::drill::kind::Drilling;
use crate::leftovers::Leftovers;
use crate::notification::transitions::Transitions;
use crate::repository::audit;
use crate::repository::index::Indexes;
use crate::repository::misdated::MisdatedMarkers;
use crate::repository::wrong_times::WrongTimeMarkers;
use crate::restore::kind::Restoring;
use crate::schedule::destination::Role;
use crate::schedule::runner::Schedules;
use crate::scheduler::duty::Drivers;
use crate::status::health::{Monitor, TabletScans};
use crate::verify::tasks::Verifying;
use crate::{archive, attachment, copy, drill, history, log, lost, notification};
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{self, Duties, Duty, Plan};
use coffer_stdx::Result;
use coffer_stdx::retry::Policy;
use coffer_stdx::shutdown::Shutdown;
use coffer_store::requests::Activity;

/// A duty whose storage requests count for an activity.
#[derive(Clone)]
struct Counted<D>(Activity, D);

impl<D: Duty> Duty for Counted<D> {
    type Key = D::Key;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, D::Key>) {
        self.1.plan(state, plan);
    }

    fn run(self, key: D::Key, planned_ms: u64) -> impl Future<Output = Result<()>> + Send + 'static {
        self.0.scope(self.1.run(key, planned_ms))
    }

    fn backoff(key: &D::Key) -> Policy {
        D::backoff(key)
    }
}

pub(crate) async fn run(context: Context, shutdown: Shutdown, duties: impl Fn(&Context) -> Duties) {
    duty::run(&context.meta, &shutdown, &context.shared.flush_archives, || duties(&context)).await;
}

pub(crate) fn jobs_and_upkeep(duties: Duties, context: &Context, monitor: &Monitor) -> Duties {
    duties
        .with(Counted(Activity::Backup, Drivers::of(context, |_, _| Some(BackingUp::default()))))
        .with(Counted(Activity::Restore, Drivers::of(context, |_, _| Some(Restoring::default()))))
        .with(Counted(Activity::Verify, Drivers::of(context, |_, _| Some(Verifying::default()))))
        .with(Counted(Activity::Copy, Drivers::of(context, Copying::of)))
        .with(Counted(Activity::Backup, Sweeps(context.clone())))
        .with(Counted(Activity::Backup, Leftovers(context.clone())))
        .with(Counted(Activity::Copy, Schedules(context.clone(), Role::Copy)))
        .with(Counted(Activity::ArchiveCopy, copy::archive::ArchiveCopies(context.clone())))
        .with(Counted(Activity::Log, log::write::Batches(context.clone())))
        .with(Counted(Activity::Restore, lost::detect::Watch(context.clone())))
        .with(Counted(Activity::Restore, lost::set_aside::Listings(context.clone())))
        .with(Counted(Activity::Restore, lost::automatic::Rebuilds(context.clone())))
        .with(Counted(
            Activity::Archive,
            archive::Rounds { context: context.clone(), flushes: context.shared.flush_archives.subscribe() },
        ))
        .with(Counted(Activity::Archive, archive::requests::SnapshotRequests::new(context.clone())))
        .with(Counted(Activity::Archive, archive::ends::Ends::new(context.clone())))
        .with(Counted(Activity::Health, TabletScans(context.clone(), monitor.clone())))
        .with(Counted(Activity::Audit, audit::AfterDamage(context.clone())))
        .with(Counted(Activity::Audit, audit::Bases { context: context.clone(), checked: Default::default() }))
        .with(Counted(Activity::Audit, WrongTimeMarkers(context.clone())))
        .with(Counted(Activity::Audit, MisdatedMarkers::new(context.clone())))
        .with(Counted(Activity::Index, Indexes(context.clone())))
        .with(attachment::Detachments(context.clone()))
        .with(history::Journal::new(context.clone()))
        .with(notification::delivery::Deliveries(context.clone()))
        .with(Counted(Activity::Health, Transitions { context: context.clone(), monitor: monitor.clone(), checked: 0 }))
}

pub(crate) fn schedules(duties: Duties, context: &Context) -> Duties {
    duties.with(Counted(Activity::Backup, Schedules(context.clone(), Role::First)))
}

pub(crate) fn drills(duties: Duties, context: &Context) -> Duties {
    duties
        .with(Counted(Activity::Drill, Drivers::of(context, |_, _| Some(Drilling::default()))))
        .with(Counted(Activity::Drill, drill::scheduled::ScheduledDrills(context.clone())))
}
