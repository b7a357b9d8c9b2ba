//! Users, roles and privileges.

use super::ObjectName;
use coffer_fe_meta::account::{AccountName, Grantee, NewPassword, Privilege};
use std::collections::BTreeSet;

/// A statement about users, roles and privileges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccountStatement {
    /// CREATE USER [IF NOT EXISTS] 'u'[@'h'] [IDENTIFIED BY 'p'] [DEFAULT ROLE 'r' [, ...]].
    CreateUser { name: AccountName, if_not_exists: bool, password: Option<NewPassword>, roles: BTreeSet<String> },
    /// ALTER USER [IF EXISTS] 'u'[@'h'] IDENTIFIED BY 'p'.
    AlterUser { name: AccountName, if_exists: bool, password: NewPassword },
    /// DROP USER [IF EXISTS] 'u'[@'h'].
    DropUser { name: AccountName, if_exists: bool },
    /// SET PASSWORD [FOR 'u'[@'h']] = PASSWORD('p'). Without FOR, it applies to the session's account.
    SetPassword { name: Option<AccountName>, password: NewPassword },
    /// CREATE ROLE [IF NOT EXISTS] 'r'.
    CreateRole { role: String, if_not_exists: bool },
    /// DROP ROLE [IF EXISTS] 'r'.
    DropRole { role: String, if_exists: bool },
    /// GRANT ... TO ...
    Grant { what: Granted, to: Grantee },
    /// REVOKE ... FROM ...
    Revoke { what: Granted, from: Grantee },
    /// SHOW GRANTS [FOR 'u'[@'h']], SHOW ALL GRANTS.
    ShowGrants(GrantsOf),
    /// SHOW ROLES.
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

/// What is granted or revoked.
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

/// Whose grants are shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GrantsOf {
    /// The session's account.
    Own,
    /// The named account.
    User(AccountName),
    /// Every account.
    All,
}
