//! The database properties in which a migration keeps its state, and the conditional changes to them. Does no I/O.

use crate::migrate::database::{
    self, Properties, READ_ONLY, STANDBY, STANDBY_OWNER, STANDBY_SNAPSHOT, STANDBY_TIMESTAMP, get, is_on, of,
};

/// On the target: the migration's id, which is part of the label of each of its snapshots.
pub(super) const MIGRATION: &str = "cofferctl.migration";
/// On the target: the ids of the source's cluster and database.
pub(super) const SOURCE: &str = "cofferctl.source";
/// On the target, for its health: the source's address, and the timestamp at which the migration began.
pub(super) const SOURCE_ADDRESS: &str = "cofferctl.source_address";
pub(super) const SINCE: &str = "cofferctl.since";
/// On the source, for its health, followed by a migration's id: the standby's timestamp and address.
const STANDBY_PREFIX: &str = "cofferctl.standby.";
/// On the target: the source's load labels with a `VisibleSequence` below this value have been sent.
pub(super) const LABELS: &str = "cofferctl.labels";
/// On the target: the job id of the last backup sent to it. The source stores the same id under the key from
/// [`position_key`], so a lower id there shows that the source was rolled back.
pub(super) const POSITION: &str = "cofferctl.position";
/// On the target: how it was opened for writes, [`BY_CUTOVER`] or [`BY_PROMOTION`].
pub(super) const OPENED: &str = "cofferctl.opened";
pub(super) const BY_CUTOVER: &str = "cutover";
pub(super) const BY_PROMOTION: &str = "promotion";
/// On the source: the `Phase` of the latest cutover, and the id of the process that ran it.
pub(super) const CUTOVER: &str = "cofferctl.cutover";
/// On the source, during a write pause: set if the source was already read-only, so that a rollback leaves it so.
const WAS_READ_ONLY: &str = "cofferctl.was_read_only";
/// On the source: the migration id of the committed cutover. The cluster removes it when the source becomes writable.
pub(super) const MOVED_TO: &str = "cofferctl.moved_to";

/// On the source: the snapshot that the target held when it was verified in the write pause.
pub(super) const MOVED_SNAPSHOT: &str = "cofferctl.moved_snapshot";
/// On the source, from the write pause on: the target's address, and the database that coordinates the cutover.
pub(super) const MOVED_ADDRESS: &str = "cofferctl.moved_address";
pub(super) const MOVED_WITH: &str = "cofferctl.moved_with";
/// On the source, from the write pause until the target is known to be open: the options that a repetition of the
/// cutover needs. `cofferctl status` reports an unfinished cutover for as long as it is set.
pub(super) const MOVED_OPTIONS: &str = "cofferctl.moved_options";

/// Whether the target's snapshot differs from the one it held when the cutover committed, as after a metadata recovery.
pub(super) fn lacks_last_pass(source: &Properties, target: &Properties) -> bool {
    source.get(MOVED_SNAPSHOT).is_some_and(|snapshot| snapshot != get(target, STANDBY_SNAPSHOT))
}

/// The key of the source property that records the job id of the last backup sent to `target`.
pub(super) fn position_key(target: &Properties) -> String {
    format!("cofferctl.copied.{}", get(target, MIGRATION))
}

/// The key of the source property that says how far `target` has got.
pub(super) fn standby_key(target: &Properties) -> String {
    format!("{STANDBY_PREFIX}{}", get(target, MIGRATION))
}

/// The addresses of the standbys that have finished a pass from `source`.
pub(super) fn standbys(source: &Properties) -> impl Iterator<Item = &str> {
    let marks = source.iter().filter(|(key, _)| key.starts_with(STANDBY_PREFIX));
    marks.filter_map(|(_, value)| Some(value.split_once(' ')?.1))
}

/// The cluster that takes the writes, if `source` was cut over to another one than `target`.
pub(super) fn moved_elsewhere<'a>(source: &'a Properties, target: &Properties) -> Option<&'a str> {
    let has_moved = phase(source).0 == Phase::Committed && get(source, MOVED_TO) != get(target, MIGRATION);
    // Release 0.3.0 records no address.
    has_moved.then(|| source.get(MOVED_ADDRESS).map_or("an unknown address", String::as_str))
}

/// Whether the source was rolled back to before the last snapshot sent to the standby.
pub(super) fn was_rolled_back(source: &Properties, target: &Properties) -> bool {
    let number = |text: &str| text.parse::<u64>().unwrap_or(0);
    number(get(source, &position_key(target))) < number(get(target, POSITION))
}

/// A compare-and-set of database properties. An empty value stands for a property that is not set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) expected: Properties,
    pub(super) set: Properties,
}

impl Change {
    /// A change that applies `set` only if the properties in `keys` still have the values in `seen`.
    pub(super) fn new(seen: &Properties, keys: &[&str], set: &[(&str, &str)]) -> Change {
        Change {
            expected: keys.iter().map(|key| ((*key).to_owned(), get(seen, key).to_owned())).collect(),
            set: of(set),
        }
    }

    pub(super) fn statement(&self, name: &str) -> String {
        format!("ALTER DATABASE `{name}` SET{} IF{}", database::clause(&self.set), database::clause(&self.expected))
    }
}

/// How far the latest cutover got on the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// A cutover is bringing the standby up to date, without pausing writes to the source.
    Ready,
    /// The cutover has made the source read-only.
    Paused,
    /// The target is verified and will be opened for writes. The cutover can no longer be rolled back.
    Committed,
    /// The cutover was rolled back, or none was started.
    Aborted,
}

impl Phase {
    fn word(self) -> &'static str {
        match self {
            Phase::Ready => "ready",
            Phase::Paused => "paused",
            Phase::Committed => "committed",
            Phase::Aborted => "aborted",
        }
    }

    /// The value of [`CUTOVER`]. No value is written twice, so a delayed compare-and-set can never match again.
    pub(super) fn mark(self, run: &str) -> String {
        format!("{} {run}", self.word())
    }
}

/// The source's phase, and the id of the run that set it. A source made writable by hand counts as `Aborted`.
pub(super) fn phase(source: &Properties) -> (Phase, &str) {
    let (word, run) = get(source, CUTOVER).split_once(' ').unwrap_or_default();
    let holds = |phase: &Phase| match phase {
        Phase::Paused => is_on(source, READ_ONLY),
        Phase::Committed => is_on(source, READ_ONLY) && source.contains_key(MOVED_TO),
        Phase::Ready | Phase::Aborted => true,
    };
    let phase = [Phase::Ready, Phase::Paused, Phase::Committed].into_iter().find(|phase| phase.word() == word);
    (phase.filter(holds).unwrap_or(Phase::Aborted), run)
}

/// Sets the phase `to` (`Ready` or `Aborted`), which ends any write pause and fences off earlier cutovers' statements.
pub(super) fn resume(source: &Properties, to: Phase, run: &str) -> Change {
    let mut change = Change::new(
        source,
        &[CUTOVER, READ_ONLY],
        &[
            (CUTOVER, &to.mark(run)),
            (WAS_READ_ONLY, ""),
            (MOVED_TO, ""),
            (MOVED_SNAPSHOT, ""),
            (MOVED_ADDRESS, ""),
            (MOVED_WITH, ""),
            (MOVED_OPTIONS, ""),
        ],
    );
    if phase(source).0 == Phase::Paused && !is_on(source, WAS_READ_ONLY) {
        change.set.insert(READ_ONLY.to_owned(), String::new());
    }
    change
}

pub(super) fn pause(source: &Properties, run: &str) -> Change {
    let was = if is_on(source, READ_ONLY) { "true" } else { "" };
    let set = [(CUTOVER, &*Phase::Paused.mark(run)), (READ_ONLY, "true"), (WAS_READ_ONLY, was)];
    Change::new(source, &[CUTOVER, READ_ONLY], &set)
}

pub(super) fn commit(source: &Properties, target: &Properties, run: &str) -> Change {
    let set = [
        (CUTOVER, &*Phase::Committed.mark(run)),
        (MOVED_TO, get(target, MIGRATION)),
        (MOVED_SNAPSHOT, get(target, STANDBY_SNAPSHOT)),
        (WAS_READ_ONLY, ""),
        (&*standby_key(target), ""),
    ];
    Change::new(source, &[CUTOVER, READ_ONLY, MOVED_WITH], &set)
}

/// Records on a committed source that its target is open. `None` if there is nothing to record.
pub(super) fn confirm(source: &Properties) -> Option<Change> {
    let is_pending = phase(source).0 == Phase::Committed && source.contains_key(MOVED_OPTIONS);
    is_pending.then(|| Change::new(source, &[CUTOVER], &[(MOVED_OPTIONS, "")]))
}

/// Makes `target` the standby of `source`, and clears the properties left by any earlier migration from or to it.
pub(super) fn adopt(target: &Properties, source: &str, migration: &str) -> Change {
    let mut set = vec![(STANDBY, "true"), (MIGRATION, migration), (SOURCE, source)];
    set.extend(
        [READ_ONLY, STANDBY_OWNER, LABELS, POSITION, OPENED, CUTOVER, WAS_READ_ONLY, MOVED_TO].map(|key| (key, "")),
    );
    set.extend([MOVED_SNAPSHOT, MOVED_ADDRESS, MOVED_WITH, STANDBY_SNAPSHOT, STANDBY_TIMESTAMP].map(|key| (key, "")));
    set.push((MOVED_OPTIONS, ""));
    set.extend(target.keys().filter(|key| key.starts_with(STANDBY_PREFIX)).map(|key| (key.as_str(), "")));
    Change::new(target, &[STANDBY, MIGRATION, OPENED], &set)
}

pub(super) fn open(target: &Properties, by: &str) -> Change {
    let set = [
        (STANDBY, ""),
        (STANDBY_OWNER, ""),
        (LABELS, ""),
        (POSITION, ""),
        (SOURCE_ADDRESS, ""),
        (SINCE, ""),
        (OPENED, by),
    ];
    Change::new(target, &[STANDBY, MIGRATION, STANDBY_OWNER], &set)
}

/// Whether the target was a standby and now accepts writes.
pub(super) fn is_opened(target: &Properties) -> bool {
    target.contains_key(MIGRATION) && !is_on(target, STANDBY) && !is_on(target, READ_ONLY)
}

/// Sets `STANDBY_OWNER`: the standby accepts only restores that name this owner. An empty `owner` clears it.
pub(super) fn set_owner(target: &Properties, owner: &str) -> Change {
    Change::new(target, &[STANDBY, MIGRATION, STANDBY_OWNER], &[(STANDBY_OWNER, owner)])
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Follower,
    /// A `--cutover` or `--promote` process. A `--follow` process waits while this role owns the standby.
    Cutover,
}

impl Role {
    pub(super) fn of_owner(target: &Properties) -> Option<Role> {
        let word = get(target, STANDBY_OWNER).split(' ').next()?;
        [Role::Follower, Role::Cutover].into_iter().find(|role| role.word() == word)
    }

    fn word(self) -> &'static str {
        match self {
            Role::Follower => "follower",
            Role::Cutover => "cutover",
        }
    }
}

/// A process's ownership of the standby. Each restore uses a new owner name, which fences off all earlier restores.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) role: Role,
    pub(super) run: String,
    passes: u64,
    /// Whether this process has ever owned the standby. If so, it yields to a newer process with the same role.
    pub(super) held: bool,
}

/// Why a process may not start a backup-and-restore pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    Opened,
    /// A cutover owns the standby, so a `--follow` process must wait.
    Cutover,
    Superseded,
}

impl Claim {
    pub(super) fn new(role: Role, run: String) -> Claim {
        Claim { role, run, passes: 0, held: false }
    }

    pub(super) fn obstacle(&self, target: &Properties) -> Option<Obstacle> {
        let is_mine = get(target, STANDBY_OWNER).split(' ').nth(1) == Some(&self.run);
        match Role::of_owner(target) {
            _ if !is_on(target, STANDBY) => Some(Obstacle::Opened),
            Some(Role::Cutover) if self.role == Role::Follower => Some(Obstacle::Cutover),
            Some(role) if role == self.role && self.held && !is_mine => Some(Obstacle::Superseded),
            Some(_) | None => None,
        }
    }

    pub(super) fn next_owner(&mut self) -> String {
        self.passes += 1;
        format!("{} {} {}", self.role.word(), self.run, self.passes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_yield_to_cutovers_and_to_newer_followers() {
        let owned_by = |owner: &str| of(&[(STANDBY, "true"), (STANDBY_OWNER, owner)]);
        let mut follower = Claim::new(Role::Follower, "a".to_owned());
        let mut cutover = Claim::new(Role::Cutover, "b".to_owned());
        let (followed, cutting) = (owned_by(&follower.next_owner()), owned_by(&cutover.next_owner()));
        assert_eq!(follower.obstacle(&owned_by("follower dead 7")), None);
        assert_eq!(cutover.obstacle(&owned_by("cutover dead 7")), None);
        (follower.held, cutover.held) = (true, true);
        assert_eq!(follower.obstacle(&owned_by("follower newer 1")), Some(Obstacle::Superseded));
        assert_eq!(cutover.obstacle(&owned_by("cutover newer 1")), Some(Obstacle::Superseded));
        assert_eq!((follower.obstacle(&followed), follower.obstacle(&owned_by(""))), (None, None));
        assert_eq!((follower.obstacle(&cutting), cutover.obstacle(&followed)), (Some(Obstacle::Cutover), None));
        assert_eq!(follower.obstacle(&Properties::new()), Some(Obstacle::Opened));
    }

    #[test]
    fn migration_properties_are_not_copied() {
        let marks = [MIGRATION, SOURCE, LABELS, OPENED, CUTOVER, WAS_READ_ONLY, MOVED_TO];
        assert!(!marks.into_iter().any(database::is_portable));
    }
}
