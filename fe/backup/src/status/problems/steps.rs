//! The statements and commands that clear a problem's symptoms once its outside cause is gone. None deletes anything. Pure.

use super::Scene;
use super::culprit::Culprit;
use super::symptom::Symptom;
use crate::backup::label::label_part;
use crate::status::backups;
use crate::status::cause::Cause;
use crate::status::origin::{Origin, Part};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::job_summary::{JobSummary, Kind};
use coffer_fe_schema::text::quoted;
use coffer_fe_sql::quote_identifier as name;
use coffer_proto::ids::RepositoryId;
use coffer_repo::layout::timestamp_text;
use coffer_stdx::ErrorKind;
use coffer_stdx::secret::is_secret_key;
use std::collections::BTreeSet;

/// The most steps of one problem. Once they have run, the problem shows the next ones.
const MAX_STEPS: usize = 20;
const WAIT: &str = r#""wait" = "true""#;
const DAY_MS: u64 = 86_400_000;

/// Steps run in this order, because each can depend on the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Unblock,
    Mend,
    BackUp,
    Drill,
}

type Step = (Stage, String);

pub(super) fn of(scene: Scene<'_>, culprit: &Culprit, symptoms: &[Symptom]) -> Vec<String> {
    let mut all = of_culprit(scene, culprit);
    // The snapshot that has wrong rows would only fail its drill again.
    let is_useful = |one: &&Symptom| !matches!((culprit, &one.origin), (Culprit::WrongRows(_), Origin::Drill(_)));
    all.extend(symptoms.iter().filter(is_useful).flat_map(|symptom| of_symptom(scene, symptom)).flatten());
    all.sort_by_key(|(stage, _)| *stage);
    let mut seen = BTreeSet::new();
    all.into_iter().map(|(_, step)| step).filter(|step| seen.insert(step.clone())).take(MAX_STEPS).collect()
}

fn of_culprit(scene: Scene<'_>, culprit: &Culprit) -> Vec<Step> {
    let Scene { state, outages, .. } = scene;
    match culprit {
        Culprit::Repository(id)
            if outages.repositories.get(id).is_some_and(|error| error.kind() == ErrorKind::Denied) =>
        {
            Vec::from_iter(state.repositories.get(id).and_then(new_credentials))
        }
        Culprit::Damage(id) => {
            let Some(repository) = state.repositories.get(id) else { return Vec::new() };
            let (known, on) = (outages.damaged.get(id).map_or(&[][..], Vec::as_slice), name(&repository.name));
            if known.is_empty() {
                return vec![(Stage::Mend, format!("VERIFY REPOSITORY {on} PROPERTIES ({WAIT});"))];
            }
            let repair = |label: &str| format!("REPAIR SNAPSHOT {} ON {on} PROPERTIES ({WAIT});", name(label));
            let repairable = known.iter().filter(|one| one.may_be_repaired() && !repository.read_only);
            repairable.map(|one| (Stage::Mend, repair(&one.label))).collect()
        }
        Culprit::SetAside => vec![(Stage::Mend, "RECOVER SET ASIDE ROWS;".to_owned())],
        Culprit::Cutover(command) => vec![(Stage::Unblock, command.clone())],
        Culprit::FailingNotification(hook) => vec![(Stage::Unblock, format!("TEST NOTIFICATION {};", name(hook)))],
        _ => Vec::new(),
    }
}

/// `None` if the repository has no credentials of its own.
fn new_credentials(repository: &Repository) -> Option<Step> {
    let keys = repository.properties.keys().filter(|key| is_secret_key(key) && !key.contains("encryption"));
    let pairs = Vec::from_iter(keys.map(|key| format!("{} = \"<new value>\"", quoted(key)))).join(", ");
    let statement = format!("ALTER REPOSITORY {} SET PROPERTIES ({pairs});", name(&repository.name));
    (!pairs.is_empty()).then_some((Stage::Unblock, statement))
}

/// `None` if no statement can help.
fn of_symptom(scene: Scene<'_>, symptom: &Symptom) -> Option<Vec<Step>> {
    let state = scene.state;
    let database = symptom.db.and_then(|db| state.databases.get(&db));
    let schedule = |id: &String| state.schedules.get(id).map(|schedule| name(&schedule.spec.name));
    let step = match (&symptom.origin, symptom.cause) {
        (Origin::Schedule(id, Part::Pause), _) | (Origin::Schedule(id, Part::Archive), Cause::Paused) => {
            (Stage::Unblock, format!("RESUME BACKUP SCHEDULE {};", schedule(id)?))
        }
        // Stalled work continues by itself.
        (Origin::Schedule(..), Cause::Stalled) => return None,
        (Origin::Schedule(id, _), _) => {
            (Stage::BackUp, format!("RUN BACKUP SCHEDULE {} PROPERTIES ({WAIT});", schedule(id)?))
        }
        (Origin::SlowPass(id, pass_ms), _) => {
            let days = pass_ms.saturating_mul(3).div_ceil(2 * DAY_MS);
            (
                Stage::Unblock,
                format!("ALTER BACKUP SCHEDULE {} SET (\"verify_every\" = \"{days} DAY\");", schedule(id)?),
            )
        }
        (Origin::Job(job), Cause::Paused) => (Stage::Unblock, resume(&state.job_summary(*job)?, database?)),
        (Origin::LostTablets, _) => {
            let from = name(&state.repositories.get(backups::recent_repositories(state, database?).first()?)?.name);
            (Stage::Mend, format!("RESTORE LOST TABLETS FROM {from} FOR DATABASE {};", name(&database?.name)))
        }
        (Origin::Backup(id) | Origin::Lock(id), _) => {
            back_up(scene, database?, target(scene, database?, Some(*id))?, "")
        }
        (Origin::Database, Cause::Unprotected | Cause::Overdue | Cause::Incomplete) => {
            back_up(scene, database?, target(scene, database?, None)?, "")
        }
        (Origin::WrongRows(id), _) => {
            let (database, to) = (database?, target(scene, database?, Some(*id))?);
            return Some(vec![
                back_up(scene, database, to, r#""type" = "full", "#),
                drill(&new_label(scene, database), to),
            ]);
        }
        (Origin::Drill(id), _) => {
            let mut newest = backups::copies(state, database?).into_iter().chain(backups::candidates(state, database?));
            drill(&newest.find(|backup| backup.repository == *id)?.label, state.repositories.get(id)?)
        }
        (Origin::LostCopy(label, id), _) => {
            let original = backups::candidates(state, database?).into_iter().find(|backup| backup.label == *label)?;
            let [from, to] =
                [original.repository, *id].map(|id| state.repositories.get(&id).map(|one| name(&one.name)));
            (Stage::Mend, format!("COPY SNAPSHOT {} FROM {} TO {} PROPERTIES ({WAIT});", name(label), from?, to?))
        }
        _ => return None,
    };
    Some(vec![step])
}

fn resume(job: &JobSummary<'_>, database: &Database) -> String {
    match job.kind {
        Kind::Backup => format!("RESUME BACKUP FROM {};", name(&database.name)),
        Kind::Restore => format!("RESUME RESTORE FROM {};", name(&database.name)),
        Kind::Copy => format!("RESUME COPY WHERE JobId = {};", job.id),
        _ => format!("RESUME VERIFY WHERE JobId = {};", job.id),
    }
}

/// Where a new backup should go: to `wanted`, where the last one went, or to a repository that works.
fn target<'a>(scene: Scene<'a>, database: &Database, wanted: Option<RepositoryId>) -> Option<&'a Repository> {
    let state = scene.state;
    let working = state.repositories.keys().copied().filter(|id| !scene.outages.repositories.contains_key(id));
    let ids = wanted.into_iter().chain(backups::recent_repositories(state, database)).chain(working);
    ids.filter_map(|id| state.repositories.get(&id)).find(|repository| !repository.read_only)
}

/// Labels are unique in a repository, and two names can have the same label part.
fn new_label(scene: Scene<'_>, database: &Database) -> String {
    format!("{}{}_{}", label_part(&database.name), database.id, timestamp_text(scene.now_ms).replace('-', ""))
}

/// `properties` is empty or ends with a comma.
fn back_up(scene: Scene<'_>, database: &Database, to: &Repository, properties: &str) -> Step {
    let (label, db, to) = (name(&new_label(scene, database)), name(&database.name), name(&to.name));
    (Stage::BackUp, format!("BACKUP SNAPSHOT {db}.{label} TO {to} PROPERTIES ({properties}{WAIT});"))
}

fn drill(label: &str, on: &Repository) -> Step {
    let (label, on) = (name(label), name(&on.name));
    (Stage::Drill, format!("VERIFY SNAPSHOT {label} ON {on} PROPERTIES (\"mode\" = \"restore\", {WAIT});"))
}
