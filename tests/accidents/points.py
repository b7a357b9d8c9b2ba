"""The invariant of SHOW RECOVERY POINTS and SHOW ARCHIVE.

points   Both list all that the model knows the repository to have, and nothing that it cannot have.

The model knows the time of a commit or a snapshot only as an interval. A listing supplies the millisecond, never the rows.
"""

from dataclasses import dataclass

from client import parse_time, require, time_text
from model import Model, Moment, Snapshot
from world import World


@dataclass(frozen=True)
class Point:
    """A row of SHOW RECOVERY POINTS, with the model's record of its snapshot."""

    snapshot: Snapshot
    is_range: bool
    is_intact: bool
    start_ms: int
    end_ms: int
    message: str

    def __repr__(self) -> str:
        kind = ("" if self.is_intact else "damaged ") + ("range" if self.is_range else "snapshot")
        return f"{kind} {self.snapshot.label} ({time_text(self.start_ms)} to {time_text(self.end_ms)})"

    def contains(self, at_ms: int) -> bool:
        return self.start_ms <= at_ms <= self.end_ms

    def contents(self, model: Model, at_ms: int) -> list[dict]:
        """What a restore of this point to that time may give."""
        if not self.is_range or (self.is_intact and at_ms == self.start_ms):
            return [self.snapshot.tables]
        # Damage can end a range just before a commit.
        is_last_record = at_ms >= self.end_ms and not self.message
        return model.contents_at(self.snapshot.timeline, min(at_ms, self.end_ms), is_last_record)


def best(points: list[Point], at_ms: int) -> Point | None:
    """The point that a restore must take; see docs/design/recovery-points.md."""
    started = [point for point in points if point.start_ms <= at_ms]
    return max(started, key=lambda one: (min(one.end_ms, at_ms), one.is_intact, one.is_range, one.start_ms), default=None)


def checked_point(world: World, row: dict) -> Point:
    model = world.model
    snapshot = model.finished.get(row["Snapshot"])
    # The drop of a damaged snapshot may have been refused.
    require(snapshot and (snapshot.label in model.snapshots or snapshot.exposed), f"points: no such snapshot: {row}")
    require((row["Database"], row["Tables"]) == ("shop", "*") and row["State"] != "MISDATED", f"points: wrong row: {row}")
    start_ms, end_ms = parse_time(row["StartTime"]), parse_time(row["EndTime"])
    point = Point(snapshot, row["Kind"] == "RANGE", row["State"] == "RESTORABLE", start_ms, end_ms, row["Message"])
    if point.is_intact or not point.is_range:
        had_rows = snapshot.tables in model.contents_at(snapshot.timeline, start_ms)
        require(had_rows and start_ms in snapshot.taken_ms, f"points: the snapshot was taken at another time: {row}")
    if point.is_range:
        is_possible = snapshot.is_base and start_ms <= end_ms and model.was_running(snapshot.timeline, end_ms)
        require(is_possible, f"points: the archive cannot have {point}")
    else:
        require(start_ms == end_ms, f"points: {point} is not an instant")
    if snapshot.label in model.snapshots:
        require(not (point.is_intact and snapshot.damaged), f"false OK: {point} hides known damage")
        require(row["Held"] == str(snapshot.held).lower(), f"points: wrong hold: {row}")
        if not snapshot.damaged and (point.message or not point.is_intact):
            world.require_damage(f"points: {point} is reported with damage", point.message)
    return point


def covers(model: Model, point: Point, moment: Moment) -> bool:
    """Whether the point has the moment's rows. A range does not grow while the database is idle."""
    if not (point.is_intact and point.snapshot.label in moment.bases):
        return False
    since = (other for other in model.moments_of(moment.timeline) if point.end_ms <= other.at_ms <= moment.at_ms)
    return all(other.tables == moment.tables for other in since) and moment.tables in point.contents(model, moment.at_ms)


def check_complete(model: Model, points: list[Point]) -> None:
    listed = {point.snapshot.label for point in points if not point.is_range}
    for label, snapshot in model.snapshots.items():
        require(label in listed or snapshot.damaged, f"points: the snapshot {label} is not among {points}")
    for moment in filter(model.is_archived, model.moments):
        is_listed = any(covers(model, point, moment) for point in points)
        require(is_listed, f"points: {time_text(moment.at_ms)} was archived, but is not in {points}")


def archive_rows(points: list[Point]) -> list[tuple]:
    """What SHOW ARCHIVE must say: the ranges, and the gaps between intact ones."""
    rows: list[tuple] = []
    covered_ms = 0
    for point in sorted((one for one in points if one.is_range), key=lambda one: one.start_ms):
        if not point.is_intact:
            if covered_ms + 1 != point.start_ms:
                rows.append(("DAMAGED", point.start_ms, point.end_ms, point.snapshot.label))
            continue
        if covered_ms and covered_ms + 1 < point.start_ms:
            rows.append(("GAP", covered_ms, point.start_ms, "NULL"))
        rows.append(("DAMAGED" if point.message else "RESTORABLE", point.start_ms, point.end_ms, point.snapshot.label))
        covered_ms = max(covered_ms, point.end_ms)
    return rows


def check_listings(world: World) -> list[Point]:
    """Compare both listings with the model, and return the points. `World.listing` must have seen the known damage."""
    previous = None
    # The archive may grow between the two statements.
    while True:
        rows = world.sql.read("SHOW RECOVERY POINTS ON safe FOR DATABASE shop")
        shown = [
            (row["State"].replace("BEHIND", "RESTORABLE"), parse_time(row["StartTime"]), parse_time(row["EndTime"]), row["FirstSnapshot"])
            for row in world.sql.read("SHOW ARCHIVE ON safe")
        ]
        world.mark()
        points = [checked_point(world, row) for row in rows]
        check_complete(world.model, points)
        if shown == archive_rows(points):
            return points
        require(rows != previous, f"points: SHOW ARCHIVE has {shown} instead of {archive_rows(points)}")
        previous = rows
