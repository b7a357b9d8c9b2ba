//! RESTORE ALL DATABASES.

use super::clauses::Properties;

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct RestoreAll {
    pub explain: bool,
    pub repository: String,
    pub as_of: Option<String>,
    pub properties: Properties,
}
