//! Webhooks, each with an outbox of the events that its receiver has not acknowledged yet.

use crate::catalog::map::Map;
use crate::catalog::schedule::Failure;
use crate::limits::{MAX_EVENT_CHARS, MAX_OUTBOX_EVENTS};
use coffer_proto::ids::{DbId, JobId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Notifications {
    /// By id; names are unique.
    pub hooks: Map<String, Notification>,
    /// The problems last reported for each database that has any.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub reported: Map<DbId, Problems>,
    /// By schedule id and database, the ticket of the last run whose failure to start was reported.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) unstarted: Map<String, BTreeMap<String, u64>>,
}

impl Notifications {
    pub fn is_empty(&self) -> bool {
        self.hooks.is_empty()
    }

    pub fn find(&self, name: &str) -> Option<&Notification> {
        self.hooks.values().find(|hook| hook.name == name)
    }
}

/// A database's problems with their descriptions, each under the event that announces it.
pub type Problems = BTreeMap<EventKind, String>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Notification {
    /// Random, so that message ids differ between clusters and from those of a dropped notification.
    pub id: String,
    pub name: String,
    /// The URL's scheme, host and port, which may be shown.
    pub origin: String,
    /// The URL and the signing secret, sealed with the metadata key.
    pub secrets: BTreeMap<String, String>,
    pub events: BTreeSet<EventKind>,
    pub created_ms: u64,
    /// Undelivered events by sequence number.
    pub outbox: Map<u64, Event>,
    pub(crate) sequence: u64,
    pub delivered: u64,
    /// When the receiver last acknowledged an event; 0 if it never did.
    pub delivered_ms: u64,
    /// Events discarded because the outbox was full.
    pub dropped: u64,
    /// How many of those the receiver has been told about.
    pub dropped_reported: u64,
    /// Why deliveries fail; cleared by the next that succeeds.
    pub error: Option<Failure>,
}

impl Notification {
    /// Queues an event if this notification subscribes to it. A full outbox loses its oldest `finished` event, or else
    /// its oldest event.
    pub(crate) fn offer(&mut self, event: &Event) {
        let wants_all = EventKind::ALL.iter().all(|kind| self.events.contains(kind));
        if !wants_all && !self.events.contains(&event.kind) {
            return;
        }
        self.sequence += 1;
        self.outbox.insert(self.sequence, event.clone());
        if self.outbox.len() > MAX_OUTBOX_EVENTS {
            let routine = self.outbox.iter().find(|(_, queued)| queued.kind == EventKind::Finished);
            let oldest = routine.or_else(|| self.outbox.iter().next()).map_or(0, |(sequence, _)| *sequence);
            self.outbox.remove(&oldest);
            self.dropped += 1;
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum EventKind {
    Failed,
    Stalled,
    Overdue,
    Damaged,
    Recovered,
    Finished,
    Shrunk,
    Weakened,
}

impl EventKind {
    /// The kinds of Coffer 0.2.0. A notification for all of them also gets those added since.
    pub const ALL: [EventKind; 6] =
        [Self::Failed, Self::Stalled, Self::Overdue, Self::Damaged, Self::Recovered, Self::Finished];

    pub fn all() -> impl Iterator<Item = EventKind> {
        Self::ALL.into_iter().chain([Self::Shrunk, Self::Weakened])
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Stalled => "stalled",
            Self::Overdue => "overdue",
            Self::Damaged => "damaged",
            Self::Recovered => "recovered",
            Self::Finished => "finished",
            Self::Shrunk => "shrunk",
            Self::Weakened => "weakened",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Event {
    pub kind: EventKind,
    pub at_ms: u64,
    /// What happened, for people.
    pub text: String,
    pub subject: Subject,
}

impl Event {
    pub(crate) fn new(kind: EventKind, at_ms: u64, text: &str, subject: Subject) -> Event {
        Event { kind, at_ms, text: text.chars().take(MAX_EVENT_CHARS).collect(), subject }
    }
}

/// What an event is about. Receivers get these fields under the same names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Subject {
    pub database: Option<String>,
    pub repository: Option<String>,
    pub schedule: Option<String>,
    /// `backup`, `restore`, `verify` or `copy`.
    pub job_kind: Option<String>,
    pub job_id: Option<JobId>,
    pub label: Option<String>,
}
