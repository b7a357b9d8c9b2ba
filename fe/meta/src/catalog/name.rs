//! Names of catalog objects as statements write them.

/// `[db.]name`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectName {
    /// Database; the session's when absent.
    pub database: Option<String>,
    /// Table, label, ...
    pub name: String,
}
