//! Names of catalog objects as statements write them.

/// `[db.]name`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectName {
    /// The database; `None` means the session's current one.
    pub database: Option<String>,
    /// The name of the table, label or other object.
    pub name: String,
}
