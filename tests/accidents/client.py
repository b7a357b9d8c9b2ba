"""A MySQL session that reconnects, times, and polling."""

import time
from datetime import UTC, datetime, timedelta

import pymysql

TIMEOUT_S = 60
POLL_INTERVAL_S = 0.03
EPOCH = datetime.fromtimestamp(0, UTC)
MILLISECOND = timedelta(milliseconds=1)

SqlError = pymysql.MySQLError


class Failure(Exception):
    """The cluster broke an invariant, or did not do what a step needs."""


def require(condition, message):
    if not condition:
        raise Failure(message)


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def time_text(at_ms: int) -> str:
    return f"{EPOCH + at_ms * MILLISECOND:%Y-%m-%d %H:%M:%S}.{at_ms % 1000:03} UTC"


def parse_time(text: str) -> int:
    return (datetime.fromisoformat(text.replace(" UTC", "+00:00")) - EPOCH) // MILLISECOND


def poll(probe, timeout_s):
    """The first true result of `probe`, or None after the timeout."""
    deadline = time.monotonic() + timeout_s
    interval = POLL_INTERVAL_S
    while not (result := probe()):
        if time.monotonic() > deadline:
            return None
        time.sleep(interval)
        interval = min(interval * 1.3, 0.25)
    return result


def wait_for(what, probe):
    """The first true result of `probe`. SQL errors are retried, because processes may be restarting."""
    last_error = None

    def tolerant():
        nonlocal last_error
        try:
            return probe()
        except SqlError as error:
            last_error = error
            return None

    result = poll(tolerant, TIMEOUT_S)
    require(result, f"timed out after {TIMEOUT_S} s waiting for {what}; last SQL error: {last_error}")
    return result


class Client:
    def __init__(self, port):
        self.port = port
        self.connection = None

    def query(self, statement):
        """The rows of a statement, as dictionaries. It is never sent twice."""
        try:
            if self.connection is None:
                self.connection = pymysql.connect(
                    host="127.0.0.1", port=self.port, user="root", autocommit=True, ssl_disabled=True,
                    read_timeout=TIMEOUT_S, cursorclass=pymysql.cursors.DictCursor,
                )
            with self.connection.cursor() as cursor:
                cursor.execute(statement)
                return list(cursor.fetchall())
        except SqlError as error:
            self.close()
            error.args = (*error.args, statement[:200])
            raise

    def attempt(self, statement):
        """The error of a statement that may be refused, or None."""
        try:
            self.query(statement)
        except SqlError as error:
            return str(error)
        return None

    def read(self, statement):
        """The rows of a read-only statement, which is repeated until it succeeds."""
        return wait_for(statement, lambda: [self.query(statement)])[0]

    def job_end(self, show):
        """The last row of SHOW BACKUP, RESTORE or VERIFY once that job has ended."""

        def ended():
            row = self.query(show)[-1]
            return row["State"] in ("FINISHED", "CANCELLED") and row

        return wait_for(f"the last job of {show} to end", ended)

    def close(self):
        if self.connection is not None and self.connection.open:
            self.connection.close()
        self.connection = None
