//! Collects the inputs of the estimate. It lists the schedule's snapshots and its archive in the first repository, and reads
//! no manifest and no pack.

use super::change::{self, Run};
use super::model::{Archive, Database, Drills, Retention, Settings};
use super::rows::{self, Inputs, Place, Traffic};
use crate::backup::submit::objects;
use crate::context::Context;
use crate::repository::points::READ_TIMEOUT;
use crate::repository::prune_advice::promise_ms;
use crate::schedule::destination::{Destination, Role};
use crate::schedule::properties::Options;
use crate::schedule::retention::evidence::Evidence;
use crate::schedule::timing::{self, Slots};
use crate::schedule::{ownership, statement};
use chrono::NaiveDateTime;
use coffer_fe_cluster::backends::Replica;
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_cluster::segments;
use coffer_fe_meta::catalog::database;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::catalog::table::Tablet;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::{SnapshotId, SnapshotSummary};
use coffer_stdx::error::Context as _;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// What the schedule's snapshots tell about one database.
struct Past {
    /// The size of the newest.
    bytes: u64,
    /// Newest first.
    runs: Vec<Run>,
}

/// The rows for the schedule with this id as it is in `proposed`, by the snapshots that it has taken in `actual`.
pub(crate) async fn traffic(context: &Context, actual: &State, proposed: &State, id: &String) -> Result<Vec<Traffic>> {
    let find = |state| Destination::find(state, id, Role::First).ok_or_else(|| Error::bug("a schedule has vanished"));
    let (present, first, second) = (find(actual)?, find(proposed)?, Destination::find(proposed, id, Role::Copy));
    let (schedule, name) = (first.schedule, &present.repository()?.name);
    let past = read_past(context, present).boxed().await.context(|| format!("list repository {name}"))?;
    let options = Options::parse(&schedule.spec.properties)?;
    let settings = settings(context, schedule, &options).await?;
    // A new leader has yet to hear the sizes of the tablets.
    context.live_backends().await;
    let (mut databases, mut unreported_tablets, mut not_in_first, mut not_in_second) = (Vec::new(), 0, 0, 0);
    let is_covered = |one: &&database::Database| match &schedule.spec.database {
        Some(name) => *name == one.name,
        None => proposed.has_own_objects(one),
    };
    for one in proposed.databases.values().filter(is_covered) {
        let found = past.get(&one.id);
        let (bytes, unreported) = found.map_or_else(|| live_size(context, schedule, one), |past| (past.bytes, 0));
        let measure = |past: &Past| change::measure(&past.runs, Slots::of(present.schedule), settings.interval_ms);
        databases.push(Database { bytes, change: found.and_then(measure) });
        unreported_tablets += unreported;
        if found.is_none() || schedule.spec.repository != present.schedule.spec.repository {
            not_in_first += bytes;
        }
        if second.and_then(|second| second.copies).is_none_or(|copies| !copies.newest.contains_key(&one.id)) {
            not_in_second += bytes;
        }
    }
    Ok(rows::of(&Inputs {
        settings,
        databases,
        first: place(first, &options, not_in_first)?,
        second: second.map(|second| place(second, &options, not_in_second)).transpose()?,
        is_paused: present.schedule.paused,
        has_drill_limit: options.drill_space_limit.is_some(),
        unreported_tablets,
    }))
}

fn place<'a>(destination: Destination<'a>, options: &'a Options, missing_bytes: u64) -> Result<Place<'a>> {
    let policy = if destination.role == Role::First { &options.policy } else { &options.copy_policy };
    let retention = Retention { policy, is_pruned: destination.has_passes() };
    Ok(Place { name: &destination.repository()?.name, role: destination.role, retention, missing_bytes })
}

async fn settings(context: &Context, schedule: &Schedule, options: &Options) -> Result<Settings> {
    let interval_ms = timing::mean_interval_ms(&schedule.spec.timing, now_ms())?;
    let archive =
        Archive { retention_ms: segments::retention_ms(schedule)?, is_promised: promise_ms(schedule).is_some() };
    let drills = match options.drill_every_ms {
        Some(every_ms) => Some(Drills {
            every_ms,
            share: options.drill_share,
            max_bytes: context.drill_space(options.drill_space_limit).await?,
        }),
        None => None,
    };
    Ok(Settings {
        interval_ms,
        full_every_runs: options.full_every_runs(interval_ms),
        archive: schedule.spec.is_continuous().then_some(archive),
        verify_every_ms: options.verify_every_ms,
        drills,
        age_ms: now_ms().saturating_sub(schedule.created_ms),
    })
}

async fn read_past(context: &Context, destination: Destination<'_>) -> Result<BTreeMap<DbId, Past>> {
    let (Destination { state, schedule, .. }, evidence) = (destination, Evidence::list(context, destination).await?);
    let is_own = ownership::in_repository(state, &schedule.id, schedule.spec.repository);
    let mut own = Vec::from_iter(evidence.listed.iter().flat_map(|one| &one.summary));
    own.retain(|one| one.cluster_id == state.cluster_id && !one.is_global() && is_own(one));
    own.sort_by_key(|one| Reverse(one.schedule.as_ref().map(|tag| tag.sequence)));
    // Each run starts a segment, which outlives its snapshot. That includes the extra runs that the archive asks for.
    let mut previous: BTreeMap<SnapshotId, u64> = BTreeMap::new();
    if schedule.spec.is_continuous() {
        let archives = within_more("the repository", READ_TIMEOUT, evidence.open.archives()).await?;
        for archive in archives.of(own.iter().map(|one| &one.id)) {
            let pairs = archive.iter().filter_map(|one| Some((one.head(), archive.get(one.previous?)?.head())));
            previous.extend(pairs.map(|(head, before)| (head.snapshot.clone(), before.start_ms)));
        }
    }
    let mut all: BTreeMap<DbId, Past> = BTreeMap::new();
    for one in own {
        let bytes = one.new_bytes.saturating_add(one.reused_bytes);
        let runs = &mut all.entry(DbId(one.database_id)).or_insert(Past { bytes, runs: Vec::new() }).runs;
        let remembered = if runs.is_empty() { run_before(destination, one) } else { None };
        let previous_ms = previous.get(&one.id).copied().or(remembered);
        runs.push(Run {
            time_ms: one.backup_time_ms,
            new_bytes: one.incremental.then_some(one.new_bytes),
            previous_ms,
        });
    }
    Ok(all)
}

/// When the schedule's backup before a database's `newest` snapshot began, by the cluster's backup history.
fn run_before(destination: Destination<'_>, newest: &SnapshotSummary) -> Option<u64> {
    let history = destination.state.backup_history.get(&DbId(newest.database_id))?;
    let (all, prefix) =
        (history.in_repository(destination.repository().ok()?), statement::label_part(&destination.schedule.spec.name));
    let mut older = all.iter().skip_while(|past| past.label != newest.id.label()).skip(1);
    let before = older.find(|past| past.label.starts_with(&prefix))?;
    let time = NaiveDateTime::parse_from_str(&before.timestamp, "%Y-%m-%d-%H-%M-%S").ok()?;
    u64::try_from(time.and_utc().timestamp_millis()).ok()
}

/// The bytes that the schedule selects of a database without a snapshot, and the number of tablets whose size is unknown.
fn live_size(context: &Context, schedule: &Schedule, database: &database::Database) -> (u64, usize) {
    // If ON names a missing table, the runs fail and move nothing.
    let Ok((chosen, _)) = objects::choose(database, &statement::objects(&schedule.spec.selection)) else {
        return (0, 0);
    };
    let (tablets, backends) = (objects::tablets(database, &chosen), &context.backends);
    let is_unreported = |tablet: &Tablet| {
        tablet.replicas.iter().all(|backend| backends.replica(tablet.id, *backend) == Replica::Unknown)
            && backends.tablet_sums([tablet]).bytes == 0
    };
    let unreported = tablets.iter().filter(|tablet| is_unreported(tablet)).count();
    (backends.tablet_sums(tablets).bytes, unreported)
}
