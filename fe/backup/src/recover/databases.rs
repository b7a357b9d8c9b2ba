//! Plans what RESTORE ALL DATABASES does with each database.

use super::choose::{Cluster, Evidence};
use super::role;
use crate::context::Context;
use crate::global::Change;
use crate::repository::findings::Findings;
use crate::repository::wrong_rows;
use crate::restore::submit::load::{Loaded, load_from};
use crate::restore::submit::point::{Found, Rules, Search};
use crate::restore::submit::request::RestoreRequest;
use crate::restore::submit::{propose, shortfall};
use coffer_fe_meta::catalog::database::{COUNTS_AS_WHOLE, portable};
use coffer_fe_meta::catalog::migration::recovered_role;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::error::number::DATABASE_EXISTS;
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{Objects, Properties};
use coffer_repo::points::RecoveryPoint;
use coffer_repo::verify::StoredMarks;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::join_all;
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The action of something that should be restored and cannot be.
pub(super) const FAIL: &str = "FAIL";
/// Databases whose snapshots and archives are read at once, each with up to 32 requests.
const PLANNED_AT_ONCE: usize = 8;
/// Jobs whose leases are awaited together.
const STARTED_AT_ONCE: usize = 32;

pub(super) fn change(action: &'static str, kind: &'static str, name: &str, detail: impl Into<String>) -> Change {
    Change { kind, name: name.to_owned(), action, detail: detail.into() }
}

pub(super) enum Step<'a> {
    Create(Definition),
    Restore(Box<Loaded<'a>>),
}

/// Why the statement leaves a database of this cluster alone, if it does.
fn reason_to_keep(state: &State, name: &str) -> Option<String> {
    let database = state.find_database(name)?;
    if database.tables.len() + database.views.len() > 0 {
        return Some("it has tables or views here; RESTORE DATABASE would overwrite them".to_owned());
    }
    let job = state.restores.values().find(|job| job.db == database.id && !job.state.is_over())?;
    Some(format!("job {} is restoring it", job.id))
}

/// Turns a database's row into KEEP if its step was refused and it was created, or got a table or a job, since the
/// plan. Otherwise returns the error.
fn keep_instead(state: &State, name: &str, error: Error, changes: &mut [Change]) -> Result<()> {
    let created =
        (error.number() == DATABASE_EXISTS).then(|| "it was empty, and was created here meanwhile".to_owned());
    let Some(reason) = reason_to_keep(state, name).or(created).filter(|_| !error.kind().is_transient()) else {
        return Err(error);
    };
    let is_planned = |row: &&mut Change| row.kind == "DATABASE" && row.name == name && row.action != "WARNING";
    changes.iter_mut().filter(is_planned).for_each(|row| *row = change("KEEP", "DATABASE", name, &reason));
    Ok(())
}

/// Creates the databases and their jobs, which then run side by side. Each plan sees the replicas of those before it.
pub(super) async fn start(context: &Context, mut steps: Vec<(String, Step<'_>)>, changes: &mut [Change]) -> Result<()> {
    let explain = |name: &str, error: Error| {
        let lead = format!("Cannot restore database '{name}'; repeat the statement to continue with it and the rest");
        Error::new(error.kind(), format!("{lead}: {error}"))
    };
    while !steps.is_empty() {
        let (mut confirmations, mut failure) = (Vec::new(), Ok(()));
        for (name, step) in steps.drain(..steps.len().min(STARTED_AT_ONCE)).collect::<Vec<_>>() {
            let recorded = match step {
                Step::Create(database) => context.meta.propose(Command::Define(database)).await.map(|_| None),
                Step::Restore(loaded) => propose::record(context, *loaded).boxed().await.map(Some),
            };
            let keep = |error| context.meta.view(|state| keep_instead(state, &name, error, changes)).map(|()| None);
            match recorded.or_else(keep) {
                Ok(None) => {}
                Ok(Some(job)) => {
                    confirmations.push(job.confirm(context).map_err(move |error| explain(&name, error)).boxed())
                }
                Err(error) => {
                    failure = Err(explain(&name, error));
                    break;
                }
            }
        }
        join_all(confirmations).await.into_iter().try_for_each(|confirmed| confirmed.map(drop)).and(failure)?;
    }
    Ok(())
}

pub(super) struct Plan<'a> {
    /// Each with its database's name.
    pub(super) steps: Vec<(String, Step<'a>)>,
    /// The time that the least recent of the chosen points reaches.
    pub(super) oldest_ms: u64,
}

struct Decision<'a> {
    action: &'static str,
    detail: String,
    step: Option<Step<'a>>,
    /// About the chosen snapshot.
    warnings: Vec<Change>,
}

impl Decision<'_> {
    fn nothing(action: &'static str, detail: impl Into<String>) -> Self {
        Decision { action, detail: detail.into(), step: None, warnings: Vec::new() }
    }

    /// For a database whose name a later one has taken.
    fn replaced(database: &Evidence<'_>) -> Self {
        let last = database.snapshot.map(|one| format!("; its last snapshot is {}", one.id)).unwrap_or_default();
        let detail = format!("an earlier database of this name was dropped or renamed, and is not restored{last}");
        Decision::nothing("WARNING", detail)
    }
}

pub(super) struct Source<'a> {
    pub(super) context: &'a Context,
    pub(super) search: Search<'a>,
    /// The properties of each restore job.
    pub(super) properties: &'a Properties,
}

impl<'a> Source<'a> {
    /// Adds a change per database.
    pub(super) async fn plan(
        &self,
        cluster: &Cluster<'_>,
        changes: &mut Vec<Change>,
        findings: &mut Findings,
    ) -> Result<Plan<'a>> {
        let (mut databases, mut found, mut searches) = (cluster.databases(), Vec::new(), Vec::new());
        databases.retain(|database| !database.was_dropped);
        for database in &databases {
            searches.push(self.newest(cluster, database).boxed());
        }
        let searched: Vec<_> = stream::iter(searches).buffered(PLANNED_AT_ONCE).boxed().collect().await;
        for (mut database, (newest, more)) in databases.into_iter().zip(searched) {
            findings.add(more);
            if let Ok(Some(Found { archived: Some(located), .. })) = &newest
                && located.at_ms > database.seen_ms
            {
                (database.name, database.seen_ms) = (located.database.clone(), located.at_ms);
            }
            found.push((database, newest));
        }
        let oldest_ms = found
            .iter()
            .filter_map(|(_, newest)| Some(newest.as_ref().ok()?.as_ref()?.point.end_ms))
            .fold(u64::MAX, u64::min);
        found.sort_by_key(|(database, _)| (database.name.clone(), Reverse(database.seen_ms)));
        let marks = &wrong_rows::all_marks(&self.search.listing.open).await?;
        let (mut decisions, mut previous) = (Vec::new(), None);
        for (database, newest) in found {
            let is_replaced = previous.replace(database.name.clone()).as_ref() == Some(&database.name);
            let decide = async move {
                let mut findings = Findings::default();
                let decided = match is_replaced {
                    true => Ok(Decision::replaced(&database)),
                    false => self.decide(cluster, &database, newest, marks, &mut findings).await,
                };
                (database.name, decided, findings)
            };
            decisions.push(decide.boxed());
        }
        let (mut decisions, mut steps) = (stream::iter(decisions).buffered(PLANNED_AT_ONCE).boxed(), Vec::new());
        while let Some((name, decided, more)) = decisions.next().await {
            findings.add(more);
            let decision = match decided {
                Err(error) if error.kind().is_transient() && error.kind() != ErrorKind::Limit => return Err(error),
                Err(error) => match self.context.meta.view(|state| reason_to_keep(state, &name)) {
                    Some(reason) => Decision::nothing("KEEP", reason),
                    None => Decision::nothing(FAIL, error.to_string()),
                },
                Ok(decision) => decision,
            };
            changes.extend(decision.warnings);
            changes.push(change(decision.action, "DATABASE", &name, decision.detail));
            steps.extend(decision.step.map(|step| (name, step)));
        }
        Ok(Plan { steps, oldest_ms })
    }

    /// A database that was empty at `listed_ms` may have got tables before the AS OF time.
    fn doubt_about_empty(&self, name: &str, newest: Option<&Found>, listed_ms: u64) -> Result<Option<Change>> {
        let is_known = |until_ms| until_ms <= listed_ms || newest.is_some_and(|one| one.point.contains(until_ms));
        if self.search.until_ms.is_none_or(is_known) {
            return Ok(None);
        }
        let text = format!("it was empty at {}, and later changes may be missing", exact_time(listed_ms));
        if self.search.is_exact {
            return Err(Error::conflict(format!("{text}; use that time, or leave out the property exact")));
        }
        Ok(Some(change("WARNING", "DATABASE", name, text)))
    }

    async fn newest(&self, cluster: &Cluster<'_>, database: &Evidence<'_>) -> (Result<Option<Found>>, Findings) {
        let points = database.snapshot.and_then(|one| self.search.listing.points.database(cluster.id, one.database_id));
        let Some(points) = points else { return (Ok(None), Findings::default()) };
        let until_ms = self.search.until_ms.unwrap_or(u64::MAX);
        let ranges = Vec::from_iter(
            points.points().iter().filter(|one| one.is_range() && !one.misdated && one.start_ms <= until_ms),
        );
        let is_archived = if ranges.is_empty() {
            // The archive may be misdated, or have lost its snapshot.
            points.archive_end(until_ms).is_some_and(|(end_ms, _)| !cluster.predates_last_run(end_ms))
        } else {
            ranges.iter().any(|range| !cluster.has_ended(range, until_ms))
        };
        let own = cluster
            .snapshots
            .iter()
            .filter(|one| database.snapshot.is_some_and(|newest| newest.database_id == one.database_id));
        let marked = BTreeSet::from_iter(
            own.filter(|one| one.database_properties.contains_key(COUNTS_AS_WHOLE)).map(|one| &one.id),
        );
        // What a schedule excludes is not meant to come back, unless another one still archives it.
        let is_whole = |point: &RecoveryPoint| {
            let schedule = cluster.global.as_ref().zip(point.schedule.as_ref());
            !point.partial
                || point.lost.is_empty() && marked.contains(&point.snapshot)
                || !is_archived
                    && point.lost.is_empty()
                    && schedule.is_some_and(|((_, content), tag)| content.excludes(&tag.name))
        };
        let rules = Rules { allows: &|_| true, is_whole: &is_whole, prefers_newest: false, is_named: false };
        let (found, findings) = self.search.in_database(points, rules).await;
        (found.map(Some), findings)
    }

    async fn decide(
        &self,
        cluster: &Cluster<'_>,
        database: &Evidence<'_>,
        newest: Result<Option<Found>>,
        marks: &StoredMarks,
        findings: &mut Findings,
    ) -> Result<Decision<'a>> {
        let (state, name) = (self.context.meta.view(State::clone), &database.name);
        if let Some(reason) = reason_to_keep(&state, name) {
            return Ok(Decision::nothing("KEEP", reason));
        }
        let (newest, listed_ms) = (newest?, cluster.catalog().map_or(0, |(_, at_ms)| at_ms));
        if let Some(saved) =
            database.saved.filter(|saved| saved.empty && newest.as_ref().is_none_or(|one| one.at_ms() <= listed_ms))
        {
            let role = role::later(self.search.listing, cluster, database, listed_ms).unwrap_or(&saved.properties);
            let step = state.find_database(name).is_none().then(|| {
                let properties = portable(&saved.properties).into_iter().chain(recovered_role(role)).collect();
                Step::Create(Definition::CreateDatabase { name: name.clone(), properties })
            });
            let action = if step.is_some() { "CREATE" } else { "UNCHANGED" };
            let closed = role::warning(name, role)
                .filter(|_| step.is_some())
                .map(|text| change("WARNING", "DATABASE", name, text));
            let warnings =
                self.doubt_about_empty(name, newest.as_ref(), listed_ms)?.into_iter().chain(closed).collect();
            return Ok(Decision { step, warnings, ..Decision::nothing(action, "it was empty") });
        }
        let mut found = newest.ok_or_else(|| match cluster.left_behind.get(name) {
            Some(id) => {
                Error::not_found(format!("only an earlier cluster has snapshots of it; set \"cluster_id\" = \"{id}\""))
            }
            None => Error::not_found("it had tables, but this repository has no snapshot of them from that time"),
        })?;
        let source = (&found.point.cluster_id, found.point.database_id);
        if *source.0 != state.cluster_id {
            wrong_rows::warn_unless_clear(wrong_rows::has_source(marks, source), &mut found.warnings)?;
        }
        let request = RestoreRequest::internal(
            self.context,
            &self.search.listing.repository,
            found.snapshot(),
            name,
            &Objects::All,
            self.properties,
        )?;
        let at_ms = found.at_ms();
        let (open, request) = (self.search.listing.open.clone(), request.for_recovery(self.search.listing, found));
        let mut loaded = load_from(open, self.context, request, findings).await?;
        if let Some(later) = role::later(self.search.listing, cluster, database, at_ms) {
            loaded.role.clone_from(later);
        }
        let closed = role::warning(name, &loaded.role)
            .or_else(|| role::reopened(self.search.listing, cluster, database, at_ms))
            .map(|text| change("WARNING", "DATABASE", name, text));
        let prepared = loaded.clone().plan(self.context)?;
        prepared.check()?;
        let new = prepared.new;
        let size = coffer_fe_schema::text::size(new.bytes);
        let detail = format!("as of {}, {size} from snapshot {}", exact_time(at_ms), new.label);
        let older = cluster.predates_last_run(at_ms).then(|| {
            format!(
                "database '{name}' comes back older than the accounts; another repository may have a newer snapshot"
            )
        });
        // The database's own row gives that time, and a warning per database would hide the others.
        let routine = self.search.until_ms.is_none().then(|| shortfall::ends_at_last_record(at_ms));
        let warnings = new.warnings.into_iter().filter(|text| Some(text) != routine.as_ref());
        let warnings = warnings.chain(older).map(|text| change("WARNING", "SNAPSHOT", &new.label, text));
        Ok(Decision {
            action: "RESTORE",
            detail,
            step: Some(Step::Restore(Box::new(loaded))),
            warnings: warnings.chain(closed).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::fixtures::{database, table};

    #[test]
    fn a_refused_step_becomes_a_keep_row_only_if_the_database_has_got_a_table() {
        let actions = |tables, error| {
            let (mut state, database) = (State::default(), database(tables));
            state.databases.insert(database.id, database);
            let mut rows = [("RESTORE", "d"), ("WARNING", "d"), ("RESTORE", "e")]
                .map(|(action, name)| change(action, "DATABASE", name, ""));
            keep_instead(&state, "d", error, &mut rows).ok().map(|()| rows.map(|row| row.action))
        };
        assert_eq!(actions(vec![table("t", &["t"])], Error::conflict("")), Some(["KEEP", "WARNING", "RESTORE"]));
        assert_eq!(actions(Vec::new(), Error::conflict("")), None);
        let exists = coffer_fe_meta::error::database_exists("d");
        assert_eq!(actions(Vec::new(), exists), Some(["KEEP", "WARNING", "RESTORE"]));
        // After a timeout the job may have been recorded.
        assert_eq!(actions(vec![table("t", &["t"])], Error::timeout("")), None);
    }
}
