"""The invariants of earlier times.

time travel   FOR TIME AS OF gives the rows of that time. It may refuse only a time before the table's history began.
archive       RESTORE DATABASE ... AS OF gives the rows of that time inside a listed range, both ends included. Elsewhere it
              gives the best earlier point with a warning, or is refused and names that point.
"""

import re
from dataclasses import dataclass

import points
from client import SqlError, parse_time, require, time_text, wait_for
from model import TABLES, Model, Moment, difference
from points import Point
from world import COLUMNS, World


@dataclass(frozen=True)
class Outcome:
    """How a restore by time ended."""

    statement: str
    database: str
    error: str | None
    warnings: str = ""


def time_after(words: str, message: str) -> int | None:
    """The time that follows these words in a message."""
    found = re.search(rf'{words} "?([\d-]+ [\d:.]+ UTC)', message)
    return parse_time(found[1]) if found else None


def select(table: str, time: str) -> str:
    return f'SELECT {COLUMNS} FROM shop.{table} FOR TIME AS OF "{time}"'


def check_read(world: World, moment: Moment, table: str) -> None:
    statement = select(table, time_text(moment.at_ms))

    def answered() -> bool:
        try:
            rows = world.sql.query(statement)
        except SqlError as error:
            earliest_ms = time_after("earliest time in its history is", str(error))
            if earliest_ms is None:
                raise
            require(moment.at_ms < earliest_ms <= world.model.state.history_start_ms, f"time travel: lost history: {error}")
            world.counts["past reads refused"] += 1
        else:
            wrong = difference(moment.tables[table], [tuple(row.values()) for row in rows])
            require(not wrong, f"time travel: {statement} has {wrong}")
            world.counts["past reads"] += 1
        return True

    wait_for(statement, answered)


def restore(world: World, at_ms: int | None, point: Point | None) -> Outcome:
    database = world.new_name("restored")
    # Local files would hide damage in the repository.
    download = "true" if world.rotten_files else world.random.choice(["true", "false"])
    properties = f'"force_download" = "{download}"' + (f', "from_snapshot" = "{point.snapshot.label}"' if point else "")
    time = f' AS OF "{time_text(at_ms)}"' if at_ms else ""
    statement = f"RESTORE DATABASE shop AS {database} FROM safe{time} PROPERTIES ({properties})"
    world.log(statement)
    if refusal := world.sql.attempt(statement):
        return Outcome(statement, database, refusal)
    warnings = "; ".join(row["Message"] for row in world.sql.query("SHOW WARNINGS"))
    job = world.sql.job_end(f"SHOW RESTORE FROM {database}")
    return Outcome(statement, database, None if job["State"] == "FINISHED" else job["Status"], warnings)


def check_rows(world: World, outcome: Outcome, contents: list[dict]) -> None:
    """All restored tables must come from the same one of `contents`."""
    found = {table: world.rows(outcome.database, table) for table in TABLES}
    wrong = [{table: how for table in TABLES if (how := difference(tables[table], found[table]))} for tables in contents]
    require(not all(wrong), f"archive: {outcome.statement} FINISHED [{outcome.warnings}] with wrong rows: {wrong[-1]}")


def names_end(model: Model, point: Point, words: str, message: str) -> bool:
    """Whether the time after these words is one at which the point has its last rows."""
    named_ms = time_after(words, message)
    if named_ms is None or not point.contains(named_ms):
        return False
    return any(tables in point.contents(model, point.end_ms) for tables in point.contents(model, named_ms))


def check_damage(world: World, outcome: Outcome, is_listed_intact: bool) -> None:
    named = world.require_damage(f"archive: {outcome.statement} failed", outcome.error)
    is_known = all(file.verified for file in named)
    require(not (is_listed_intact and is_known), f"false OK: a time is RESTORABLE after VERIFY, but fails: {outcome}")
    if not world.model.state.paused:
        world.found_damage()


def check_exact(world: World, outcome: Outcome, contents: list[dict], is_listed_intact: bool) -> None:
    if outcome.error:
        check_damage(world, outcome, is_listed_intact)
    else:
        check_rows(world, outcome, contents)
        world.counts["past restores"] += 1


def check_beyond(world: World, outcome: Outcome, point: Point | None) -> None:
    """No point has the time, and `point` is the best earlier one."""
    model = world.model
    if outcome.error:
        is_explained = names_end(model, point, "Use AS OF", outcome.error) if point else "has no snapshot" in outcome.error
        if not is_explained:
            check_damage(world, outcome, is_listed_intact=False)
        world.counts["past restores refused"] += 1
        return
    require(point, f"archive: {outcome.statement} FINISHED, although no point is that old")
    check_rows(world, outcome, point.contents(model, point.end_ms))
    if point.is_range:
        is_warned = names_end(model, point, "restores up to", outcome.warnings)
    else:
        is_warned = re.search(f"'{point.snapshot.label}'[^;]* without later changes", outcome.warnings) is not None
    require(is_warned or not world.continuous, f"false OK: no warning says that only {point} was restored: {outcome}")
    world.counts["past restores of an earlier state"] += 1


def check_restore(world: World, at_ms: int | None = None) -> None:
    """Restore a time, or else the present, into a new database."""
    check_restore_among(world, points.check_listings(world), at_ms)


def check_restore_among(world: World, listed: list[Point], at_ms: int | None, named: Point | None = None) -> None:
    """`named` is passed as `from_snapshot`."""
    model, until_ms = world.model, at_ms or world.mark().at_ms
    point, owed = named or points.best(listed, until_ms), model.owed_at(until_ms)
    outcome = restore(world, at_ms, named)
    world.log(f"best point: {point}; {outcome.error or outcome.warnings or 'no warning'}")

    newest = points.best([one for one in listed if not one.is_range], until_ms)
    is_ambiguous = not named and newest and newest.snapshot.label not in model.state.own
    if is_ambiguous and "has no record of the newest one" in (outcome.error or ""):
        # The refused statement has archived the pending changes, so the best point may be another one now.
        listed = points.check_listings(world)
        check_restore_among(world, listed, at_ms, points.best(listed, until_ms))
    elif point and point.contains(until_ms):
        check_exact(world, outcome, [owed] if owed else point.contents(model, until_ms), point.is_intact)
    elif owed and not model.state.paused:
        check_exact(world, outcome, [owed], is_listed_intact=False)
    else:
        check_beyond(world, outcome, point)
        # The cluster knows what its paused archive lacks, so a warning is not enough.
        if owed and at_ms and not outcome.error:
            check_rows(world, outcome, [owed])


def check_random_times(world: World, with_restore: bool) -> None:
    model = world.model
    world.mark()
    for table in TABLES:
        check_read(world, world.random.choice(model.state.moments), table)
    if with_restore and world.continuous:
        # Retention leaves few moments in the archive, so these are preferred.
        archived = list(filter(model.has_base, model.moments)) or model.moments
        at_ms = world.random.choice(world.random.choice([archived, archived, archived, model.moments])).at_ms
        if not model.owed_at(at_ms):
            # The best point must not change between the listing and the restore.
            world.wait_for_archive()
        check_restore(world, at_ms)
    else:
        points.check_listings(world)


def check_end_before_damage(world: World) -> None:
    """The newest intact range must still restore its end."""
    listed = points.check_listings(world)
    if ends := [point.end_ms for point in listed if point.is_range and point.is_intact]:
        check_restore_among(world, listed, max(ends))


def check_every_range(world: World) -> None:
    """Restore both ends of each intact range and a moment with other rows between them, then a moment that no point has."""
    world.wait_for_archive()
    model, listed = world.model, points.check_listings(world)
    for point in (one for one in listed if one.is_range and one.is_intact):
        ends = point.contents(model, point.start_ms) + point.contents(model, point.end_ms)
        inner = [one.at_ms for one in model.moments_of(point.snapshot.timeline) if point.contains(one.at_ms) and one.tables not in ends]
        for at_ms in sorted({point.start_ms, world.random.choice(inner or [point.start_ms]), point.end_ms}):
            check_restore_among(world, listed, at_ms, None if points.best(listed, at_ms) == point else point)
        world.counts["ranges"] += 1
    times = [moment.at_ms for moment in model.moments if not model.owed_at(moment.at_ms)]
    beyond = [at_ms for at_ms in times if (point := points.best(listed, at_ms)) and not point.contains(at_ms)]
    check_restore_among(world, listed, world.random.choice(beyond or times))
