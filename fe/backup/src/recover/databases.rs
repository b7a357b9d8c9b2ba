//! Plans what RESTORE ALL DATABASES does with each database.

use super::choose::{Cluster, Evidence};
use crate::context::Context;
use crate::global::Change;
use crate::submit::restore::choose::{Choice, check_dates};
use crate::submit::restore::request::RestoreRequest;
use crate::submit::restore::{archived, prepare, propose};
use coffer_fe_meta::catalog::cluster;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{Objects, Properties};
use coffer_repo::archive::Located;
use coffer_repo::{Listed, Repository};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::cmp::Reverse;

/// The action of something that should be restored and cannot be.
pub(super) const FAIL: &str = "FAIL";

pub(super) fn change(action: &'static str, kind: &'static str, name: &str, detail: impl Into<String>) -> Change {
    Change { kind, name: name.to_owned(), action, detail: detail.into() }
}

pub(super) enum Step<'a> {
    Create(Definition),
    Restore(Box<RestoreRequest<'a>>),
}

impl Step<'_> {
    pub(super) async fn start(self, context: &Context) -> Result<()> {
        match self {
            Step::Create(database) => context.meta.propose(Command::Define(database)).await.map(drop),
            Step::Restore(request) => propose::submit(context, *request).await.map(drop),
        }
    }
}

/// A database's newest state in the repository.
struct Newest {
    choice: Choice,
    archived: Option<Located>,
    at_ms: u64,
}

struct Decision<'a> {
    action: &'static str,
    detail: String,
    step: Option<Step<'a>>,
}

impl Decision<'_> {
    fn nothing(action: &'static str, detail: impl Into<String>) -> Self {
        Decision { action, detail: detail.into(), step: None }
    }
}

pub(super) struct Source<'a> {
    pub(super) context: &'a Context,
    pub(super) record: &'a cluster::Repository,
    pub(super) open: &'a Repository,
    pub(super) listed: &'a [Listed],
    pub(super) until_ms: Option<u64>,
    /// The properties of each restore job.
    pub(super) properties: &'a Properties,
}

impl<'a> Source<'a> {
    /// Returns the steps with their databases' names, and adds a change per database.
    pub(super) async fn plan(
        &self,
        cluster: &Cluster<'_>,
        changes: &mut Vec<Change>,
    ) -> Result<Vec<(String, Step<'a>)>> {
        let (mut found, mut steps, mut previous) = (Vec::new(), Vec::new(), None);

        for mut database in cluster.databases() {
            if database.was_dropped {
                continue;
            }
            let newest = self.newest(&database).boxed().await;
            if let Ok(Some(Newest { archived: Some(located), .. })) = &newest
                && located.at_ms > database.seen_ms
            {
                (database.name, database.seen_ms) = (located.database.clone(), located.at_ms);
            }
            found.push((database, newest));
        }
        found.sort_by_key(|(database, _)| (database.name.clone(), Reverse(database.seen_ms)));
        for (database, newest) in found {
            let decision = if previous.replace(database.name.clone()).as_ref() == Some(&database.name) {
                let last =
                    database.snapshot.map(|one| format!("; its last snapshot is {}", one.id)).unwrap_or_default();
                Decision::nothing(
                    "WARNING",
                    format!("an earlier database of this name was dropped or renamed, and is not restored{last}"),
                )
            } else {
                match self.decide(cluster, &database, newest, changes).boxed().await {
                    Err(error) if error.kind().is_transient() && error.kind() != ErrorKind::Limit => return Err(error),
                    decided => decided.unwrap_or_else(|error| Decision::nothing(FAIL, error.to_string())),
                }
            };
            changes.push(change(decision.action, "DATABASE", &database.name, decision.detail));
            steps.extend(decision.step.map(|step| (database.name, step)));
        }
        Ok(steps)
    }

    async fn newest(&self, database: &Evidence<'_>) -> Result<Option<Newest>> {
        let Some(snapshot) = database.snapshot else { return Ok(None) };
        if self.until_ms.is_none() {
            check_dates(self.listed, &snapshot.database, coffer_stdx::time::now_ms())?;
        }
        let partial = snapshot.partial.then(|| {
            format!("snapshot {} was taken with ON or EXCLUDE and has only part of the database", snapshot.id)
        });
        let newer = database.newer_part.map(|part| {
            format!("{} is newer, but has only part of the database; RESTORE SNAPSHOT applies it", part.id)
        });
        let mut choice = Choice { id: snapshot.id.clone(), warnings: partial.into_iter().chain(newer).collect() };
        let archived =
            archived::find(self.context, self.record.id, self.open, self.listed, &mut choice, self.until_ms).await?;
        Ok(Some(Newest {
            at_ms: archived.as_ref().map_or(snapshot.backup_time_ms, |located| located.at_ms),
            choice,
            archived,
        }))
    }

    /// Adds the warnings about the chosen snapshot to `changes`.
    async fn decide(
        &self,
        cluster: &Cluster<'_>,
        database: &Evidence<'_>,
        newest: Result<Option<Newest>>,
        changes: &mut Vec<Change>,
    ) -> Result<Decision<'a>> {
        let (state, name) = (self.context.meta.view(State::clone), &database.name);
        let existing = state.find_database(name);
        if existing.is_some_and(|found| found.tables.len() + found.views.len() > 0) {
            return Ok(Decision::nothing("KEEP", "it has tables or views here; RESTORE DATABASE would overwrite them"));
        }
        if let Some(job) =
            existing.and_then(|found| state.restores.values().find(|job| job.db == found.id && !job.state.is_over()))
        {
            return Ok(Decision::nothing("KEEP", format!("job {} is restoring it", job.id)));
        }
        let (newest, listed_ms) = (newest?, cluster.catalog().map_or(0, |(_, at_ms)| at_ms));
        if let Some(saved) =
            database.saved.filter(|saved| saved.empty && newest.as_ref().is_none_or(|one| one.at_ms <= listed_ms))
        {
            let step = existing.is_none().then(|| {
                Step::Create(Definition::CreateDatabase { name: name.clone(), properties: saved.properties.clone() })
            });
            return Ok(Decision {
                action: if step.is_some() { "CREATE" } else { "UNCHANGED" },
                detail: "it was empty".to_owned(),
                step,
            });
        }
        let Newest { choice, archived, at_ms } = newest.ok_or_else(|| match cluster.left_behind.get(name) {
            Some(id) => {
                Error::not_found(format!("only an earlier cluster has snapshots of it; set \"cluster_id\" = \"{id}\""))
            }
            None => Error::not_found("it had tables, but this repository has no snapshot of them from that time"),
        })?;
        let request =
            RestoreRequest::internal(self.context, self.record, choice.id, name, &Objects::All, self.properties)?;
        let request = request.for_recovery(archived, choice.warnings);
        let prepared = prepare::prepare(self.context, request.clone()).await?;
        prepared.check()?;
        let new = prepared.new;
        let size = coffer_fe_schema::text::size(new.bytes);
        let detail = format!("as of {}, {size} from snapshot {}", exact_time(at_ms), new.label);
        let older = cluster.predates_last_run(at_ms).then(|| {
            format!(
                "database '{name}' comes back older than the accounts; another repository may have a newer snapshot"
            )
        });
        changes
            .extend(new.warnings.into_iter().chain(older).map(|text| change("WARNING", "SNAPSHOT", &new.label, text)));
        Ok(Decision { action: "RESTORE", detail, step: Some(Step::Restore(Box::new(request))) })
    }
}
