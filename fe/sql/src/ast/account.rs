//! Users, roles and privileges.

use super::ObjectName;
use coffer_fe_meta::account::{AccountName, Grantee, NewPassword, Privilege};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccountStatement {
    CreateUser {
        name: AccountName,
        if_not_exists: bool,
        password: Option<NewPassword>,
        roles: BTreeSet<String>,
    },
    AlterUser {
        name: AccountName,
        if_exists: bool,
        password: NewPassword,
    },
    DropUser {
        name: AccountName,
        if_exists: bool,
    },
    /// SET PASSWORD [FOR 'u'[@'h']] = PASSWORD('p'). Without FOR, it applies to the session's account.
    SetPassword {
        name: Option<AccountName>,
        password: NewPassword,
    },
    CreateRole {
        role: String,
        if_not_exists: bool,
    },
    DropRole {
        role: String,
        if_exists: bool,
    },
    Grant {
        what: Granted,
        to: Grantee,
    },
    Revoke {
        what: Granted,
        from: Grantee,
    },
    ShowGrants(GrantsOf),
    ShowRoles,
}

impl AccountStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::CreateUser { .. }
            | Self::AlterUser { .. }
            | Self::DropUser { .. }
            | Self::SetPassword { .. }
            | Self::CreateRole { .. }
            | Self::DropRole { .. }
            | Self::Grant { .. }
            | Self::Revoke { .. } => false,
            Self::ShowGrants(_) | Self::ShowRoles => true,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Granted {
    /// privilege [, ...] ON ...
    Privileges(BTreeSet<Privilege>, GrantOn),
    /// 'role' [, ...]
    Roles(BTreeSet<String>),
}

/// The scope of a privilege, as written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GrantOn {
    /// `*.*`
    Everything,
    /// `db.*`; the session's database for `*` alone.
    Database(Option<String>),
    /// `[db.]table`
    Table(ObjectName),
    /// `RESOURCE 'name'`
    Resource(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GrantsOf {
    /// The session's account.
    Own,
    User(AccountName),
    All,
}
