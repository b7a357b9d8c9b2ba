"""Runs `$COFFER_BIN_DIR/cofferctl native` on generated repositories. Expectations come from generate.py and `diff -r`."""

import json
import os
import shutil
import subprocess
import tempfile
import unittest
from datetime import timedelta
from pathlib import Path

import generate
from generate import META_SECRET, START, Repository, md5, shop

PASSPHRASE = "correct-horse-battery"
DELETE = ("--delete-source", "--min-age", "0s")
DEADLINE_SECONDS = 120
EXIT = {"ok": 0, "unknown": 1, "damaged": 4}


def day(number):
    return START + timedelta(days=number)


def flip(path):
    """Changes one byte, and keeps the size and the modification time."""
    before, data = path.stat(), bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    return path


def put(path, content=b"foreign"):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    return path


def remove(path):
    (shutil.rmtree if path.is_dir() else os.unlink)(path)
    return path


def backdate(folder):
    for path in [folder, *folder.rglob("*")]:
        os.utime(path, (START.timestamp(), START.timestamp()))


def contents(folder):
    return {path: path.is_file() and md5(path.read_bytes()) for path in folder.rglob("*")}


def by(rows, key):
    return {row["snapshot"]: row[key] for row in rows}


def segment(snapshot, partition="p2"):
    return snapshot.tablet("orders", partition).files(".dat")[0]


def make_unknown(snapshot):
    snapshot.rewrite(snapshot.tablet("orders", "p2").header, b"a header of a future release")


class Case(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.program = Path(os.environ["COFFER_BIN_DIR"]) / "cofferctl"
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="coffer-native-")))
        self.begin()

    def folder(self):
        return Path(tempfile.mkdtemp(dir=self.root))

    def begin(self, layout="doris-3", file_bytes=4096, **options):
        """Starts again with an empty source and an empty vault."""
        self.source, self.safe = self.folder(), self.folder()
        self.repository = Repository(self.source, layout, **options)
        self.cluster = shop(layout, file_bytes=file_bytes)

    def backup(self, label, number=0, **options):
        return self.repository.backup(self.cluster, label, day(number), **options)

    def series(self, count):
        return generate.series(self.repository, self.cluster, count)

    def start(self, command, location, *options, passphrase=None, output="json", answer=""):
        words = ["--location", location, *options] if location else options
        words = [f"file://{word}" if isinstance(word, Path) else word for word in words]
        environment = {key: value for key, value in os.environ.items() if key != "COFFER_PASSPHRASE"} | {"TZ": "UTC"}
        environment |= {"COFFER_PASSPHRASE": passphrase} if passphrase else {}
        arguments = [self.program, *command.split(), *words, "--output", output]
        typed = self.enterContext(put(self.root / "answer", answer.encode()).open()) if answer else subprocess.DEVNULL
        pipes = {"stdin": typed, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        process = self.enterContext(subprocess.Popen(arguments, env=environment, text=True, **pipes))
        self.addCleanup(process.kill)
        return process

    def wait(self, process, code=0):
        """Checks the exit code, which may be a tuple of several, and that nothing secret or hostile was printed."""
        out, error = process.communicate(timeout=DEADLINE_SECONDS)
        self.assertIn(process.returncode, code if isinstance(code, tuple) else [code], f"{process.args}\n{out}{error}")
        for forbidden in (PASSPHRASE, META_SECRET, "panicked", "\x1b", "\x07", "\r"):
            self.assertNotIn(forbidden, out + error)
        return json.loads(out) if process.args[-1] == "json" else out

    def ctl(self, *arguments, code=0, **options):
        return self.wait(self.start(*arguments, **options), code)

    def verify(self, *options, **named):
        return self.ctl("native verify", self.source, *options, **named)

    def vault(self, *options, **named):
        return self.ctl("native vault", self.source, "--to", self.safe, *options, **named)

    def restore(self, label, target, *options, **named):
        return self.ctl("native restore", self.safe, "--snapshot", label, "--to", target, *options, **named)

    def in_vault(self):
        return sorted(row["snapshot"] for row in self.ctl("repository list", self.safe)["snapshots"])

    def in_source(self):
        return sorted(info.parent.name.removeprefix("__ss_") for info in self.repository.path.glob("*/__info_*"))

    def packs(self):
        return [path for path in self.safe.glob("__coffer_repository_*/packs/**/*") if path.is_file()]

    def pack_bytes(self):
        return sum(path.stat().st_size for path in self.packs())

    def damage_pack(self):
        flip(max(self.packs(), key=lambda path: path.stat().st_size))

    def saved(self, snapshot):
        return shutil.copytree(snapshot.path, self.folder() / snapshot.path.name)

    def assert_same(self, expected, actual):
        result = subprocess.run(["diff", "-r", expected, actual], capture_output=True, check=False)
        self.assertEqual((result.returncode, result.stdout, result.stderr), (0, b"", b""))

    def assert_restores(self, expected, *options, **named):
        """`expected` is a folder `__ss_<label>`."""
        target = self.folder()
        report = self.restore(expected.name.removeprefix("__ss_"), target, *options, **named)
        self.assert_same(expected, target / self.repository.path.name / expected.name)
        return report

    def rot(self, content):
        """Changes one byte of each copy that the vault has of a file."""
        found = [path for path in self.packs() if content in path.read_bytes()]
        self.assertTrue(found)
        for path in found:
            path.write_bytes(path.read_bytes().replace(content, bytes([content[0] ^ 1]) + content[1:]))

    def create_vault(self):
        """An empty vault, which needs no confirmation."""
        self.ctl("native vault", Repository(self.folder(), "doris-3").location, "--to", self.safe)
