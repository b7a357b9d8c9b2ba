//! Lists the leader's background work. The groups are those that the released entry points start separately.

use crate::backup::kind::BackingUp;
use crate::backup::sweeps::Sweeps;
use crate::context::Context;
use crate::copy::kind::Copying;
use crate::drill::kind::Drilling;
use crate::notification::transitions::Transitions;
use crate::repository::audit;
use crate::repository::index::Indexes;
use crate::restore::kind::Restoring;
use crate::schedule::destination::Role;
use crate::schedule::runner::Schedules;
use crate::scheduler::duty::Drivers;
use crate::status::health::{Monitor, TabletScans};
use crate::verify::tasks::Verifying;
use crate::{archive, attachment, copy, drill, history, log, lost, notification};
use coffer_fe_raft::duty::{self, Duties};
use coffer_stdx::shutdown::Shutdown;

pub(crate) async fn run(context: Context, shutdown: Shutdown, duties: impl Fn(&Context) -> Duties) {
    duty::run(&context.meta, &shutdown, &context.shared.flush_archives, || duties(&context)).await;
}

pub(crate) fn jobs_and_upkeep(duties: Duties, context: &Context, monitor: &Monitor) -> Duties {
    duties
        .with(Drivers::of(context, |_, _| Some(BackingUp::default())))
        .with(Drivers::of(context, |_, _| Some(Restoring::default())))
        .with(Drivers::of(context, |_, _| Some(Verifying::default())))
        .with(Drivers::of(context, Copying::of))
        .with(Sweeps(context.clone()))
        .with(Schedules(context.clone(), Role::Copy))
        .with(copy::archive::ArchiveCopies(context.clone()))
        .with(log::write::Batches(context.clone()))
        .with(lost::detect::Watch(context.clone()))
        .with(lost::set_aside::Listings(context.clone()))
        .with(lost::automatic::Rebuilds(context.clone()))
        .with(archive::Rounds { context: context.clone(), flushes: context.shared.flush_archives.subscribe() })
        .with(archive::SnapshotRequests(context.clone()))
        .with(archive::ends::Ends::new(context.clone()))
        .with(TabletScans(context.clone(), monitor.clone()))
        .with(audit::AfterEvents(context.clone()))
        .with(audit::Bases { context: context.clone(), checked: Default::default() })
        .with(Indexes(context.clone()))
        .with(attachment::Detachments(context.clone()))
        .with(history::Journal(context.clone()))
        .with(notification::delivery::Deliveries(context.clone()))
        .with(Transitions { context: context.clone(), monitor: monitor.clone(), checked: 0 })
}

pub(crate) fn schedules(duties: Duties, context: &Context) -> Duties {
    duties.with(Schedules(context.clone(), Role::First))
}

pub(crate) fn drills(duties: Duties, context: &Context, query: &drill::Query) -> Duties {
    let query = query.clone();
    duties
        .with(Drivers::of(context, move |_, _| Some(Drilling::new(query.clone()))))
        .with(drill::scheduled::ScheduledDrills(context.clone()))
}
