//! A single copy of a database: BACKUP, RESTORE and a comparison.
//!
//! Each step is recorded in DIR/state.json before its statement is sent, so rerunning the command resumes after any
//! crash.

use super::command::{Command, Planned};
use super::compare::Compared;
use super::progress::{self, JobStats, JobStatus, Next, State, Step, TableBeforeBackup};
use super::side::{Attempts, Cluster, default_if_dropped};
use super::{check, database, plan, preview, probe, properties, snapshot};
use crate::client::{self, seconds_now};
use crate::sql::properties_clause;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::path::PathBuf;

/// The default snapshot label. A long non-ASCII database name is truncated to fit the limit of 195 bytes.
fn default_label(database: &str) -> String {
    const MAX_DATABASE_BYTES: usize = 160;
    format!("migrate_{}_{}", &database[..database.floor_char_boundary(MAX_DATABASE_BYTES)], seconds_now())
}

pub(super) struct Run<'a> {
    command: &'a Command<'a>,
    source: Cluster,
    target: Cluster,
    path: PathBuf,
    /// The label that `--label` asks for.
    label: Option<String>,
}

impl<'a> Run<'a> {
    pub(super) fn new(command: &'a Command<'a>, database: &str) -> Run<'a> {
        let suffix = if command.args.has_many() { format!("_{database}") } else { String::new() };
        let (path, label) =
            (command.dir.join(format!("state{suffix}.json")), command.args.label.clone().map(|label| label + &suffix));
        Run { command, source: command.source.clone(), target: command.target.clone(), path, label }
    }

    /// The state that an earlier run has left.
    pub(super) fn saved_state(&self, database: &str) -> Result<Option<State>> {
        let Some(state) = State::load(&self.path)? else { return Ok(None) };
        state.check_same_migration(&self.command.request(database), self.label.as_deref(), &self.path)?;
        self.source.tell(&format!("going on with {} in {}", state.label, self.command.dir.display()));
        Ok(Some(state))
    }

    /// Runs the remaining steps, and compares both sides.
    pub(super) async fn copy(mut self, state: &mut State) -> Result<Vec<Compared>> {
        fsx::create_dir(self.command.dir)?;
        if state.tables.is_empty() {
            // No state is saved, so the next run copies the tables that the database has by then.
            self.tables_at_target(state).await?;
            self.add_properties(&state.request.database).await?;
        } else {
            state.save(&self.path)?;
            if state.request.restore_properties != self.command.args.restore_properties {
                self.change_properties(state, &self.command.args.restore_properties).await?;
            }
            self.advance(state).await?;
        }
        check::all(&mut self.source, &mut self.target, state).await
    }

    pub(super) async fn plan(mut self, name: String) -> Result<Planned> {
        let (request, label) =
            (&self.command.request(&name), &self.label.clone().unwrap_or_else(|| default_label(&name)));
        let (database, has_many) = (&request.database, self.command.args.has_many());
        let mut from = self.source.inspect(database, &request.repository).await?;
        let to = self.target.inspect(database, &request.to_repository).await?;
        // Among many databases, one almost always has a scheduled backup running. Its copy then waits.
        from.running_job.take_if(|_| has_many);
        let first = plan::plan(request, &from, &to);
        let read = first.tables.iter().filter(|name| !first.views.contains_key(*name)).cloned();
        from.unreadable = self.source.unreadable(database, &read.collect::<Vec<_>>()).await;
        if from.repository.as_ref().is_some_and(|place| matches!(place.error.as_str(), "" | "NULL")) {
            from.label_taken = self.source.snapshot(&request.repository, label).await?.is_some();
        }
        let mut plan = if has_many { plan::assess(request, &from, &to) } else { plan::plan(request, &from, &to) };
        probe::check_repositories(&mut plan, request, (&mut self.source, &from), (&mut self.target, &to)).await?;
        Ok(Planned {
            steps: preview::steps_of_copy(request, label),
            request: request.clone(),
            label: label.clone(),
            plan,
        })
    }

    /// Change the restore properties, so that a rejected or failed restore can be retried with the same backup.
    async fn change_properties(&mut self, state: &mut State, given: &[(String, String)]) -> Result<()> {
        let objections = properties::objections(given);
        if !objections.is_empty() {
            return Err(Error::invalid(objections.join("; ")));
        }
        let seen = match state.step {
            Step::Restoring => self.target.job_status(&show_restore(state)).await?,
            _ => JobStatus::NotFound,
        };
        state.set_restore_properties(given, seen)?;
        state.save(&self.path)
    }

    fn record_step(&self, state: &mut State, step: Step) -> Result<()> {
        state.step = step;
        state.save(&self.path).context(|| "note how far the migration got".to_owned())
    }

    /// Run the remaining steps, up to the end of the restore.
    async fn advance(&mut self, state: &mut State) -> Result<()> {
        if state.step == Step::BackingUp {
            let mut attempts = Attempts::default();
            while !self.back_up(state, &mut attempts).await? {}
            self.record_step(state, Step::BackedUp)?;
        }
        if state.step == Step::BackedUp {
            // Check for conflicts now: from the next step on, tables at the target may come from this migration.
            self.check_no_name_conflicts(state).await?;
            self.record_step(state, Step::Restoring)?;
        }
        if state.step == Step::Restoring {
            // Before the restore, which would otherwise warn that the database lacks them.
            self.add_properties(&state.request.database).await?;
            let mut attempts = Attempts::default();
            while !self.restore(state, &mut attempts).await? {}
            self.record_step(state, Step::Restored)?;
        }
        if state.snapshot.is_empty() {
            self.record_snapshot_contents(state).await?;
            self.record_step(state, Step::Restored)?;
        }
        Ok(())
    }

    /// Returns false if another job must continue this one; see [`Cluster::follow_attempt`].
    async fn back_up(&mut self, state: &mut State, attempts: &mut Attempts) -> Result<bool> {
        let (database, label) = (state.request.database.clone(), state.label.clone());
        let repository = state.request.repository.clone();
        let show = client::show_backup(&database, &label);
        let seen = self.source.job_status(&show).await?;
        let snapshot = self.source.snapshot(&repository, &label).await?;
        let next = progress::next_for_backup(seen, snapshot.is_some());
        if next == Next::Send {
            for table in state.base_tables() {
                let columns = self.source.columns(&database, &table).await?;
                let partitions = self.source.partitions(&database, &table).await?;
                state.before.insert(table, TableBeforeBackup { columns, partitions });
            }
            self.record_step(state, Step::BackingUp)?;
            let tables: Vec<String> = state.tables.iter().map(|table| format!("`{table}`")).collect();
            let on = tables.join(", ");
            self.source
                .start_backup(
                    &database,
                    &format!("BACKUP SNAPSHOT `{database}`.`{label}` TO `{repository}` ON ({on})"),
                    &[],
                )
                .await?;
        }
        if next != Next::Continue || seen == JobStatus::Finished {
            let Some(ended) = self.source.follow_attempt(&show, "backup", attempts).await? else { return Ok(false) };
            state.backup = Some(JobStats::of(&ended));
        }
        let timestamp = self.source.snapshot(&repository, &label).await?;
        state.timestamp =
            Some(timestamp.ok_or_else(|| Error::not_found(format!("no snapshot {label} after its backup")))?);
        Ok(true)
    }

    /// Fail if tables with the migrated names were created at the target after planning.
    async fn check_no_name_conflicts(&mut self, state: &State) -> Result<()> {
        let there = self.tables_at_target(state).await?;
        if there.is_empty() {
            return Ok(());
        }
        let names = there.join(", ");
        Err(Error::conflict(format!(
            "tables of these names came to the target meanwhile: {names}; drop or rename them, then run this again"
        )))
    }

    async fn tables_at_target(&mut self, state: &State) -> Result<Vec<String>> {
        let database = &state.request.database;
        self.target.query(&format!("CREATE DATABASE IF NOT EXISTS `{database}`")).await?;
        let tables = self.target.query(&format!("SHOW TABLES FROM `{database}`")).await?;
        let names = tables.iter().filter_map(|row| row.cells().first().and_then(|(_, name)| name.clone()));
        Ok(names.filter(|name| state.tables.contains(name)).collect())
    }

    /// Like [`Run::back_up`].
    async fn restore(&mut self, state: &mut State, attempts: &mut Attempts) -> Result<bool> {
        let label = &state.label;
        let there = self.tables_at_target(state).await?;
        let show = show_restore(state);
        match progress::next_for_restore(self.target.job_status(&show).await?, !there.is_empty()) {
            Next::Send => self.send_restore(state).await?,
            Next::Follow | Next::Continue => {}
            Next::Refuse => {
                return Err(Error::conflict(format!(
                    "the target has tables {} and knows no restore {label}: drop them, then run this again",
                    there.join(", ")
                )));
            }
        }
        let Some(ended) = self.target.follow_attempt(&show, "restore", attempts).await? else { return Ok(false) };
        state.restore = Some(JobStats::of(&ended));
        Ok(true)
    }

    /// Copies the database properties that the target lacks. Existing ones keep their values.
    async fn add_properties(&mut self, name: &str) -> Result<()> {
        let (mut missing, target) = (self.source.properties(name).await?, self.target.properties(name).await?);
        missing.retain(|key, _| database::is_portable(key) && !target.contains_key(key));
        if missing.is_empty() {
            return Ok(());
        }
        self.target.query(&format!("ALTER DATABASE `{name}` SET{}", database::clause(&missing))).await.map(drop)
    }

    /// Records the snapshot's partitions in `state`. Prefers the repository's listing, because the target's tables may
    /// have changed since the restore.
    async fn record_snapshot_contents(&mut self, state: &mut State) -> Result<()> {
        let (database, timestamp) = (&state.request.database, state.timestamp.as_deref().unwrap_or_default());
        let details = self.target.details(&state.request.to_repository, &state.label, timestamp).await?;
        let mut listed = snapshot::from_details(&details).unwrap_or_default();
        for table in state.base_tables() {
            let target = default_if_dropped(self.target.partitions(database, &table).await)?;
            let mut marks = match listed.remove(&table) {
                Some(marks) => marks,
                None => {
                    let source = default_if_dropped(self.source.partitions(database, &table).await)?;
                    let before = state.before.get(&table).cloned().unwrap_or_default();
                    snapshot::inferred(&before.partitions, &source, &target)
                }
            };
            for (name, mark) in &mut marks {
                mark.target_id = target.get(name).map(|there| there.id);
            }
            state.snapshot.insert(table, marks);
        }
        Ok(())
    }

    async fn send_restore(&mut self, state: &State) -> Result<()> {
        let request = &state.request;
        let timestamp = state.timestamp.as_deref().unwrap_or_default();
        let mut properties = vec![("backup_timestamp".to_owned(), timestamp.to_owned())];
        properties.extend_from_slice(&request.restore_properties);
        let statement = format!(
            "RESTORE SNAPSHOT `{}`.`{}` FROM `{}`{}",
            request.database,
            state.label,
            request.to_repository,
            properties_clause(&properties)
        );
        self.target.start_job(&request.database, &statement).await
    }
}

fn show_restore(state: &State) -> String {
    client::show_restore(&state.request.database, &state.label)
}
