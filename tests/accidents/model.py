"""What the cluster and its repository must contain. Pure: nothing here asks the cluster."""

import copy
import itertools
from dataclasses import dataclass, field

TABLES = ("events", "stock")


@dataclass
class Snapshot:
    """A snapshot that was reported FINISHED."""

    label: str
    tables: dict
    held: bool = False
    # The test damaged a file that it may use. No other snapshot is allowed to be damaged.
    exposed: bool = False
    # SHOW SNAPSHOT reports it as damaged.
    damaged: bool = False
    # The test has renamed or linked its folder.
    displaced: bool = False
    timeline: int = 0
    # The archive continues it.
    is_base: bool = False
    # The times at which it may have been taken.
    taken_ms: range = range(0)

    def has_rows(self):
        return any(self.tables.values())


@dataclass(frozen=True)
class Moment:
    """A time at which no write was running, and the rows at that time."""

    at_ms: int
    tables: dict
    timeline: int
    # The labels of the earlier snapshots from which the archive leads here.
    bases: frozenset[str]
    # When the statement was sent, if a single commit led here from the previous moment.
    sent_ms: int | None


@dataclass
class ClusterState:
    """The part of the model that a metadata export or a copy of the cluster takes along."""

    # For each table, the acknowledged rows by key.
    tables: dict = field(default_factory=lambda: {table: {} for table in TABLES})
    # The labels of the scheduled snapshots that this state took, oldest first.
    scheduled: list = field(default_factory=list)
    # The labels of all snapshots except those that another copy of the cluster took.
    own: set[str] = field(default_factory=set)
    paused: bool = False
    # A metadata import and a copy of the cluster each start a new timeline.
    timeline: int = 0
    # The moments that this state went through, oldest first.
    moments: list[Moment] = field(default_factory=list)
    # Time travel may refuse earlier times: the metadata was imported, or a restore replaced the tables.
    history_start_ms: int = 0


class Model:
    def __init__(self, keep_last):
        self.keep_last = keep_last
        # The build has `keep_after_loss`. No run lasts as long as its default.
        self.keeps_after_loss = False
        self.state = ClusterState()
        self.snapshots = {}
        # Also has the snapshots that were dropped or have expired.
        self.finished: dict[str, Snapshot] = {}
        # The snapshots that have reached the second repository.
        self.copies: dict[str, Snapshot] = {}
        # For each table, every content that it has had, oldest first.
        self.history = {table: [{}] for table in TABLES}
        # No verification has seen the latest damage, so an incremental backup may reuse it.
        self.undetected_rot = False
        # The moments of all copies of the cluster, including those that a metadata import undid.
        self.moments: list[Moment] = []
        self._timelines = itertools.count(1)
        # For each timeline, a time up to which the archive was reported complete.
        self.archived_ms: dict[int, int] = {}

    def fork(self) -> ClusterState:
        """A copy of the state, which will go on in a timeline of its own."""
        state = copy.deepcopy(self.state)
        state.timeline = next(self._timelines)
        return state

    def set_rows(self, table, rows):
        self.state.tables[table] = dict(rows)
        self.history[table].append(dict(rows))

    def add_snapshot(self, label: str, tables: dict, taken_ms: range, incremental: bool) -> Snapshot:
        exposed = incremental and self.undetected_rot
        snapshot = Snapshot(label, tables, exposed=exposed, timeline=self.state.timeline, taken_ms=taken_ms)
        self.snapshots[label] = self.finished[label] = snapshot
        self.state.own.add(label)
        return snapshot

    def bases(self) -> frozenset[str]:
        return frozenset(label for label, one in self.snapshots.items() if one.is_base and one.timeline == self.state.timeline)

    def add_moment(self, at_ms: int, sent_ms: int | None) -> Moment:
        moment = Moment(at_ms, dict(self.state.tables), self.state.timeline, self.bases(), sent_ms)
        self.moments.append(moment)
        self.state.moments.append(moment)
        return moment

    def moments_of(self, timeline: int) -> list[Moment]:
        return [moment for moment in self.moments if moment.timeline == timeline]

    def was_running(self, timeline: int, at_ms: int) -> bool:
        pairs = itertools.pairwise(self.moments)
        return any(one.at_ms <= at_ms <= two.at_ms and timeline in (one.timeline, two.timeline) for one, two in pairs)

    def contents_at(self, timeline: int, at_ms: int, is_last_record: bool = False) -> list[dict]:
        """The tables at that time: one content, or two while a write was running.

        `is_last_record` says that the archive ends at that time, which settles whether the write is included.
        """
        moments = self.moments_of(timeline)
        before = next((moment for moment in reversed(moments) if moment.at_ms <= at_ms), moments[0])
        after = next((moment for moment in moments if moment.at_ms >= at_ms), before)
        if after.sent_ms is not None and at_ms < after.sent_ms:
            return [before.tables]
        is_commit = after.sent_ms is not None and at_ms > after.sent_ms
        if is_last_record and (is_commit or self.is_archived(after)):
            return [after.tables]
        return [before.tables, after.tables]

    def has_base(self, moment: Moment) -> bool:
        return any(label in self.snapshots and not self.snapshots[label].damaged for label in moment.bases)

    def is_archived(self, moment: Moment) -> bool:
        """Whether the archive must have this moment's rows already."""
        return self.has_base(moment) and moment.at_ms <= self.archived_ms.get(moment.timeline, 0)

    def owed_at(self, at_ms: int) -> dict | None:
        """The tables of the moment at that time, if this cluster has archived them or can still do so."""
        moments = self.moments_of(self.state.timeline)
        return next((moment.tables for moment in moments if moment.at_ms == at_ms and self.has_base(moment)), None)

    def add_rot(self, label=None):
        """A file was damaged: one of the snapshot `label`, or a pack that any snapshot may share."""
        self.undetected_rot |= label is None
        for snapshot in self.snapshots.values():
            snapshot.exposed |= label in (None, snapshot.label)

    def before_loss(self, table: str) -> Snapshot | None:
        """The snapshot that `keep_after_loss` must keep.

        Only a table's earliest loss counts, and row counts may be estimates. So nothing is required after a smaller loss.
        """
        for one, two in itertools.pairwise(self.finished[label] for label in self.state.scheduled):
            before, after = one.tables[table], two.tables[table]
            if before.keys() - after.keys():
                return one if 2 * len(after) < len(before) else None
        return None

    def expirable(self):
        """The labels that retention may remove now."""
        series = [self.snapshots[label] for label in self.state.scheduled if label in self.snapshots]
        intact = [snapshot for snapshot in series if not snapshot.damaged]
        kept = intact[-self.keep_last :] + [snapshot for snapshot in intact if snapshot.has_rows()][-1:]
        if self.keeps_after_loss:
            kept += [snapshot for snapshot in map(self.before_loss, TABLES) if snapshot in intact]
        return {snapshot.label for snapshot in series if not snapshot.held} - {snapshot.label for snapshot in kept}


def difference(expected, found):
    """How a list of rows differs from the expected rows by key, or None."""
    missing = [row for row in expected.values() if row not in found]
    extra = list(found)
    for row in expected.values():
        if row in extra:
            extra.remove(row)
    if not missing and not extra:
        return None

    def sample(rows):
        return f"{len(rows)} [{'; '.join(' '.join(map(str, row)) for row in sorted(rows)[:3])}]"

    return f"missing rows: {sample(missing)}, unexpected rows: {sample(extra)}"


def after_rollback(contents, found):
    """The expected rows by key after a metadata rollback, given a table's contents from the export to the import.

    Changes after the export may be lost, so each key may have any value that it had in that time. Otherwise the export counts.
    """
    found = {row[0]: row for row in found}
    expected = {}
    for key in set(found).union(*contents):
        allowed = [content.get(key) for content in contents]
        row = found.get(key) if found.get(key) in allowed else allowed[0]
        if row is not None:
            expected[key] = row
    return expected
