//! Every state that a database has had, and when.

use std::collections::{BTreeMap, BTreeSet};

/// The rows of each table, as sorted pairs of `id` and `v`.
pub(crate) type Tables = BTreeMap<String, Vec<(u64, u64)>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) name: String,
    pub(crate) tables: Tables,
    /// A dropped database has no tables, and keeps its name until the operator recovers it or creates it again.
    pub(crate) is_dropped: bool,
}

impl State {
    pub(crate) fn new(name: &str, tables: Tables) -> State {
        State { name: name.to_owned(), tables, is_dropped: false }
    }

    /// What reading the database must give.
    pub(crate) fn visible(&self) -> Option<&Tables> {
        (!self.is_dropped).then_some(&self.tables)
    }
}

pub(crate) fn has_rows(tables: &Tables) -> bool {
    tables.values().any(|rows| !rows.is_empty())
}

#[derive(Debug, Clone)]
struct Version {
    state: State,
    /// When its statement was sent.
    earliest_ms: u64,
    /// When it was known to have taken effect. `None` while that is in doubt, which only the last version can be.
    latest_ms: Option<u64>,
    /// It was acknowledged, although it may not be visible yet.
    promised: bool,
}

#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) cluster: &'static str,
    versions: Vec<Version>,
    /// The last version that may have restarted a table's history.
    history_start: usize,
}

impl Database {
    pub(crate) fn new(cluster: &'static str, state: State, now_ms: u64) -> Database {
        Database {
            cluster,
            versions: vec![Version { state, earliest_ms: 0, latest_ms: Some(now_ms), promised: true }],
            history_start: 0,
        }
    }

    /// The last state that is known to have taken effect.
    pub(crate) fn current(&self) -> &State {
        &self.versions.iter().rfind(|version| version.latest_ms.is_some()).expect("the first version").state
    }

    /// The state that a statement with an unknown outcome would lead to.
    pub(crate) fn in_doubt(&self) -> Option<&State> {
        self.versions.last().filter(|version| version.latest_ms.is_none()).map(|version| &version.state)
    }

    pub(crate) fn propose(&mut self, state: State, now_ms: u64) {
        assert!(self.in_doubt().is_none(), "one change at a time");
        if state.tables.len() > self.current().tables.len() {
            self.restart_history();
        }
        self.versions.push(Version { state, earliest_ms: now_ms, latest_ms: None, promised: false });
    }

    fn proposed(&mut self) -> &mut Version {
        self.versions.last_mut().filter(|version| version.latest_ms.is_none()).expect("a proposed state")
    }

    pub(crate) fn promise(&mut self) {
        self.proposed().promised = true;
    }

    pub(crate) fn is_promised(&self) -> bool {
        self.versions.last().is_some_and(|version| version.promised)
    }

    pub(crate) fn confirm(&mut self, now_ms: u64) {
        self.proposed().latest_ms = Some(now_ms);
    }

    pub(crate) fn withdraw(&mut self) {
        self.versions.pop_if(|version| version.latest_ms.is_none());
    }

    /// The states that may have been current at some time from `from_ms` to `to_ms`, oldest first.
    pub(crate) fn during(&self, from_ms: u64, to_ms: u64) -> Vec<&State> {
        let replaced_ms = |at: usize| self.versions.get(at + 1).and_then(|next| next.latest_ms).unwrap_or(u64::MAX);
        let all = self.versions.iter().enumerate();
        all.filter(|(at, version)| version.earliest_ms <= to_ms && from_ms <= replaced_ms(*at))
            .map(|(_, version)| &version.state)
            .collect()
    }

    /// When each change since `from_ms` was sent.
    pub(crate) fn changes_since(&self, from_ms: u64) -> impl Iterator<Item = u64> {
        self.versions.iter().map(|version| version.earliest_ms).filter(move |sent_ms| *sent_ms >= from_ms)
    }

    /// Whether an import of the metadata from `exported_ms` may leave `found`. Each partition may keep later loads, so
    /// every row must have existed since then, and a row that always existed must still be there.
    pub(crate) fn may_roll_back_to(&self, exported_ms: u64, found: &Tables) -> bool {
        let rows = |tables: &Tables| tables.values().flatten().copied().collect::<BTreeSet<(u64, u64)>>();
        let since: Vec<_> = self.during(exported_ms, u64::MAX).iter().map(|state| rows(&state.tables)).collect();
        let (mut always, kept) =
            (since[0].iter().filter(|row| since.iter().all(|then| then.contains(row))), rows(found));
        always.all(|row| kept.contains(row))
            && kept.iter().all(|row| since.iter().any(|then| then.contains(row)))
            && kept.len() == found.values().map(Vec::len).sum::<usize>()
    }

    /// Time travel need not reach back past the next change.
    pub(crate) fn restart_history(&mut self) {
        self.history_start = self.versions.len();
    }

    /// From this time on, every table has its history, as far as `history_retention` reaches.
    pub(crate) fn history_start_ms(&self) -> u64 {
        self.versions.iter().take(self.history_start + 1).filter_map(|version| version.latest_ms).max().unwrap_or(0)
    }

    pub(crate) fn was_dropped(&self) -> bool {
        self.versions.iter().any(|version| version.state.is_dropped)
    }

    /// Whether both have had the same name in the same cluster, at whatever times.
    pub(crate) fn has_shared_name(&self, other: &Database) -> bool {
        let had = |name: &String| other.versions.iter().any(|version| version.state.name == *name);
        self.cluster == other.cluster && self.versions.iter().any(|version| had(&version.state.name))
    }

    pub(crate) fn was_renamed(&self) -> bool {
        self.versions.iter().any(|version| version.state.name != self.versions[0].state.name)
    }
}
