"""Follows one page as a reader would: it sends the page's statements and types its commands."""

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import client
from client import Failure, SqlError, require, wait_for

from . import blocks

ASSIGNMENT = re.compile(r'export .*|\w+="[^"]*"')
# Hosts, default ports and folders of the examples. One that is left in a command would reach beyond the test.
PLACEHOLDER = re.compile(
    r"(?<!file)(?<!s3)://(?!(\w+@)?127\.0\.0\.1:)\S+|s3://(bucket|backups)\S*|[\w.-]+:[89]0\d\d\b"
    r"|~/\S*|(?<![\w.-])/(etc|var|mnt|usr|home|backups|tmp/c)(?![\w-])\S*"
)


def with_columns_shown(block, rows):
    """Checks that the result has the columns of the table or the `\\G` output that the page shows."""
    header = re.search(r"^ *\|(.*)\|$", block.shown, re.MULTILINE)
    shown = header[1].replace("|", " ").split() if header else re.findall(r"^ *(\w+): ", block.shown, re.MULTILINE)
    require(not shown or (rows and set(shown) <= set(rows[0])), f"{block} shows the columns {shown}, but the result is {rows}")
    return rows


class Command:
    """A shell command in its own process group."""

    def __init__(self, script, folder):
        self.script = script
        environment = {name: value for name, value in os.environ.items() if not name.startswith("COFFER_")}
        path = [os.path.abspath(os.environ["COFFER_BIN_DIR"]), os.path.dirname(sys.executable), os.environ["PATH"]]
        environment |= {"PATH": ":".join(path), "HOME": str(folder), "XDG_CONFIG_HOME": str(folder), "TZ": "UTC", "no_proxy": "*"}
        descriptor, self.log = tempfile.mkstemp(prefix="output-", dir=folder)
        with open(descriptor, "w") as log:
            self.process = subprocess.Popen(
                ["bash", "-e", "-o", "pipefail", "-c", script],
                cwd=folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
            )

    @property
    def output(self):
        return Path(self.log).read_text()

    def finish(self, code=0):
        """Waits for the exit code, unless that is None, and returns the output."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(client.TIMEOUT_S)
        ended = self.process.returncode
        require(ended is not None and code in (None, ended), f"exit code {ended} instead of {code}: {self.script}\n{self.output}")
        return self.output

    def run_until(self, what, probe):
        def reached():
            require(self.process.poll() is None, f"ended before {what}: {self.script}\n{self.output}")
            return probe()

        wait_for(f"{what}: {self.script}", reached)

    def stop(self):
        self.process.terminate()
        self.finish(code=None)

    def kill(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


class Reader:
    """`values` replaces the page's placeholders, such as hosts and times. Statements go to `cluster`."""

    def __init__(self, stage, page, cluster, values):
        self.stage, self.page, self.cluster, self.values = stage, page, cluster, values
        self.left = [block for block in blocks.of_page(page) if block.is_example and not block.note("not-run")]
        # Assignments last for the rest of the page.
        self.preamble = []

    def section(self, heading):
        """Runs all blocks under a heading. Returns their results."""
        found = [block for block in self.left if block.heading == heading]
        require(found, f"{self.page} has no example under '{heading}'")
        return [self._run(block) for block in found]

    def run(self, text, under=None, **options):
        """Runs the first block that has this text and has not run yet. Returns the rows or the output of its last command.

        `code` is the exit code of its commands. One with `--follow` runs on in the background, once `until` is true.
        """
        return self._run(self._find(text, under), **options)

    def repeat(self, text, until, under=None, code=0):
        """Like `run`, for a block whose result may take a while to settle: repeats it until it succeeds and `until` accepts the result."""
        block, outcome = self._find(text, under), None

        def settled():
            nonlocal outcome
            try:
                outcome = self._run(block, code)
            except Failure as failure:
                outcome = failure
                return False
            return until(outcome)

        require(client.poll(settled, client.TIMEOUT_S), f"{block} does not give the expected result: {outcome}")

    def _find(self, text, under):
        found = [block for block in self.left if text in block.text and under in (None, block.heading)]
        require(found, f"{self.page} has no further example with '{text}'")
        return found[0]

    def _run(self, block, code=0, until=None):
        result = None
        for language, text in block.commands():
            try:
                filled = self._fill(text)
                result = self._send(block, filled) if language == "sql" else self._type(filled, code, until)
            except (Failure, SqlError) as error:
                raise Failure(f"{block}: {error}") from error
        self.left = [other for other in self.left if other != block]
        self.stage.ran.add(block)
        return with_columns_shown(block, result) if block.language == "sql" else result

    def _fill(self, text):
        if self.values:
            names = "|".join(map(re.escape, sorted(self.values, key=len, reverse=True)))
            text = re.sub(names, lambda found: str(self.values[found[0]]), text)
        left = PLACEHOLDER.search(text.replace(str(self.stage.root), "ROOT"))
        require(not left, f"the test has no value for {left and left[0]} in {text}")
        return text

    def _send(self, block, statement):
        # A DROP is refused until the job before it has released its lease, which it does just after it ends.
        if statement.startswith("DROP "):
            return self.cluster.sql.read(statement)
        if not (expected := block.note("fails")):
            return self.cluster.sql.query(statement)
        error = self.cluster.sql.attempt(statement)
        require(expected in (error or ""), f"{statement} should fail with '{expected}', but gave {error}")
        return None

    def _type(self, text, code, until):
        if ASSIGNMENT.fullmatch(text):
            self.preamble.append(text)
            return None
        command = self.stage.start("\n".join([*self.preamble, f"exec {text.removesuffix('&')}" if "--follow" in text else text]))
        if "--follow" not in text:
            return command.finish(code)
        command.run_until("the first pass", lambda: until(command))
        return command
