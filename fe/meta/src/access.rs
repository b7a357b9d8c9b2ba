//! Account and privilege lookups on the state.

use crate::account::{AccountName, Grantee, ROOT, Rights, User, Who, best_match, built_in_role};
use crate::error::{Error, ErrorKind, Result, account_failed, login_denied};
use crate::state::State;

impl State {
    /// The account that `who` logged in as, or the best match if `who.account` is `None`.
    pub fn account<'a>(&'a self, who: &Who) -> Option<(&'a str, &'a User)> {
        let Some(key) = who.key() else { return best_match(&self.users, &who.user, &who.host) };
        let (key, user) = self.users.get_key_value(key)?;
        (who.account == Some(user.ticket(key))).then_some((key, user))
    }

    /// The current privileges of `who`. Fails if the client's account has been dropped.
    pub fn rights(&self, who: &Who) -> Result<Rights<'_>> {
        let (key, user) = self.account(who).ok_or_else(|| login_denied(&who.user, &who.host, true))?;
        Ok(Rights::of(user, key == ROOT, &self.roles))
    }

    /// All privileges of an account or role; fails with MySQL error 1396 if it does not exist.
    pub fn rights_of(&self, grantee: &Grantee, operation: &str) -> Result<Rights<'_>> {
        match grantee {
            Grantee::User(name) => Ok(Rights::of(self.known_user(name, operation)?, name.is_root(), &self.roles)),
            Grantee::Role(role) => {
                Rights::of_role(role, &self.roles).ok_or_else(|| unknown(operation, &format!("role '{role}'")))
            }
        }
    }

    /// The account with this name; fails with MySQL error 1396 if it does not exist.
    pub fn known_user(&self, name: &AccountName, operation: &str) -> Result<&User> {
        self.users.get(&name.key()).ok_or_else(|| unknown(operation, &name.to_string()))
    }

    pub fn is_role(&self, role: &str) -> bool {
        built_in_role(role).is_some() || self.roles.contains_key(role)
    }
}

pub(crate) fn unknown(operation: &str, name: &str) -> Error {
    account_failed(ErrorKind::NotFound, operation, name, "it does not exist")
}
