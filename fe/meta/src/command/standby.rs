//! The part of a RESTORE that concerns standby databases.

use super::NewRestore;
use crate::catalog::database::STANDBY_OWNER;

impl NewRestore {
    /// The `STANDBY_OWNER` property of this restore, if set. The target database must be a standby with that owner.
    pub fn standby_owner(&self) -> Option<&str> {
        let found = self.properties.iter().find(|(key, _)| key.eq_ignore_ascii_case(STANDBY_OWNER));
        found.map(|(_, owner)| owner.as_str())
    }
}
