//! The grants of accounts and roles, as stored in the replicated state. Grants refer to objects by name, not id: as in
//! MySQL, a grant may precede its table, and survives when the table is dropped and recreated.

use super::Digests;
use super::privilege::Privilege;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

type Privileges = BTreeSet<Privilege>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// `*.*`
    Global,
    /// `db.*`
    Database(String),
    /// `db.table`
    Table(String, String),
    /// `RESOURCE name`
    Resource(String),
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::Global => f.write_str("*.*"),
            Scope::Database(database) => write!(f, "{database}.*"),
            Scope::Table(database, table) => write!(f, "{database}.{table}"),
            Scope::Resource(resource) => write!(f, "resource {resource}"),
        }
    }
}

/// Privileges by scope. The maps contain no empty sets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grants {
    /// Privileges on `*.*`.
    pub global: Privileges,
    pub databases: BTreeMap<String, Privileges>,
    /// Privileges on tables, by database and table name.
    pub tables: BTreeMap<String, BTreeMap<String, Privileges>>,
    pub resources: BTreeMap<String, Privileges>,
}

impl Grants {
    pub fn global(privileges: &[Privilege]) -> Grants {
        Grants { global: privileges.iter().copied().collect(), ..Grants::default() }
    }

    /// Number of scopes with at least one privilege.
    pub fn len(&self) -> usize {
        let tables: usize = self.tables.values().map(BTreeMap::len).sum();
        usize::from(!self.global.is_empty()) + self.databases.len() + tables + self.resources.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The privileges granted on exactly this scope.
    pub fn on(&self, scope: &Scope) -> Option<&Privileges> {
        match scope {
            Scope::Global => Some(&self.global),
            Scope::Database(database) => self.databases.get(database),
            Scope::Table(database, table) => self.tables.get(database).and_then(|tables| tables.get(table)),
            Scope::Resource(resource) => self.resources.get(resource),
        }
    }

    pub fn add(&mut self, scope: &Scope, privileges: &Privileges) {
        let held = match scope {
            Scope::Global => &mut self.global,
            Scope::Database(database) => self.databases.entry(database.clone()).or_default(),
            Scope::Table(database, table) => {
                self.tables.entry(database.clone()).or_default().entry(table.clone()).or_default()
            }
            Scope::Resource(resource) => self.resources.entry(resource.clone()).or_default(),
        };
        held.extend(privileges);
    }

    /// Revoke privileges. Returns false, and changes nothing, if none of them was granted on exactly this scope.
    pub fn remove(&mut self, scope: &Scope, privileges: &Privileges) -> bool {
        if self.on(scope).is_none_or(|held| held.is_disjoint(privileges)) {
            return false;
        }
        let left = |held: &mut Privileges| {
            held.retain(|privilege| !privileges.contains(privilege));
            !held.is_empty()
        };
        match scope {
            Scope::Global => {
                left(&mut self.global);
            }
            Scope::Database(_) => self.databases.retain(|name, held| !scope_matches(scope, name, None) || left(held)),
            Scope::Table(_, _) => self.tables.retain(|database, tables| {
                tables.retain(|table, held| !scope_matches(scope, database, Some(table)) || left(held));
                !tables.is_empty()
            }),
            Scope::Resource(_) => self.resources.retain(|name, held| !scope_matches(scope, name, None) || left(held)),
        }
        true
    }
}

fn scope_matches(scope: &Scope, name: &str, table: Option<&str>) -> bool {
    match scope {
        Scope::Global => false,
        Scope::Database(known) | Scope::Resource(known) => known == name,
        Scope::Table(database, known) => database == name && Some(known.as_str()) == table,
    }
}

/// A role created with CREATE ROLE.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    #[serde(default)]
    pub grants: Grants,
    /// The id of the cluster that the role was copied from, if any. Later copies from there replace or drop the role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_from: Option<String>,
}

/// A user account. Only password digests are stored.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// SHA1(SHA1(password)); `None` for the empty password.
    pub sha1: Option<[u8; 20]>,
    /// SHA256(SHA256(password)); `None` for the empty password.
    pub sha256: Option<[u8; 32]>,
    /// Whether the user has full access because it was created by a build that predates privileges.
    #[serde(default)]
    pub admin: bool,
    /// Privileges granted directly to the user.
    #[serde(default)]
    pub grants: Grants,
    #[serde(default)]
    pub roles: BTreeSet<String>,
    /// Distinguishes the account from earlier and later ones of the same name. A cluster's initial accounts have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The id of the cluster that the account was copied from. Later copies from there replace or drop the account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_from: Option<String>,
}

impl User {
    /// The account identity that a session stores: `key` plus the account's id, such as `eve@10.%#10042`. It does not
    /// match a later account of the same name.
    pub fn ticket(&self, key: &str) -> String {
        self.id.map_or_else(|| key.to_owned(), |id| format!("{key}#{id}"))
    }

    pub fn digests(&self) -> Digests {
        Digests { sha1: self.sha1, sha256: self.sha256 }
    }

    pub fn has_password(&self) -> bool {
        self.digests() != Digests::default()
    }

    pub fn set_password(&mut self, digests: Digests) {
        (self.sha1, self.sha256) = (digests.sha1, digests.sha256);
    }
}

/// Omits the password digests.
impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("grants", &self.grants).field("roles", &self.roles).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_are_added_and_revoked_by_scope() {
        let set = |privileges: &[Privilege]| privileges.iter().copied().collect::<Privileges>();
        let table = |name: &str| Scope::Table("d".to_owned(), name.to_owned());
        let scopes = [Scope::Global, Scope::Database("d".to_owned()), table("t"), Scope::Resource("r".to_owned())];
        let mut grants = Grants::default();
        assert!(grants.is_empty());
        for scope in &scopes {
            grants.add(scope, &set(&[Privilege::Select, Privilege::Load]));
            assert_eq!(grants.on(scope).map(BTreeSet::len), Some(2));
        }
        grants.add(&table("u"), &set(&[Privilege::Drop]));
        assert_eq!(grants.len(), 5);
        for scope in &scopes {
            assert!(!grants.remove(scope, &set(&[Privilege::Alter])), "{scope}");
            assert!(grants.remove(scope, &set(&[Privilege::Select, Privilege::Alter])), "{scope}");
            assert!(grants.remove(scope, &set(&[Privilege::Load])), "{scope}");
            assert!(!grants.remove(scope, &set(&[Privilege::Load])), "{scope}");
        }
        assert_eq!((grants.len(), grants.on(&table("u")).is_some()), (1, true));
    }

    #[test]
    fn users_of_older_versions_are_read() {
        let user: User = serde_json::from_str("{\"sha1\":null,\"sha256\":null,\"admin\":true}").unwrap();
        assert!(user.admin && user.grants.is_empty() && user.roles.is_empty() && !user.has_password());
        assert!(!format!("{user:?}").contains("sha"));
    }
}
