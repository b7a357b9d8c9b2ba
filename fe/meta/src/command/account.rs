//! The commands that change users and roles.

use crate::account::{AccountName, Digests, Grantee, Privilege, Scope};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A change to users or roles. Passwords are passed as digests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountChange {
    CreateUser {
        name: AccountName,
        digests: Digests,
        roles: BTreeSet<String>,
    },
    SetPassword {
        name: AccountName,
        digests: Digests,
    },
    /// Drops a user. `root` cannot be dropped.
    DropUser {
        name: AccountName,
    },
    CreateRole {
        role: String,
    },
    /// Drops a role and revokes it from every user.
    DropRole {
        role: String,
    },
    Grant {
        to: Grantee,
        scope: Scope,
        privileges: BTreeSet<Privilege>,
    },
    /// Refused if none of the privileges is held on exactly that scope.
    Revoke {
        from: Grantee,
        scope: Scope,
        privileges: BTreeSet<Privilege>,
    },
    GrantRoles {
        to: AccountName,
        roles: BTreeSet<String>,
    },
    RevokeRoles {
        from: AccountName,
        roles: BTreeSet<String>,
    },
}
