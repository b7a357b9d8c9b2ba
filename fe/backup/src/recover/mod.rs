//! RESTORE ALL DATABASES: restores a lost cluster's accounts and definitions, and starts a restore job per database.
//!
//! It checks everything before its first change, and never touches a database that has tables. So the statement can be
//! repeated after any failure, and then does what is left.

mod choose;
mod databases;
mod role;
mod unread;

use crate::backup::submit::properties::{lower_keys, none_left};
use crate::context::Context;
use crate::dating::{Dating, Doubt};
use crate::global::{self, Change, Content};
use crate::repository::findings::Findings;
use crate::repository::flush::flush;
use crate::repository::points::{self, Listing};
use crate::repository::weakening;
use crate::restore::submit::point::Search;
use crate::restore::submit::properties::{self, parse_bool};
use crate::restore::submit::{shortfall, until};
use crate::submit::simulate;
use choose::Cluster;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::account::{Privilege, ROOT, Who};
use coffer_fe_meta::catalog::cluster_recovery::Takeover;
use coffer_fe_meta::command::{Command, Extension};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_sql::as_of;
use coffer_fe_sql::ast::{Objects, Properties, RestoreAll};
use coffer_repo::layout::timestamp_text;
use coffer_repo::points::{DatabasePoints, RecoveryPoints};
use coffer_repo::verdict::is_damage;
use coffer_repo::view::Scope;
use coffer_repo::{Listed, Repository, SnapshotStatus, SnapshotSummary, Stray};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use databases::{FAIL, Plan, Source, Step, change};
use futures::FutureExt;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const LOCK_CHECK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// The properties of RESTORE that apply to every database.
const PASSED_ON: [&str; 4] = ["replication_num", "replication_allocation", "reserve_replica", "timeout"];
const ALLOW_PARTIAL: &str = "allow_partial";
const MAX_NAMED_FAILURES: usize = 5;

struct Options {
    overwrite: bool,
    allow_partial: bool,
    is_exact: bool,
    cluster_id: Option<String>,
    until_ms: Option<u64>,
    has_fraction: bool,
    /// The warning for a time in the future.
    in_future: Option<String>,
    for_jobs: Properties,
}

impl Options {
    fn read(statement: &RestoreAll, zone: &str) -> Result<Options> {
        let mut left = lower_keys(&statement.properties);
        let mut for_jobs: Properties = PASSED_ON.iter().filter_map(|key| left.remove_entry(*key)).collect();
        for_jobs.extend(
            ["reserve_dynamic_partition_enable", "reserve_colocate"].map(|key| (key.to_owned(), true.to_string())),
        );
        properties::read(&for_jobs, 0)?;
        let is_exact = properties::take_exact(&mut left, statement.as_of.is_some())?;
        let (until_ms, in_future) = until::read(statement.as_of.as_deref(), zone, is_exact)?;
        let options = Options {
            overwrite: parse_bool("overwrite", left.remove("overwrite"))?,
            allow_partial: parse_bool(ALLOW_PARTIAL, left.remove(ALLOW_PARTIAL))?,
            is_exact,
            cluster_id: left.remove("cluster_id"),
            until_ms,
            has_fraction: statement.as_of.as_deref().is_some_and(as_of::has_fraction),
            in_future,
            for_jobs,
        };
        none_left("restore", &left).map(|()| options)
    }
}

/// Returns one change per object, with failures and warnings last. AS OF is read in the time zone `zone`.
pub async fn restore_all(context: &Context, who: &Who, zone: &str, statement: &RestoreAll) -> Result<Vec<Change>> {
    let options = Options::read(statement, zone)?;
    let record = context.meta.view(|state| state.repository(&statement.repository).cloned())?;
    let asked = &flush(context, record.id, None).await;
    let scope = Scope::ALL.best_at(options.until_ms.unwrap_or(u64::MAX));
    let (ref listing, mut findings) = points::read(context, &record, &scope).boxed().await?;
    let search = Search {
        listing,
        asked,
        until_ms: options.until_ms,
        has_fraction: options.has_fraction,
        is_exact: options.is_exact,
        objects: &Objects::All,
    };
    let source = Source { context, search, properties: &options.for_jobs };
    let planned = plan(&source, who, &options, &mut findings).boxed().await;
    listing.record(context, findings).await?;
    let Recovery { accounts, steps, mut changes } = planned?;
    if statement.explain {
        return Ok(changes);
    }
    if !options.allow_partial {
        check_complete(&changes)?;
    }
    context.meta.propose(accounts).await?;
    databases::start(context, steps, &mut changes).boxed().await?;
    changes.extend(check_attached(context, &changes).boxed().await);
    Ok(changes)
}

/// Adopts the locks of the repositories that `changes` has attached with their credentials, such as a `copy_to` target.
async fn check_attached(context: &Context, changes: &[Change]) -> Vec<Change> {
    let mut checks = Vec::new();
    for new in changes.iter().filter(|one| (one.kind, one.action) == ("REPOSITORY", "CREATE") && one.detail.is_empty())
    {
        let Some(record) = context.meta.view(|state| state.find_repository(&new.name).cloned()) else { continue };
        checks.push(
            async move {
                // The repository may be the one that was lost. Its first backup or copy repeats the check.
                let warning = tokio::time::timeout(LOCK_CHECK_TIMEOUT, weakening::against_storage(context, &record))
                    .await
                    .ok()??;
                Some(change("WARNING", "REPOSITORY", &record.name, warning))
            }
            .boxed(),
        );
    }
    futures::future::join_all(checks).await.into_iter().flatten().collect()
}

struct Recovery<'a> {
    accounts: Command,
    /// Each with its database's name.
    steps: Vec<(String, Step<'a>)>,
    changes: Vec<Change>,
}

async fn plan<'a>(source: &Source<'a>, who: &Who, options: &Options, findings: &mut Findings) -> Result<Recovery<'a>> {
    let (context, listing, record) = (source.context, source.search.listing, &source.search.listing.repository);
    let cluster = choose::cluster(read_clusters(listing, options, findings).boxed().await?, &record.name)?;
    // Placement needs a new leader to have heard from the backends.
    context.live_backends().await;
    let (accounts, mut changes) = plan_accounts(context, who, &cluster, options)?;
    // The lock may be newer than the global snapshot, or there may be none.
    let weaker = weakening::against_storage(context, record).boxed().await;
    changes.extend(weaker.map(|detail| change("WARNING", "REPOSITORY", &record.name, detail)));
    let Plan { steps, oldest_ms } = source.plan(&cluster, &mut changes, findings).boxed().await?;
    let unreadable = unreadable_rivals(&cluster, listing, oldest_ms, options.until_ms).boxed().await?;
    changes.extend(doubts(&cluster, &unreadable, &listing.strays));
    changes.extend(unread::warnings(&cluster, listing, oldest_ms, options.until_ms).boxed().await?);
    changes.extend(wrong_dates(&cluster, &listing.points, options.until_ms, Dating::at(&listing.state, now_ms())));
    changes.extend(doubt_about_lags(&cluster, listing, options));
    changes.extend(options.in_future.iter().map(|detail| change("WARNING", "CLUSTER", "", detail)));
    changes.sort_by_key(|change| [FAIL, "WARNING"].contains(&change.action));
    Ok(Recovery { accounts, steps, changes })
}

async fn read_clusters<'a>(
    listing: &'a Listing,
    options: &Options,
    findings: &mut Findings,
) -> Result<Vec<Cluster<'a>>> {
    let mut clusters: BTreeMap<&str, Cluster<'a>> = BTreeMap::new();
    let (open, points) = (&listing.open, &listing.points);
    let misdated: BTreeSet<_> =
        points.iter().filter(|one| one.misdated && !one.is_range()).map(|one| &one.snapshot).collect();
    let summaries = || listing.snapshots.iter().flat_map(|one| &one.summary);
    if summaries().all(|one| one.is_native())
        && let Some(refusal) = summaries().find_map(|one| one.native_refusal())
    {
        return Err(refusal);
    }
    for one in summaries().filter(|one| !one.is_native() && !misdated.contains(&one.id)) {
        let id = one.cluster_id.as_str();
        if options.until_ms.is_none_or(|until| one.backup_time_ms <= until)
            && options.cluster_id.as_ref().is_none_or(|wanted| wanted == id)
        {
            clusters.entry(id).or_insert_with(|| Cluster { id, ..Cluster::default() }).snapshots.push(one);
        }
    }
    let mut clusters: Vec<Cluster<'a>> = clusters.into_values().collect();
    for cluster in &mut clusters {
        cluster.snapshots.sort_by_key(|one| Reverse(one.backup_time_ms));
        let until_ms = options.until_ms.unwrap_or(u64::MAX);
        let trusted =
            points.iter().filter(|one| one.cluster_id == cluster.id && !one.misdated && one.start_ms <= until_ms);
        cluster.alive_ms =
            trusted.map(|one| one.end_ms.min(until_ms)).fold(cluster.snapshots[0].backup_time_ms, u64::max);
        for summary in cluster.snapshots.clone() {
            if !summary.is_global() || cluster.global.is_some() {
                continue;
            }
            match read_global(open, summary, findings).boxed().await {
                Err(error) if is_damage(&error) => cluster.unreadable.push((summary, error)),
                content => cluster.global = Some((summary, content?)),
            }
        }
        let later =
            summaries().filter(|one| one.is_global() && one.cluster_id == cluster.id && one.backup_time_ms > until_ms);
        let mut later = Vec::from_iter(later.filter(|one| !misdated.contains(&one.id)));
        later.sort_by_key(|one| one.backup_time_ms);
        while let Some(last) = later.pop() {
            match read_global(open, last, findings).boxed().await {
                Err(error) if is_damage(&error) => cluster.unreadable_later.push((last, error)),
                content => {
                    cluster.last_catalog = content?.databases.map(|databases| (last.backup_time_ms, databases));
                    break;
                }
            }
        }
    }
    Ok(clusters)
}

async fn read_global(open: &Repository, one: &SnapshotSummary, findings: &mut Findings) -> Result<Content> {
    within("the repository", async { findings.read_global(open, &open.read_info(&one.id).await?).await }).await
}

/// The command that restores accounts, repositories and schedules, and what it changes.
fn plan_accounts(
    context: &Context,
    who: &Who,
    cluster: &Cluster<'_>,
    options: &Options,
) -> Result<(Command, Vec<Change>)> {
    let (mut state, now_ms, nothing) = (context.meta.view(State::clone), now_ms(), Content::default());
    let (global_ms, content) =
        cluster.global.as_ref().map_or((0, &nothing), |(global, content)| (global.backup_time_ms, content));
    let holds_node = state.rights(who)?.holds(Privilege::Node);
    let mut plan = content.plan(&state, global::Options { overwrite: options.overwrite, holds_node, now_ms });
    global::execute::complete(context, &mut plan)?;
    let mut takeovers = BTreeMap::new();
    for schedule in &plan.restore.schedules {
        let name = &schedule.spec.name;
        match content.schedule_id(name).map(|schedule_id| Takeover {
            schedule_id,
            global_ms,
            recovered_ms: now_ms,
            is_active: false,
        }) {
            Some(takeover) => drop(takeovers.insert(schedule.id.clone(), takeover)),
            None => {
                let detail = "an older Coffer saved it, so it expires its old snapshots only after ADOPT SNAPSHOTS";
                plan.changes.push(change("WARNING", "SCHEDULE", name, detail));
            }
        }
    }
    let predecessors = content.predecessors.clone().into_iter().chain([(cluster.id.to_owned(), now_ms)]).collect();
    let recover = Extension::RecoverCluster { restore: plan.restore, takeovers, predecessors };
    let command = Command::Resilience { change: Box::new(recover), now_ms };
    simulate(&mut state, &command)?;
    for name in
        [ROOT, "admin"].into_iter().filter(|name| state.users.get(*name).is_some_and(|user| !user.has_password()))
    {
        let detail = format!("{name} is left without a password; run SET PASSWORD FOR {name} = PASSWORD('...')");
        plan.changes.push(change("WARNING", "USER", name, detail));
    }
    Ok((command, plan.changes))
}

/// The label and the problem of each unreadable snapshot that may be newer than `oldest_ms`, the oldest state of a database.
async fn unreadable_rivals(
    cluster: &Cluster<'_>,
    listing: &Listing,
    oldest_ms: u64,
    until_ms: Option<u64>,
) -> Result<Vec<(String, String)>> {
    // Without a list of databases, a snapshot of any age may be the only one of its database.
    let oldest = cluster.catalog().map(|(_, listed_ms)| timestamp_text(oldest_ms.min(listed_ms)));
    let (until, mut found, mut described) = (until_ms.map(timestamp_text), Vec::new(), Vec::new());
    for Listed { entry, summary, damage, .. } in &listing.snapshots {
        if entry.status == SnapshotStatus::Incomplete
            || oldest.as_ref() > Some(&entry.timestamp)
            || until.as_ref().is_some_and(|until| entry.timestamp > *until)
        {
            continue;
        }
        match summary {
            Some(summary) => described.push(summary.id.clone()),
            None => found.push((
                entry.label.clone(),
                damage.as_ref().map_or("it has more than one info file", Error::message).to_owned(),
            )),
        }
    }
    // The listing may have taken some of these from the index.
    let decayed = within_more("the repository", points::READ_TIMEOUT, listing.infos.unreadable(described)).await?;
    found.extend(decayed.into_iter().map(|(id, error)| (id.label().to_owned(), error.message().to_owned())));
    found.sort();
    Ok(found)
}

/// What the repository leaves uncertain about the cluster as a whole.
fn doubts(cluster: &Cluster<'_>, rivals: &[(String, String)], strays: &[Stray]) -> Vec<Change> {
    let unlisted = "so empty databases are not restored, and dropped ones are";
    let (action, detail) = match (&cluster.global, cluster.catalog()) {
        (Some((global, _)), Some((_, at_ms))) => (
            "RESTORE",
            format!(
                "accounts and the list of databases are those of {}, from {}",
                exact_time(at_ms),
                global.id.label()
            ),
        ),
        (Some(_), None) => ("WARNING", format!("its global snapshot has no list of databases, {unlisted}")),
        (None, _) => (
            "WARNING",
            format!("it has no global snapshot of that time, {unlisted}. Create accounts and schedules again"),
        ),
    };
    let mut found = vec![change(
        action,
        "CLUSTER",
        cluster.id,
        detail + ". No backup has notifications; run CREATE NOTIFICATION again",
    )];
    for (name, id) in &cluster.left_behind {
        let detail = format!(
            "only the earlier cluster {id} has snapshots of it. Unless it was dropped or renamed since, repeat the statement with that cluster_id"
        );
        found.push(change("WARNING", "DATABASE", name, detail));
    }
    let mut unreadable = |name: &str, why: &str| {
        found.push(change(
            FAIL,
            "SNAPSHOT",
            name,
            format!("it may be newer than what is restored, but cannot be read: {why}"),
        ));
    };
    rivals.iter().for_each(|(label, problem)| unreadable(label, problem));
    cluster.unreadable.iter().for_each(|(global, error)| unreadable(global.id.label(), error.message()));
    strays.iter().for_each(|stray| unreadable(&stray.name, &stray.problem));
    found
}

/// What a wrong clock hides: databases that have only misdated snapshots, and newer accounts.
fn wrong_dates(
    cluster: &Cluster<'_>,
    points: &RecoveryPoints,
    until_ms: Option<u64>,
    dating: Dating<'_>,
) -> Vec<Change> {
    let (mut found, listed_ms) = (Vec::new(), cluster.global.as_ref().map_or(0, |(global, _)| global.backup_time_ms));
    if until_ms.is_none() && dating.of_time(listed_ms).has(Doubt::InFuture) {
        found.push(change(
            FAIL,
            "CLUSTER",
            cluster.id,
            "its list of databases is dated in the future, and may lack later ones; give an AS OF time",
        ));
    }
    let global = cluster.global.as_ref().and_then(|(global, _)| points.iter().find(|one| one.snapshot == global.id));
    if let Some(later) = global.and_then(|global| points.later_but_dated_earlier(global)) {
        let detail = "it is skipped, although it was taken later, because the clock went back; RESTORE GLOBAL SNAPSHOT applies it";
        found.push(change("WARNING", "SNAPSHOT", later.snapshot.label(), detail));
    }
    for all in points.databases().map(DatabasePoints::points) {
        let Some(last) = all.iter().rfind(|one| one.misdated && one.cluster_id == cluster.id) else { continue };
        let (label, may_be_newer) = (last.snapshot.label(), last.corrected_ms.is_none_or(|ms| ms > listed_ms));
        if may_be_newer && last.database.is_empty() {
            found.push(change(
                "WARNING",
                "SNAPSHOT",
                label,
                "it is skipped, because a wrong clock dated it; RESTORE GLOBAL SNAPSHOT applies it",
            ));
        } else if may_be_newer && all.iter().all(|one| one.misdated || one.is_range()) {
            let detail = "it is not restored, because a wrong clock dated all its snapshots; use RESTORE DATABASE";
            found.push(change(if until_ms.is_none() { FAIL } else { "WARNING" }, "DATABASE", &last.database, detail));
        }
    }
    found
}

/// In a lag of the clock, the list of databases may be that of another time. A database that it lacks gets no warning of its own.
fn doubt_about_lags(cluster: &Cluster<'_>, listing: &Listing, options: &Options) -> Option<Change> {
    let is_own = |one: &&DatabasePoints| one.points().first().is_some_and(|point| point.cluster_id == cluster.id);
    let stored = listing.points.databases().filter(is_own).flat_map(DatabasePoints::lags);
    let logged =
        listing.state.history.clock().repository_lags().into_iter().filter(|_| listing.state.cluster_id == cluster.id);
    let lags = Vec::from_iter(BTreeSet::from_iter(stored.copied().chain(logged)));
    let why = shortfall::lag_warning(&lags, options.until_ms?)?;
    let detail = format!("its databases and accounts may be those of another time, because {why}");
    Some(change(if options.is_exact { FAIL } else { "WARNING" }, "CLUSTER", cluster.id, detail))
}

fn check_complete(changes: &[Change]) -> Result<()> {
    let failures = changes.iter().filter(|change| change.action == FAIL).take(MAX_NAMED_FAILURES);
    let named: Vec<String> =
        failures.map(|one| format!("{} '{}': {}", one.kind.to_lowercase(), one.name, one.detail)).collect();
    if named.is_empty() {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "Cannot restore all databases, so nothing was changed: {}. EXPLAIN shows the whole plan; set \"{ALLOW_PARTIAL}\" = \
         \"true\" to restore the rest",
        named.join("; ")
    )))
}
