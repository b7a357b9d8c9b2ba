//! Which master keys a global snapshot puts under another repository's passphrase. Pure.

use coffer_fe_cluster::protection::MASTER_KEY;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::copy::COPY_TO;
use coffer_fe_meta::catalog::schedule::ScheduleSpec;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Properties;
use std::collections::BTreeSet;

/// The repository property that keeps its master key out of all global snapshots if it is `false`.
pub(crate) const IN_GLOBAL_SNAPSHOTS: &str = "encryption.in_global_snapshots";

pub(crate) fn is_kept_out(properties: &Properties) -> bool {
    properties.get(IN_GLOBAL_SNAPSHOTS).is_some_and(|value| value.eq_ignore_ascii_case("false"))
}

fn has_key(repository: &Repository) -> bool {
    repository.properties.contains_key(MASTER_KEY)
}

/// The encrypted repositories that get a schedule's global snapshots with their keys.
fn holders<'a>(state: &'a State, spec: &ScheduleSpec) -> Vec<&'a Repository> {
    let first = state.repositories.get(&spec.repository).filter(|first| spec.database.is_none() && has_key(first));
    let second = spec.properties.get(COPY_TO).and_then(|name| state.find_repository(name));
    first.into_iter().chain(second.filter(|second| first.is_some() && has_key(second))).collect()
}

/// One warning for each of the `owners` whose key goes into a holder other than itself.
fn warnings<'a>(owners: impl Iterator<Item = &'a Repository>, holders: &[&Repository]) -> Vec<String> {
    let warn = |owner: &Repository| {
        let others: BTreeSet<&str> =
            holders.iter().filter(|holder| holder.id != owner.id).map(|holder| holder.name.as_str()).collect();
        let (name, others) = (&owner.name, Vec::from_iter(others).join(", "));
        (!others.is_empty()).then(|| {
            format!(
                "The passphrase of {others} also opens repository {name}, because global snapshots there hold its key. To \
                 keep it out of new ones: ALTER REPOSITORY `{name}` SET PROPERTIES (\"{IN_GLOBAL_SNAPSHOTS}\" = \"false\")"
            )
        })
    };
    owners.filter(|owner| has_key(owner) && !is_kept_out(&owner.properties)).filter_map(warn).collect()
}

/// The warnings for a global snapshot in the encrypted repository `holder`.
pub(crate) fn by_snapshot(state: &State, holder: &Repository) -> Vec<String> {
    warnings(state.repositories.values(), &[holder])
}

/// The warnings for the global snapshots of a schedule.
pub(crate) fn by_schedule(state: &State, name: &str) -> Vec<String> {
    let holders = state.find_schedule(name).map(|schedule| holders(state, &schedule.spec)).unwrap_or_default();
    warnings(state.repositories.values(), &holders)
}

/// The warning for a repository's own key, which the existing schedules will store.
pub(crate) fn of_repository(state: &State, name: &str) -> Vec<String> {
    let holders: Vec<_> = state.schedules.values().flat_map(|schedule| holders(state, &schedule.spec)).collect();
    warnings(state.find_repository(name).into_iter(), &holders)
}
