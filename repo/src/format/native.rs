//! Describes native snapshots, which hold the files of a Doris or StarRocks backup instead of Coffer's tables.
//!
//! They have ordinary packs and manifests, so verification, copies, holds, drops and prunes need no special case.

use crate::format::summary::SnapshotSummary;
use coffer_stdx::Error;

/// The entry of a native snapshot's database properties that describes it, as JSON.
pub const NATIVE_PROPERTY: &str = "_native";

impl SnapshotSummary {
    /// The JSON under [`NATIVE_PROPERTY`], if this is a native snapshot.
    pub fn native_description(&self) -> Option<&str> {
        self.database_properties.get(NATIVE_PROPERTY).filter(|_| self.is_native()).map(String::as_str)
    }

    /// Why a native snapshot was not sound when it was stored, if it was not.
    pub fn native_problem(&self) -> Option<String> {
        let description: serde_json::Value = serde_json::from_str(self.native_description()?).ok()?;
        description.get("problem")?.as_str().map(str::to_owned)
    }

    /// The error for an attempt to read this snapshot's tables, if it is a native one.
    pub fn native_refusal(&self) -> Option<Error> {
        self.is_native().then(|| refusal(self.id.label()))
    }
}

pub(crate) fn refusal(label: &str) -> Error {
    Error::invalid(format!(
        "Cannot read the tables of snapshot {label}: it holds a backup of Doris or StarRocks. Write it back with \
         `cofferctl native restore --location VAULT --snapshot {label} --to LOCATION`, and restore it in that product"
    ))
}
