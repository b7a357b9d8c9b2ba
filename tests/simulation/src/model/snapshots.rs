//! Which snapshots exist, and which rows each may have.

use super::Model;
use super::format::Info;
use super::history::Tables;
use std::collections::BTreeSet;
use std::fmt;

/// A period for which a hold was acknowledged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hold {
    pub(crate) from_ms: u64,
    /// When the release was sent.
    pub(crate) until_ms: Option<u64>,
}

/// What a snapshot with layered parts takes from its bases.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sharing {
    /// Both copies of the metadata packs that it needs.
    pub(crate) layer_packs: BTreeSet<String>,
    /// It lists tablets that no backend has uploaded to its folder. That says nothing about a copy.
    pub(crate) has_carried_tablets: bool,
}

/// One stay of a snapshot's info in a repository. A copy is another one with the same label.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) repository: &'static str,
    pub(crate) label: String,
    /// Its timestamp: whole seconds, by the leader's clock.
    pub(crate) dated_ms: u64,
    pub(crate) written_ms: u64,
    pub(crate) removed_ms: Option<u64>,
    pub(crate) info: Info,
    /// The paths of its info, meta, manifest parts and packs.
    pub(crate) needs: BTreeSet<String>,
    /// One of those that Coffer deleted while the snapshot was whole.
    pub(crate) deleted_need: Option<String>,
    pub(crate) sharing: Sharing,
    /// Another repository had it first.
    pub(crate) is_copy: bool,
    /// Its backup or copy was reported FINISHED.
    pub(crate) finished: bool,
    /// When the operator saw that its backup had finished.
    pub(crate) seen_ms: Option<u64>,
    /// When it was listed as OK after a full verification, or 0. Earlier damage excuses no failed restore.
    pub(crate) vouched_ms: u64,
    /// The DROP SNAPSHOT statements that were sent for it, and not clearly refused.
    pub(crate) drops: u32,
    /// The repository has a hold for it, whatever the statement's answer was.
    pub(crate) has_hold_object: bool,
    pub(crate) holds: Vec<Hold>,
    /// When the last release of a hold was sent.
    pub(crate) release_sent_ms: Option<u64>,
    /// A deleter has written its drop marker.
    pub(crate) marked: bool,
    /// Its removal has been checked.
    pub(crate) judged: bool,
    /// What a restore gave, once that has been checked.
    pub(crate) tables: Option<Tables>,
}

fn parse_utc(format: &str, text: &str) -> Option<u64> {
    let time = jiff::civil::DateTime::strptime(format, text).ok()?.in_tz("UTC").ok()?;
    Some(time.timestamp().as_millisecond().cast_unsigned())
}

impl fmt::Display for Snapshot {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{} in {}", self.label, self.repository)
    }
}

impl Snapshot {
    pub(crate) fn existed_since(&self, since_ms: u64) -> bool {
        self.removed_ms.is_none_or(|removed_ms| removed_ms >= since_ms)
    }

    pub(crate) fn drop_sent(&self) -> bool {
        self.drops > 0
    }

    pub(crate) fn exists(&self) -> bool {
        self.removed_ms.is_none()
    }

    /// Whether it is there, and nobody has begun to remove it.
    pub(crate) fn is_whole(&self) -> bool {
        self.exists() && !self.marked
    }

    pub(crate) fn was_held_at(&self, at_ms: u64) -> bool {
        self.was_held_during(at_ms, at_ms)
    }

    pub(crate) fn was_held_during(&self, from_ms: u64, to_ms: u64) -> bool {
        self.holds.iter().any(|hold| hold.from_ms <= from_ms && hold.until_ms.is_none_or(|until| to_ms < until))
    }

    /// Its label is like `ag7` or `as1__global_20270301T140000Z_9f3c01ab`.
    pub(crate) fn is_global(&self) -> bool {
        self.label.get(1..2) == Some("g") || self.label.contains("__global_")
    }

    /// The schedule and the database's name, from a label such as `as1_shop_20270301T140000Z_9f3c01ab`.
    pub(crate) fn scheduled(&self) -> Option<(&str, &str)> {
        let mut parts = self.label.split('_');
        parts.next().zip(parts.next())
    }
}

impl Model {
    /// Learns that an object was written or removed. Only names matter, such as `__ss_LABEL/__info_TIMESTAMP.HASH`.
    pub(super) fn observe_snapshot(&mut self, repository: &'static str, path: &str, exists: bool, at_ms: u64) {
        if !exists && (path.contains("/__info_") || path.starts_with("archive/") && !path.starts_with("archive/cuts/"))
        {
            self.shrunk_ms.insert(repository, at_ms);
        }
        if let Some((label, _)) = path.strip_prefix("holds/").and_then(|rest| rest.split_once('/'))
            && let Some(snapshot) = self.latest(repository, label)
        {
            snapshot.has_hold_object = exists;
        }
        let Some((label, name)) = path.strip_prefix("__ss_").and_then(|rest| rest.split_once('/')) else { return };
        let timestamp = name.strip_prefix("__info_").and_then(|rest| rest.split('.').next());
        let is_copy = self.original(label).is_some();
        let is_only_here = self.snapshots.iter().all(|one| one.label != label || one.repository == repository);
        match (self.latest(repository, label), timestamp) {
            (Some(snapshot), None) => snapshot.marked |= name.starts_with("__drop_"),
            (Some(snapshot), Some(_)) if !exists => snapshot.removed_ms = Some(at_ms),
            // On full storage, a deleter removes the info first, and puts it back if it then finds a hold.
            (Some(snapshot), Some(_)) if snapshot.exists() || snapshot.was_held_at(at_ms) => snapshot.removed_ms = None,
            (earlier, Some(timestamp)) => {
                // A commit that has withdrawn its info writes it again.
                let is_retry = is_only_here && earlier.as_ref().is_some_and(|earlier| !earlier.finished);
                let is_copy = is_copy && !is_retry;
                let new = Snapshot {
                    repository,
                    label: label.to_owned(),
                    dated_ms: parse_utc("%Y-%m-%d-%H-%M-%S", timestamp).expect("the timestamp of an info"),
                    written_ms: at_ms,
                    is_copy,
                    drops: earlier.as_ref().map_or(0, |earlier| earlier.drops),
                    has_hold_object: earlier.is_some_and(|earlier| earlier.has_hold_object),
                    ..Snapshot::default()
                };
                if !is_copy {
                    self.originals.insert(label.to_owned(), self.snapshots.len());
                }
                self.snapshots.push(new);
            }
            (None, None) => {}
        }
    }

    /// The snapshot in whose folder an object is.
    pub(super) fn snapshot_at(&mut self, repository: &str, path: &str) -> Option<&mut Snapshot> {
        self.latest(repository, path.strip_prefix("__ss_")?.split_once('/')?.0)
    }

    /// Whether a removal on full storage may have stopped after the info, without room for its drop marker. What it has
    /// left is the same as a snapshot that has lost its info.
    pub(crate) fn is_half_removed(&self, snapshot: &Snapshot) -> bool {
        self.was_full_since(0) && !snapshot.exists() && !snapshot.marked
    }

    /// Like [`Model::latest`], for reading.
    pub(crate) fn find(&self, repository: &str, label: &str) -> Option<&Snapshot> {
        self.snapshots.iter().rfind(|snapshot| snapshot.repository == repository && snapshot.label == label)
    }

    pub(crate) fn stored(&mut self, repository: &str, label: &str) -> Option<&mut Snapshot> {
        self.latest(repository, label).filter(|snapshot| snapshot.exists())
    }

    /// The snapshot with this label that the repository has, or had last.
    pub(crate) fn latest(&mut self, repository: &str, label: &str) -> Option<&mut Snapshot> {
        self.snapshots.iter_mut().rfind(|snapshot| snapshot.repository == repository && snapshot.label == label)
    }

    pub(crate) fn original(&self, label: &str) -> Option<&Snapshot> {
        self.originals.get(label).map(|at| &self.snapshots[*at])
    }

    /// `None` for global snapshots, for those of the databases that restores create, and if a rename leaves it open.
    pub(crate) fn database_of(&self, label: &str) -> Option<usize> {
        if let Some(request) = self.requests.get(label) {
            return Some(request.database);
        }
        let original = self.original(label)?;
        *self.owners.borrow_mut().entry(label.to_owned()).or_insert_with(|| self.scheduled_database_of(original))
    }

    fn scheduled_database_of(&self, original: &Snapshot) -> Option<usize> {
        let label = &original.label;
        let (schedule, database) = original.scheduled()?;
        let from_ms = parse_utc("%Y%m%dT%H%M%SZ", label.split('_').nth(2)?)?.saturating_sub(self.tolerance_ms());
        self.database_named(self.schedules.get(schedule)?.cluster, database, from_ms, original.written_ms)
    }

    /// The contents that a snapshot may have: those of its database between its start and its info.
    pub(crate) fn contents_of(&self, label: &str) -> Option<Vec<Tables>> {
        let (original, database) = (self.original(label)?, self.database_of(label)?);
        let restored = self.snapshots.iter().filter(|other| other.label == label).find_map(|one| one.tables.clone());
        if let Some(tables) = restored {
            return Some(vec![tables]);
        }
        let request = self.requests.get(label);
        let from_ms = request.map_or(original.dated_ms.saturating_sub(self.tolerance_ms()), |request| request.sent_ms);
        let only = request.and_then(|request| request.only.as_ref());
        let states = self.databases[database].during(from_ms, original.written_ms).into_iter();
        let selected = |tables: &Tables| -> Tables {
            let table = tables.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
            table.map(|(name, rows)| (name.clone(), rows.clone())).collect()
        };
        Some(states.map(|state| selected(&state.tables)).collect())
    }

    /// The contents of a database at a time by its leader's clock.
    pub(crate) fn contents_at(&self, database: usize, at_ms: u64) -> Vec<Tables> {
        let states =
            self.databases[database].during(at_ms.saturating_sub(self.tolerance_ms()), at_ms + self.tolerance_ms());
        states.into_iter().map(|state| state.tables.clone()).collect()
    }
}
