//! Captures global snapshots (accounts, repositories, schedules) and plans their restore. Pure, except for `execute`.

pub mod execute;

use crate::repository::{exposure, weakening};
use coffer_fe_cluster::protection::{CIPHER, KEY_FILE, MASTER_KEY, PASSPHRASE};
use coffer_fe_meta::account::{AccountName, Privilege, Rights, Role, User};
use coffer_fe_meta::catalog::cluster::{Access, Repository};
use coffer_fe_meta::catalog::copy::COPY_TO;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::RestoreState;
use coffer_fe_meta::catalog::migration::stored;
use coffer_fe_meta::catalog::schedule::{REPOSITORY, ScheduleSpec};
use coffer_fe_meta::command::{AccountChange, GlobalRestore, NewRepository, RestoredSchedule};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Properties;
use coffer_repo::ScheduleTag;
use coffer_stdx::secret::is_secret_key;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Returns a repository's properties in plain text.
pub type Decrypt<'a> = &'a dyn Fn(&Properties) -> Result<Properties>;

/// The content of a global snapshot. It has password hashes and may have credentials, so it has no `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Content {
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
    repositories: Vec<SavedRepository>,
    schedules: Vec<SavedSchedule>,
    /// `None` before feature version 13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) databases: Option<Vec<SavedDatabase>>,
    /// The ids of the clusters that this one was recovered from, each with the time of its recovery.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) predecessors: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SavedDatabase {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) properties: Properties,
    /// Whether it has no tables or views.
    pub(crate) empty: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct SavedRepository {
    #[serde(flatten)]
    definition: Repository,
    /// The names of the secret properties that were left out.
    omitted: Vec<String>,
}

impl SavedRepository {
    /// Names the statement that gives the repository its omitted secrets.
    fn how_to_complete(&self) -> String {
        let names = self.omitted.iter().filter(|name| *name != KEY_FILE);
        let names = names.map(|name| if name == MASTER_KEY { PASSPHRASE } else { name.as_str() });
        let properties: Vec<String> = names.map(|name| format!("{name:?} = \"...\"")).collect();
        format!(
            "the snapshot lacks its secrets; give them with ALTER REPOSITORY `{}` SET PROPERTIES ({})",
            self.definition.name.replace('`', "``"),
            properties.join(", ")
        )
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct SavedSchedule {
    repository: String,
    spec: ScheduleSpec,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<String>,
}

/// The action that a restore takes on one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// ROLE, USER, REPOSITORY or SCHEDULE.
    pub kind: &'static str,
    pub name: String,
    /// CREATE, REPLACE, UNCHANGED, KEEP, SKIP, DROP or WARNING.
    pub action: &'static str,
    /// The reason for the action, or a manual step that remains.
    pub detail: String,
}

/// Options and caller context for a global restore.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Replace users and roles that exist and differ.
    pub overwrite: bool,
    /// Whether the caller holds NODE_PRIV, which is required to grant that privilege or to change its holders.
    pub holds_node: bool,
    pub now_ms: u64,
}

#[derive(Default)]
pub struct Plan {
    /// The payload of `Command::RestoreGlobal`. Repository properties are in plain text; schedules have no id yet.
    pub restore: GlobalRestore,
    /// One entry per object of the snapshot, and per copied account that the snapshot no longer has.
    pub changes: Vec<Change>,
}

impl Content {
    /// Captures a cluster's users, roles, repositories and schedules. Credentials are included only if `decrypt` is
    /// given, and a master key only if its repository allows it.
    pub fn of(state: &State, decrypt: Option<Decrypt<'_>>) -> Result<Content> {
        let mut content = Content { users: state.users.clone(), roles: state.roles.clone(), ..Content::default() };
        for repository in state.repositories.values() {
            let mut definition = repository.clone();
            let is_left_out = |name: &String| match decrypt {
                Some(_) => name == MASTER_KEY && exposure::is_kept_out(&repository.properties),
                None => is_secret_key(name),
            };
            let left_out = definition.properties.extract_if(.., |name, _| is_left_out(name));
            let mut omitted: Vec<String> = left_out.map(|(name, _)| name).collect();
            // The definition may itself have been restored without its key.
            if repository.properties.contains_key(CIPHER) && !repository.properties.contains_key(MASTER_KEY) {
                omitted.push(MASTER_KEY.to_owned());
            }
            if let Some(decrypt) = decrypt {
                definition.properties = decrypt(&definition.properties)?;
            }
            content.repositories.push(SavedRepository { definition, omitted });
        }
        let is_recoverable = state.rules >= feature_version::RESILIENCE;
        for schedule in state.schedules.values() {
            let repository =
                state.repositories.get(&schedule.spec.repository).map(|one| one.name.clone()).unwrap_or_default();
            let id = is_recoverable.then(|| schedule.id.clone());
            content.schedules.push(SavedSchedule { repository, spec: schedule.spec.clone(), id });
        }
        let saved = |db: &Database| SavedDatabase {
            id: db.id.0,
            name: db.name.clone(),
            properties: stored(&db.properties),
            // A database whose restore is running or has failed must not be recovered as empty.
            empty: !state.has_own_objects(db)
                && state
                    .restores
                    .values()
                    .rfind(|job| job.db == db.id)
                    .is_none_or(|job| job.state == RestoreState::Finished),
        };
        content.databases =
            is_recoverable.then(|| state.databases.values().filter(|db| !state.is_transient(db)).map(saved).collect());
        content.predecessors.clone_from(&state.extensions().predecessors);
        Ok(content)
    }

    /// The id that the schedule had, if it was saved.
    pub(crate) fn schedule_id(&self, name: &str) -> Option<String> {
        self.schedules.iter().find(|saved| saved.spec.name == name)?.id.clone()
    }

    /// Whether the schedule that took a snapshot exists, and has a continuous backup.
    pub(crate) fn archives(&self, tag: &ScheduleTag) -> bool {
        let is_it = |saved: &SavedSchedule| saved.id.as_ref().map_or(saved.spec.name == tag.name, |id| *id == tag.id);
        self.schedules.iter().any(|saved| is_it(saved) && saved.spec.is_continuous())
    }

    /// Whether the schedule of this name leaves out tables with EXCLUDE.
    pub(crate) fn excludes(&self, schedule: &str) -> bool {
        self.schedules.iter().any(|saved| saved.spec.name == schedule && saved.spec.selection.exclude)
    }

    pub fn plan(&self, state: &State, options: Options) -> Plan {
        let mut plan = self.plan_accounts(state, None, options);
        self.repositories.iter().for_each(|saved| plan.add_repository(state, saved, options.now_ms));
        self.schedules.iter().for_each(|saved| plan.add_schedule(state, saved));
        plan
    }

    /// Plans copying only the users and roles. `source` is the id of the cluster that took the snapshot. Accounts
    /// copied from that cluster earlier are updated or dropped to match it; others are treated as in [`Content::plan`].
    pub fn plan_copy(&self, state: &State, source: &str, options: Options) -> Plan {
        let mut plan = self.plan_accounts(state, Some(source), options);
        for (key, user) in state.users.iter().filter(|(key, _)| !self.users.contains_key(*key)) {
            if user.copied_from.as_deref() == Some(source) {
                let name = AccountName::from_key(key);
                let has_node = Rights::of(user, name.is_root(), &state.roles).holds(Privilege::Node);
                let shown = name.to_string();
                plan.add_drop("USER", &shown, AccountChange::DropUser { name }, !has_node || options.holds_node);
            }
        }
        for (name, role) in state.roles.iter().filter(|(name, _)| !self.roles.contains_key(*name)) {
            if role.copied_from.as_deref() == Some(source) {
                let allowed = !role.grants.global.contains(&Privilege::Node) || options.holds_node;
                plan.add_drop("ROLE", name, AccountChange::DropRole { role: name.clone() }, allowed);
            }
        }
        plan
    }

    fn plan_accounts(&self, state: &State, source: Option<&str>, options: Options) -> Plan {
        let mut plan = Plan::default();
        let origin = |saved: &Option<String>| source.map(str::to_owned).or_else(|| saved.clone());
        let options_for = |copied_from: Option<&str>| Options {
            overwrite: options.overwrite || (source.is_some() && copied_from == source),
            ..options
        };
        let mut roles = state.roles.clone();
        for (name, role) in &self.roles {
            let role = &Role { copied_from: origin(&role.copied_from), ..role.clone() };
            let existing = state.roles.get(name);
            let options = options_for(existing.and_then(|old| old.copied_from.as_deref()));
            let has_node = existing.into_iter().chain([role]).any(|role| role.grants.global.contains(&Privilege::Node));
            let (action, detail) = decide(existing.map(|old| old.grants == role.grants), has_node, options);
            match action {
                "CREATE" => drop(plan.restore.new_roles.insert(name.clone(), role.clone())),
                "REPLACE" => drop(plan.restore.replaced_roles.insert(name.clone(), role.clone())),
                _ => {}
            }
            plan.note("ROLE", name, action, detail);
        }
        roles.extend(plan.restore.new_roles.clone().into_iter().chain(plan.restore.replaced_roles.clone()));
        for (key, user) in &self.users {
            let (name, existing) = (AccountName::from_key(key), state.users.get(key));
            // Leave root's `copied_from` unset: root cannot be dropped and is never synced with another cluster's root.
            let user = &User { copied_from: origin(&user.copied_from).filter(|_| !name.is_root()), ..user.clone() };
            let options = options_for(existing.and_then(|old| old.copied_from.as_deref()));
            let namesakes = source.map(|source| own_namesakes(state, &name, source)).unwrap_or_default();
            if let Some(own) =
                namesakes.iter().find(|own| name.shadows(own) && existing.is_none() && !options.overwrite)
            {
                let detail = format!(
                    "it would take over logins of the existing account {own}; create it by hand if you want that"
                );
                plan.note("USER", &name.to_string(), "SKIP", &detail);
                continue;
            }
            let holds_node = |user| Rights::of(user, name.is_root(), &roles).holds(Privilege::Node);
            let has_node = existing.into_iter().chain([user]).any(holds_node);
            let is_equal =
                existing.map(|old| *old == User { id: old.id, copied_from: old.copied_from.clone(), ..user.clone() });
            let (action, detail) = decide(is_equal, has_node, options);
            match action {
                "CREATE" => drop(plan.restore.new_users.insert(key.clone(), user.clone())),
                "REPLACE" => drop(plan.restore.replaced_users.insert(key.clone(), user.clone())),
                _ => {}
            }
            plan.note("USER", &name.to_string(), action, detail);
            if let Some(own) = namesakes.iter().find(|own| own.shadows(&name) && !self.users.contains_key(&own.key())) {
                let detail = format!("its clients that match the existing account {own} log in as that one");
                plan.note("USER", &name.to_string(), "WARNING", &detail);
            }
        }
        plan
    }
}

/// The accounts with the user name of `new` that are no copies from cluster `source`.
fn own_namesakes(state: &State, new: &AccountName, source: &str) -> Vec<AccountName> {
    let near = state.users.range(new.user.clone()..).take_while(|(key, _)| key.starts_with(&new.user));
    let own = near.filter(|(_, user)| user.copied_from.as_deref() != Some(source));
    own.map(|(key, _)| AccountName::from_key(key)).filter(|own| own.user == new.user).collect()
}

/// The action for a user or role. `is_equal` is `None` if none of that name exists.
fn decide(is_equal: Option<bool>, has_node: bool, options: Options) -> (&'static str, &'static str) {
    match is_equal {
        Some(true) => ("UNCHANGED", ""),
        Some(false) if !options.overwrite => {
            ("KEEP", "it exists with another password or other privileges; set \"overwrite\" = \"true\" to replace it")
        }
        _ if has_node && !options.holds_node => ("SKIP", "it holds NODE_PRIV; run the restore as root"),
        Some(false) => ("REPLACE", ""),
        None => ("CREATE", ""),
    }
}

impl Plan {
    fn note(&mut self, kind: &'static str, name: &str, action: &'static str, detail: &str) {
        self.changes.push(Change { kind, name: name.to_owned(), action, detail: detail.to_owned() });
    }

    fn add_drop(&mut self, kind: &'static str, name: &str, drop: AccountChange, allowed: bool) {
        if allowed {
            self.restore.drops.push(drop);
            self.note(kind, name, "DROP", "its original was dropped");
        } else {
            self.note(kind, name, "SKIP", "its original was dropped, but it holds NODE_PRIV; run the restore as root");
        }
    }

    fn add_repository(&mut self, state: &State, saved: &SavedRepository, now_ms: u64) {
        let Repository { name, remote_name, read_only, access, location, properties, limits, .. } =
            saved.definition.clone();
        let mut warnings = Vec::new();
        let (action, detail) = match (state.find_repository(&name), &access) {
            (Some(old), _) if (&old.location, &old.remote_name) == (&location, &remote_name) => {
                let adopted = state.extensions().locks.get(&old.id).and_then(|lock| lock.adopted);
                let adopted =
                    adopted.map(|(period_ms, is_compliance)| coffer_repo::ObjectLock::new(period_ms, is_compliance));
                warnings = weakening::against_definition(old, &saved.definition, adopted);
                ("UNCHANGED", "it is already attached, and keeps the settings that it has here".to_owned())
            }
            (Some(_), _) => ("KEEP", format!("a repository of this name exists, but not at {location}")),
            (None, Access::Broker(broker)) if !state.brokers.contains_key(broker) => {
                ("SKIP", format!("broker {broker} does not exist; add it and run the restore again"))
            }
            (None, _) if saved.omitted.is_empty() => ("CREATE", String::new()),
            (None, _) => ("CREATE", saved.how_to_complete()),
        };
        self.note("REPOSITORY", &name, action, &detail);
        warnings.iter().for_each(|warning| self.note("REPOSITORY", &name, "WARNING", warning));
        if action == "CREATE" {
            let new = NewRepository { name, remote_name, read_only, access, location, properties, now_ms, limits };
            self.restore.repositories.push(new);
        }
    }

    /// Why a restored schedule cannot write to this repository.
    fn why_unusable(&self, state: &State, repository: &str) -> Option<String> {
        let created = self.restore.repositories.iter().find(|new| new.name == repository).map(|new| new.read_only);
        let read_only = created.or_else(|| state.find_repository(repository).map(|old| old.read_only));
        let is_namesake =
            |change: &Change| (change.kind, change.action) == ("REPOSITORY", "KEEP") && change.name == repository;
        if self.changes.iter().any(is_namesake) {
            return Some(format!("its backups would go to a different repository named {repository}"));
        }
        (read_only != Some(false))
            .then(|| format!("repository {repository} is missing or READ ONLY; fix that and run the restore again"))
    }

    fn add_schedule(&mut self, state: &State, saved: &SavedSchedule) {
        let SavedSchedule { mut repository, spec, .. } = saved.clone();
        // The owner of a READ ONLY repository does not want this cluster to write to the old locations.
        let is_read_only = state.find_repository(&repository).is_some_and(|found| found.read_only);
        let second = spec.properties.get(COPY_TO).filter(|name| {
            state.rules >= feature_version::LOSSES && !is_read_only && self.why_unusable(state, name).is_none()
        });
        let resume = "paused; use RESUME BACKUP SCHEDULE once the databases are restored";
        let (action, detail) = match (state.find_schedule(&spec.name), self.why_unusable(state, &repository), second) {
            (Some(old), ..) if old.spec == ScheduleSpec { repository: old.spec.repository, ..spec.clone() } => {
                ("UNCHANGED", String::new())
            }
            (Some(_), ..) => ("KEEP", "a different schedule of this name exists".to_owned()),
            (None, Some(why), None) => ("SKIP", why),
            (None, Some(_), Some(second)) => {
                let detail = format!(
                    "{resume}. It backs up to its second repository, {second}, because {repository} cannot be used"
                );
                repository.clone_from(second);
                ("CREATE", detail)
            }
            (None, None, Some(second)) => {
                let alter = format!("ALTER BACKUP SCHEDULE `{}` SET (\"{REPOSITORY}\" = \"{second}\")", spec.name);
                ("CREATE", format!("{resume}. If repository {repository} is lost, first run {alter}"))
            }
            (None, None, None) => ("CREATE", resume.to_owned()),
        };
        self.note("SCHEDULE", &spec.name, action, &detail);
        if action == "CREATE" {
            self.restore.schedules.push(RestoredSchedule { id: String::new(), repository, spec });
        }
    }
}

#[cfg(test)]
mod tests;
