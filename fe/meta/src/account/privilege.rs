//! The privileges that can be granted.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Privilege {
    /// Add and remove cluster nodes. No other privilege implies it.
    Node,
    /// Everything but [`Privilege::Node`]. Backups, restores and repositories need it.
    Admin,
    /// Grant one's own privileges to others.
    Grant,
    /// Read rows.
    Select,
    /// Load and insert rows, truncate tables.
    Load,
    /// Change properties of tables.
    Alter,
    Create,
    Drop,
    /// Use a resource; it has no effect on other scopes.
    Usage,
}

impl Privilege {
    /// All privileges, in the order that SHOW GRANTS prints them.
    pub const ALL: [Privilege; 9] = [
        Privilege::Node,
        Privilege::Admin,
        Privilege::Grant,
        Privilege::Select,
        Privilege::Load,
        Privilege::Alter,
        Privilege::Create,
        Privilege::Drop,
        Privilege::Usage,
    ];

    /// The data privileges, which GRANT ALL grants.
    pub const OF_ALL: [Privilege; 5] =
        [Privilege::Select, Privilege::Load, Privilege::Alter, Privilege::Create, Privilege::Drop];

    /// The name used in error messages.
    pub fn name(self) -> &'static str {
        match self {
            Privilege::Node => "NODE",
            Privilege::Admin => "ADMIN",
            Privilege::Grant => "GRANT",
            Privilege::Select => "SELECT",
            Privilege::Load => "LOAD",
            Privilege::Alter => "ALTER",
            Privilege::Create => "CREATE",
            Privilege::Drop => "DROP",
            Privilege::Usage => "USAGE",
        }
    }

    /// The name that SHOW GRANTS prints.
    pub fn shown(self) -> String {
        let mut text = self.name().to_ascii_lowercase();
        text[..1].make_ascii_uppercase();
        text + "_priv"
    }

    /// Parse a name such as `SELECT` or `select_priv`.
    pub fn from_word(word: &str) -> Option<Privilege> {
        let word = word.to_ascii_uppercase();
        let plain = word.strip_suffix("_PRIV").unwrap_or(&word);
        Privilege::ALL.into_iter().find(|privilege| privilege.name() == plain)
    }

    /// Whether the privilege applies only to `*.*`.
    pub fn is_global_only(self) -> bool {
        matches!(self, Privilege::Node | Privilege::Admin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for privilege in Privilege::ALL {
            assert_eq!(Privilege::from_word(privilege.name()), Some(privilege));
            assert_eq!(Privilege::from_word(&privilege.shown()), Some(privilege));
        }
        assert_eq!(Privilege::Select.shown(), "Select_priv");
        assert_eq!((Privilege::from_word("SHOW_VIEW_PRIV"), Privilege::from_word("_priv")), (None, None));
        assert!(Privilege::Node.is_global_only() && !Privilege::Grant.is_global_only());
    }
}
