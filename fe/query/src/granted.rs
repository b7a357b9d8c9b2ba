//! Privilege rows for `information_schema`. A user sees their own grants, or those of all accounts with ADMIN. No I/O.

use coffer_fe_meta::account::{AccountName, Grants, Privilege, ROOT, Rights, Scope, Who};
use coffer_fe_meta::state::State;
use std::collections::BTreeSet;

#[derive(Debug, Clone)]
pub(crate) struct Granted {
    /// The grantee, as `'user'@'host'`.
    pub(crate) to: String,
    pub(crate) on: Scope,
    pub(crate) privilege: Privilege,
    /// Whether the grantee may grant this privilege to other accounts.
    pub(crate) grantable: bool,
}

/// The privileges that `who` may see.
pub(crate) fn granted(state: &State, who: &Who) -> Vec<Granted> {
    let all = state.rights(who).is_ok_and(|rights| rights.holds(Privilege::Admin));
    let own = state.account(who).map(|(key, _)| key);
    let mut shown = Vec::new();
    for (key, user) in state.users.iter().filter(|(key, _)| all || own == Some(key.as_str())) {
        let (to, rights) = (AccountName::from_key(key).to_string(), Rights::of(user, key == ROOT, &state.roles));
        for on in rights.parts().iter().flat_map(|grants| scopes(grants)).collect::<BTreeSet<_>>() {
            let on = match on {
                (None, _) => Scope::Global,
                (Some(database), None) => Scope::Database(database.clone()),
                (Some(database), Some(table)) => Scope::Table(database.clone(), table.clone()),
            };
            let held = rights.parts().iter().filter_map(|grants| grants.on(&on)).flatten().collect::<BTreeSet<_>>();
            let passed_on = rights.holds_on(Privilege::Grant, &on);
            let one = |privilege: &&Privilege| Granted {
                to: to.clone(),
                on: on.clone(),
                privilege: **privilege,
                grantable: passed_on,
            };
            shown.extend(held.iter().map(one));
        }
    }
    shown
}

/// The database and table of every scope that may have grants.
fn scopes(grants: &Grants) -> impl Iterator<Item = (Option<&String>, Option<&String>)> {
    let databases = grants.databases.keys().map(|database| (Some(database), None));
    let tables = grants
        .tables
        .iter()
        .flat_map(|(database, tables)| tables.keys().map(move |table| (Some(database), Some(table))));
    std::iter::once((None, None)).chain(databases).chain(tables)
}
