"""What the cluster and its repository must contain. Pure: nothing here asks the cluster."""

import copy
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
    # The timeline of the archive that continues it, if any.
    timeline: int | None = None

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


@dataclass
class ClusterState:
    """The part of the model that a metadata export or a copy of the cluster takes along."""

    # For each table, the acknowledged rows by key.
    tables: dict = field(default_factory=lambda: {table: {} for table in TABLES})
    # The labels of the scheduled snapshots that this state took, oldest first.
    scheduled: list = field(default_factory=list)
    paused: bool = False
    # The moments that this state went through, oldest first.
    moments: list[Moment] = field(default_factory=list)
    # Time travel may refuse earlier times: the metadata was imported, or a restore replaced the tables.
    history_start_ms: int = 0


class Model:
    def __init__(self, keep_last):
        self.keep_last = keep_last
        self.state = ClusterState()
        self.snapshots = {}
        # The snapshots that have reached the second repository.
        self.copies: dict[str, Snapshot] = {}
        # For each table, every content that it has had, oldest first.
        self.history = {table: [{}] for table in TABLES}
        # The names of the repository files that the test damaged.
        self.rotten_files = set()
        # No verification has seen the latest damage, so an incremental backup may reuse it.
        self.undetected_rot = False
        # The moments of all copies of the cluster, including those that a metadata import undid.
        self.moments: list[Moment] = []
        # Changes when another state takes over the repository.
        self.timeline = 0
        # For each timeline, a time up to which the archive was reported complete.
        self.archived_ms: dict[int, int] = {}

    def save(self):
        return copy.deepcopy(self.state)

    def set_rows(self, table, rows):
        self.state.tables[table] = dict(rows)
        self.history[table].append(dict(rows))

    def add_snapshot(self, label, tables, incremental):
        self.snapshots[label] = Snapshot(label, tables, exposed=incremental and self.undetected_rot)
        return self.snapshots[label]

    def bases(self) -> frozenset[str]:
        return frozenset(label for label, snapshot in self.snapshots.items() if snapshot.timeline == self.timeline)

    def add_moment(self, at_ms: int) -> Moment:
        moment = Moment(at_ms, dict(self.state.tables), self.timeline, self.bases())
        self.moments.append(moment)
        self.state.moments.append(moment)
        return moment

    def is_archived(self, moment: Moment) -> bool:
        """Whether the archive must have this moment. An ended timeline only reaches to its last archived change."""
        if not any(label in self.snapshots and not self.snapshots[label].damaged for label in moment.bases):
            return False
        end_ms = self.archived_ms.get(moment.timeline, 0)
        later = (other for other in self.moments if moment.at_ms < other.at_ms <= end_ms)
        return moment.timeline == self.timeline or any(other.tables != moment.tables for other in later)

    def add_rot(self, file_name, label=None):
        """A file was damaged: one of the snapshot `label`, or a pack that any snapshot may share."""
        self.rotten_files.add(file_name)
        self.undetected_rot |= label is None
        for snapshot in self.snapshots.values():
            snapshot.exposed |= label in (None, snapshot.label)

    def expirable(self):
        """The labels that retention may remove now."""
        series = [self.snapshots[label] for label in self.state.scheduled if label in self.snapshots]
        intact = [snapshot for snapshot in series if not snapshot.damaged]
        kept = intact[-self.keep_last :] + [snapshot for snapshot in intact if snapshot.has_rows()][-1:]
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
