//! The commands that change notifications and their outboxes.

use crate::catalog::notification::{EventKind, Problems};
use coffer_proto::ids::DbId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum NotificationChange {
    Create {
        id: String,
        name: String,
        origin: String,
        /// Already sealed.
        secrets: BTreeMap<String, String>,
        events: BTreeSet<EventKind>,
        now_ms: u64,
    },
    Drop {
        name: String,
    },
    /// Replaces the secrets with the same values sealed by another key.
    Reseal {
        id: String,
        secrets: BTreeMap<String, String>,
    },
    /// The receiver acknowledged an event, whose message accounted for `dropped` discarded events in all.
    Delivered {
        id: String,
        sequence: u64,
        dropped: u64,
        now_ms: u64,
    },
    Undelivered {
        id: String,
        error: String,
        now_ms: u64,
    },
    /// The current problems of these databases. Differences from those last reported become events.
    Health {
        databases: Vec<(DbId, Problems)>,
        now_ms: u64,
    },
}
