//! Deprecated paths of earlier releases.

use crate::schema::Schema;

impl Schema {
    /// The former name of `first_storage_mismatch`.
    #[deprecated(note = "use `first_storage_mismatch`")]
    pub fn stored_otherwise(&self, other: &Schema) -> Option<&str> {
        self.first_storage_mismatch(other)
    }
}
