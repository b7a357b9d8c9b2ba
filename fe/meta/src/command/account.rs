//! The commands that change users and roles.

use crate::account::{AccountName, Digests, Grantee, Privilege, Scope};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What happens to accounts. Passwords come as digests.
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
    /// `root` stays.
    DropUser {
        name: AccountName,
    },
    CreateRole {
        role: String,
    },
    /// Whoever has it loses it.
    DropRole {
        role: String,
    },
    Grant {
        to: Grantee,
        scope: Scope,
        privileges: BTreeSet<Privilege>,
    },
    /// Refused when none of them is held on exactly that scope.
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
