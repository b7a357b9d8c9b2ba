//! Creates and changes schedule records. `runner` starts the backups and retention.

use super::destination::Destination;
use super::retention::evidence::Evidence;
use super::retention::explain::{self, Explained};
use super::statement::{stored_selection, stored_timing};
use super::traffic::{Traffic, survey};
use super::{ownership, properties, timing};
use crate::backup::submit::objects;
use crate::context::Context;
use crate::repository::wrong_rows::Marks;
use crate::repository::{check_apart, check_copy_target, exposure};
use crate::submit::simulate;
use coffer_fe_cluster::protection::MASTER_KEY;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::copy::{COPY_PREFIX, COPY_TO};
use coffer_fe_meta::catalog::schedule::{REPOSITORY, ScheduleSpec};
use coffer_fe_meta::command::{Command, LedgerChange, ScheduleChange};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits::MAX_LEDGER_CHANGE;
use coffer_fe_meta::state::State;
use coffer_fe_raft::preparatory;
use coffer_fe_sql::ast::{CreateSchedule, Objects, Properties, ScheduleTiming};
use coffer_stdx::time::now_ms;
use std::collections::BTreeSet;

/// Changes a schedule's timing and properties. Returns the warnings.
pub async fn alter(
    context: &Context,
    name: &str,
    timing: Option<&ScheduleTiming>,
    properties: &Properties,
) -> Result<Vec<String>> {
    let timing = timing.map(stored_timing);
    if let Some(timing) = &timing {
        timing::check(timing, now_ms())?;
    }
    let properties = properties::for_alter(properties)?;
    let mut warnings = timing::warnings(timing.as_ref(), &properties);
    let state = context.meta.view(State::clone);
    let schedule = state.find_schedule(name).ok_or_else(|| unknown(name))?;
    let mut spec = schedule.spec.clone();
    if let Some(destination) = properties.get(REPOSITORY) {
        let record = state.repository(destination)?;
        within("the repository", context.open(record)).await?;
        spec.repository = record.id;
    }
    let has_former_copies = state.extensions().has_former_copies(&schedule.id);
    if properties.contains_key(COPY_TO) || !has_former_copies && spec.repository == schedule.spec.repository {
        warnings.extend(check_copies(context, &state, &spec, &properties).await?);
    }
    let has_new_target =
        [COPY_TO, REPOSITORY].iter().any(|key| properties.get(*key).is_some_and(|name| !name.is_empty()));
    propose(context, name, ScheduleChange::Alter { timing, properties }).await?;
    if has_new_target {
        warnings.extend(context.meta.view(|state| exposure::by_schedule(state, name)));
    }
    let has_copy = |state: &State| state.extensions().schedule_copies.contains_key(&schedule.id);
    if spec.repository != schedule.spec.repository && has_copy(&state) && !context.meta.view(has_copy) {
        warnings.push(format!(
            "the schedule has no second copy now; set {COPY_TO} to another repository. The earlier copies stay under the \
             {COPY_PREFIX}keep_ rules until ADOPT SNAPSHOTS"
        ));
    }
    Ok(warnings)
}

/// What retention would do after an ALTER with these properties. Changes nothing.
pub async fn explain(context: &Context, name: &str, properties: &Properties) -> Result<Vec<Explained>> {
    let (state, id) = as_proposed(context.meta.view(State::clone), name, properties)?;
    Box::pin(explain::explain(context, &state, &id)).await
}

/// The bytes that the schedule would move in a month after an ALTER with these properties. Changes nothing.
pub async fn traffic(context: &Context, name: &str, properties: &Properties) -> Result<Vec<Traffic>> {
    let actual = context.meta.view(State::clone);
    let (proposed, id) = as_proposed(actual.clone(), name, properties)?;
    check_copies(context, &proposed, &proposed.schedules[&id].spec, &properties::for_alter(properties)?).await?;
    Box::pin(survey::traffic(context, &actual, &proposed, &id)).await
}

/// The state after an ALTER with these properties, and the schedule's id.
fn as_proposed(mut state: State, name: &str, properties: &Properties) -> Result<(State, String)> {
    let properties = properties::for_alter(properties)?;
    let id = state.find_schedule(name).ok_or_else(|| unknown(name))?.id.clone();
    let alter = (!properties.is_empty()).then_some(ScheduleChange::Alter { timing: None, properties });
    // A paused schedule is shown as if it were resumed, which is when it takes over a lost cluster's snapshots.
    for change in alter.into_iter().chain([ScheduleChange::Resume]) {
        simulate(&mut state, &Command::Schedule { id: id.clone(), change, now_ms: now_ms() })?;
    }
    Ok((state, id))
}

/// Checks the `given` properties that concern the second repository, and returns warnings about them.
async fn check_copies(
    context: &Context,
    state: &State,
    spec: &ScheduleSpec,
    given: &Properties,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    let set = |key: &str| given.get(key).or(spec.properties.get(key)).filter(|value| !value.is_empty());
    if let Some(key) = given.keys().find(|key| key.starts_with(COPY_PREFIX) && set(key).is_some()) {
        let target =
            set(COPY_TO).ok_or_else(|| Error::invalid(format!("{key} has no effect without {COPY_TO}; set both")))?;
        let (source, target) = (&state.repositories[&spec.repository], state.repository(target)?);
        check_copy_target(source, target)?;
        check_apart(context, source, target).await?;
        if source.properties.contains_key(MASTER_KEY) && !target.properties.contains_key(MASTER_KEY) {
            warnings.push(format!("repository {} is not encrypted, so the copies are stored decrypted", target.name));
        }
    }
    Ok(warnings)
}

/// Creates a schedule. Returns the warnings.
pub async fn create(context: &Context, statement: &CreateSchedule) -> Result<Vec<String>> {
    coffer_fe_sql::names::check_common("backup schedule", &statement.name)?;
    let timing = stored_timing(&statement.timing);
    timing::check(&timing, now_ms())?;
    let properties = properties::for_create(&statement.properties)?;
    let selection = stored_selection(&statement.objects)?;
    let state = context.meta.view(State::clone);
    if statement.if_not_exists && state.find_schedule(&statement.name).is_some() {
        return Ok(Vec::new());
    }
    let repository = state.repository(&statement.repository)?.id;
    let mut warnings = match &statement.database {
        Some(database) => objects::choose(state.database(database)?, &statement.objects)?.1,
        None if statement.objects == Objects::All => Vec::new(),
        None => return Err(Error::invalid("FOR ALL DATABASES takes no ON or EXCLUDE; use FOR DATABASE")),
    };
    warnings.extend(timing::warnings(Some(&timing), &properties));
    let (name, database) = (statement.name.clone(), statement.database.clone());
    let spec = ScheduleSpec { name, database, repository, selection, timing, properties };
    warnings.extend(check_copies(context, &state, &spec, &spec.properties).await?);
    let id = uuid::Uuid::new_v4().simple().to_string();
    let change = ScheduleChange::Create(Box::new(spec));
    context.meta.propose(Command::Schedule { id, change, now_ms: now_ms() }).await?;
    warnings.extend(context.meta.view(|state| exposure::by_schedule(state, &statement.name)));
    Ok(warnings)
}

/// Makes the schedule own its `adoptable` snapshots, so that its next retention pass covers them. Returns their labels.
pub async fn adopt(context: &Context, name: &str, like: Option<&str>) -> Result<Vec<String>> {
    let state = context.meta.view(State::clone);
    let schedule = state.find_schedule(name).ok_or_else(|| unknown(name))?;
    let evidence = Evidence::list(context, Destination::first(&state, schedule)).await?;
    // Read the state again, because runs may have finished during the listing.
    let snapshots = ownership::adoptable(&context.meta.view(State::clone), schedule, &evidence.listed, like);
    let labels = BTreeSet::from_iter(snapshots.iter().map(|(label, _)| label.as_str()));
    let adopted = evidence.listed.iter().flat_map(|one| &one.summary).filter(|one| labels.contains(one.id.label()));
    let marks = Marks::read(&state, schedule.spec.repository, &evidence.open).await?;
    let adopted = Vec::from_iter(adopted);
    if adopted.iter().any(|one| one.cluster_id != state.cluster_id)
        && let Some(doubt) =
            marks.doubt("no snapshot was adopted", &Destination::first(&state, schedule).repository()?.name)
    {
        return Err(doubt);
    }
    marks.concerning(&state, &adopted).remember(context).await?;
    for batch in snapshots.chunks(MAX_LEDGER_CHANGE) {
        let change = ScheduleChange::Ledger(LedgerChange::Adopt(batch.to_vec()));
        preparatory(context.meta.propose(Command::Schedule { id: schedule.id.clone(), change, now_ms: now_ms() }))
            .await?;
    }
    Ok(snapshots.into_iter().map(|(label, _)| label).collect())
}

pub async fn propose(context: &Context, name: &str, change: ScheduleChange) -> Result<()> {
    let id = context.meta.view(|state| state.find_schedule(name).map(|schedule| schedule.id.clone()));
    let id = id.ok_or_else(|| unknown(name))?;
    context.meta.propose(Command::Schedule { id, change, now_ms: now_ms() }).await?;
    Ok(())
}

pub fn unknown(name: &str) -> Error {
    Error::not_found(format!("Backup schedule '{name}' does not exist; see SHOW BACKUP SCHEDULES"))
}
