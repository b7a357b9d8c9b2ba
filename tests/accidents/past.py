"""The invariants of earlier times.

time travel   FOR TIME AS OF gives the rows of that time. It may refuse only a time before the table's history began.
archive       RESTORE DATABASE ... AS OF gives the rows of that time. If the archive need not have them, it may fail, or
              restore the earlier state that it names.
"""

import re
from datetime import UTC, datetime, timedelta

from client import SqlError, require, wait_for
from model import TABLES, Moment, difference
from world import COLUMNS, World

EPOCH = datetime.fromtimestamp(0, UTC)
MILLISECOND = timedelta(milliseconds=1)


def time_text(at_ms: int) -> str:
    return f"{EPOCH + at_ms * MILLISECOND:%Y-%m-%d %H:%M:%S}.{at_ms % 1000:03} UTC"


def time_after(words: str, message: str) -> int | None:
    """The time that follows these words in a message."""
    found = re.search(rf"{words} ([\d-]+ [\d:.]+) UTC", message)
    return (datetime.fromisoformat(f"{found[1]}+00:00") - EPOCH) // MILLISECOND if found else None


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


def named_state(world: World, moment: Moment, label: str, warnings: str) -> dict:
    """The rows that a restore to `moment` claims: those of the archive's last record, or else of its snapshot."""
    reached_ms = time_after("restores up to", warnings)
    if reached_ms is None:
        require(label in world.model.snapshots, f"archive: the unknown snapshot {label} was restored")
        return world.model.snapshots[label].tables
    require(reached_ms <= moment.at_ms, f"archive: the restore went past its time: {warnings}")
    return next(later.tables for later in world.model.moments if later.at_ms >= reached_ms)


def check_restore(world: World, moment: Moment | None = None, renew: bool = True) -> None:
    """Restore a moment into a new database. Without one, the statement has no time and must give the current rows.

    With `renew`, a failed job is followed by a new snapshot.
    """
    model, database = world.model, world.new_name("restored")
    statement = f"RESTORE DATABASE shop AS {database} FROM safe" + (f' AS OF "{time_text(moment.at_ms)}"' if moment else "")
    moment = moment or world.mark()
    is_archived = model.is_archived(moment)
    world.log(f"{statement}; archived: {is_archived}")
    # Local files would hide damage in the repository.
    download = "true" if model.rotten_files else world.random.choice(["true", "false"])
    error = world.sql.attempt(f'{statement} PROPERTIES ("force_download" = "{download}")')
    if not error:
        warnings = "; ".join(row["Message"] for row in world.sql.query("SHOW WARNINGS"))
        job = world.sql.job_end(f"SHOW RESTORE FROM {database}")
        error = None if job["State"] == "FINISHED" else job["Status"]
        if error and renew:
            world.found_damage()
    if error:
        world.log(f"failed: {error}")
        is_foreign = moment not in model.state.moments and "a copy of it" in error
        is_gone = not is_archived and re.search("has no snapshot|has a gap|a copy of it", error)
        require(is_foreign or is_gone or model.rotten_files, f"archive: {statement} failed: {error}")
        world.counts["past restores refused"] += 1
        return

    found = {table: world.rows(database, table) for table in TABLES}
    is_exact = is_archived or not any(difference(moment.tables[table], found[table]) for table in TABLES)
    expected = moment.tables if is_exact else named_state(world, moment, job["Label"], warnings)
    for table in TABLES:
        wrong = difference(expected[table], found[table])
        require(not wrong, f"archive: {statement} FINISHED from {job['Label']} [{warnings}], but {table} has {wrong}")
    world.counts["past restores" if is_exact else "past restores of an earlier state"] += 1


def check_random_times(world: World, restore: bool) -> None:
    model = world.model
    world.mark()
    for table in TABLES:
        check_read(world, world.random.choice(model.state.moments), table)
    if restore and world.continuous:
        # Retention leaves few moments in the archive, so these are preferred.
        archived = [moment for moment in model.moments if model.is_archived(moment)] or model.moments
        check_restore(world, world.random.choice(world.random.choice([archived, archived, archived, model.moments])))
