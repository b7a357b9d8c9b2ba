"""Checks, storage and write-backs."""

import json
import os
import re
import shutil
import signal
import time
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import generate
from generate import LAYOUTS, MANIFEST, META_SECRET, START, Repository, md5, shop
from harness import (
    DEADLINE_SECONDS,
    DELETE,
    EXIT,
    PASSPHRASE,
    Case,
    backdate,
    by,
    contents,
    day,
    flip,
    make_unknown,
    put,
    remove,
    segment,
)


def second_object(_, tablet):
    return put(tablet.path / f"{tablet.files('.dat')[0].stem}.{md5(b'foreign')}")


def without_footer(snapshot, tablet):
    return snapshot.rewrite(tablet.files(".dat")[0], tablet.files(".dat")[0].read_bytes()[:-100])


ALL = set(LAYOUTS)
DORIS = {name for name, layout in LAYOUTS.items() if layout.doris}
P1, P2, USERS, NOWHERE = ("orders", "p1"), ("orders", "p2"), ("users", "users"), (None, None)
# label: layouts, table and partition, the change (which returns the path to be named), kind of finding, status
FAULTS = {
    "lost_segment": (ALL, P2, lambda s, t: remove(t.files(".dat")[1]), "missing", "damaged"),
    "lost_in_sub_partition": (ALL, P1, lambda s, t: remove(s.tablets[1].files(".dat")[0]), "missing", "damaged"),
    "lost_keyed_segment": (ALL, USERS, lambda s, t: remove(t.files(".dat")[0]), "missing", "damaged"),
    "lost_del": (ALL - DORIS, USERS, lambda s, t: remove(t.files(".del")[0]), "missing", "damaged"),
    "lost_upt": (ALL - DORIS - {"starrocks-2.5"}, USERS, lambda s, t: remove(t.files(".upt")[0]), "missing", "damaged"),
    "lost_cols": ({"starrocks-manifest"}, USERS, lambda s, t: remove(t.files(".cols")[0]), "missing", "damaged"),
    "lost_idx": (DORIS, P2, lambda s, t: remove(t.files(".idx")[0]), "missing", "damaged"),
    "lost_header": (ALL, P2, lambda s, t: remove(t.header).parent, "missing", "damaged"),
    "lost_tablet": (ALL, P2, lambda s, t: remove(t.path), "missing", "damaged"),
    "lost_meta": (ALL, NOWHERE, lambda s, t: remove(s.meta).with_suffix(""), "missing", "damaged"),
    "flipped_segment": (ALL, P2, lambda s, t: flip(t.files(".dat")[0]), "damaged", "damaged"),
    "flipped_header": (ALL, USERS, lambda s, t: flip(t.header), "damaged", "damaged"),
    "flipped_meta": (ALL, NOWHERE, lambda s, t: flip(s.meta), "damaged", "damaged"),
    "flipped_info": (ALL, NOWHERE, lambda s, t: flip(s.info), "damaged", "damaged"),
    "emptied_segment": (ALL, P2, lambda s, t: put(t.files(".dat")[0], b""), "damaged", "damaged"),
    "dotted_name": (ALL, P2, lambda s, t: put(t.path / ".DS_Store"), "foreign", "damaged"),
    "second_object": (ALL, P2, lambda s, t: second_object(s, t).with_suffix(""), "foreign", "damaged"),
    "leftover_part": (ALL, P2, lambda s, t: put(t.files(".dat")[0].with_suffix(".part")), "foreign", "ok"),
    "lost_groups": (
        ALL - DORIS - {"starrocks-2.5"},
        P2,
        lambda s, t: remove(t.files(".dcgs_snapshot")[0]),
        "missing",
        "damaged",
    ),
    "short_manifest": (
        {"starrocks-manifest"},
        P2,
        lambda s, t: put(t.path / MANIFEST, t.header.stem.encode()).parent,
        "unknown",
        "unknown",
    ),
    "harmless_name": (ALL, P2, lambda s, t: put(t.path / "README"), "foreign", "ok"),
    "odd_header": (
        ALL,
        P2,
        lambda s, t: s.rewrite(t.header, generate.with_envelope(b"\xff" * 30)),
        "unknown",
        "unknown",
    ),
    "odd_keyed_header": (ALL, USERS, lambda s, t: s.rewrite(t.header, b"\xff" * 64), "unknown", "unknown"),
    "no_footer": (ALL, P2, without_footer, "unknown", "unknown"),
}


class Layouts(Case):
    def test_list_verify_and_round_trip(self):
        for name, layout in LAYOUTS.items():
            with self.subTest(name):
                self.begin(name)
                snapshots = self.series(2)
                files = [path for snapshot in snapshots for path in snapshot.files()]
                distinct = {path.suffix or path: path.stat().st_size for path in files}
                listed, total = self.ctl("native list", self.source), sum(snapshot.size() for snapshot in snapshots)
                self.assertEqual(set(by(listed["snapshots"], "status").values()), {"unchecked"})
                self.assertEqual((listed["bytes"], listed["vault_bytes"] + listed["saved_bytes"]), (total, total))
                manifests = sum(path.stat().st_size for path in files if path.name == MANIFEST)
                self.assertAlmostEqual(listed["vault_bytes"], sum(distinct.values()), delta=manifests)

                proof = "info" if layout.file_lists else "manifest" if layout.manifests else "header"
                for mode in ("quick", "full"):
                    for snapshot, row in zip(snapshots, self.verify("--mode", mode)["snapshots"], strict=True):
                        expected = {"snapshot": snapshot.label, "timestamp": snapshot.timestamp, "status": "ok"}
                        expected |= {"product": layout.product, "database": "shop", "findings": []}
                        expected |= {"files": len(snapshot.files()), "bytes": snapshot.size()}
                        self.assertEqual({key: row[key] for key in expected}, expected)
                        self.assertEqual(row["proof"][proof], len(snapshot.tablets))
                        self.assertEqual(bool(row["proof"]["info"]), layout.file_lists)
                        self.assertEqual(bool(row["proof"]["manifest"]), layout.manifests)
                        if layout.doris:
                            self.assertIn(".".join(map(str, layout.release)), row["version"])

                before, target = contents(self.source), self.folder()
                self.assertEqual(by(self.vault()["snapshots"], "action"), {"snap_1": "stored", "snap_2": "stored"})
                self.assertEqual(contents(self.source), before)
                for snapshot in snapshots:
                    create, restore = self.restore(snapshot.label, target)["statements"]
                    self.assertRegex(create, r"^CREATE (READ ONLY )?REPOSITORY `?repo\b")
                    self.assertRegex(restore, rf'(?s)^RESTORE SNAPSHOT.*{snapshot.label}.*"{snapshot.timestamp}"')
                self.assert_same(self.source, target)

    def test_unusual_but_sound_snapshots(self):
        shanghai = day(1).astimezone(timezone(timedelta(hours=8))) + timedelta(milliseconds=789)
        for layout, database, when, options in [
            ("doris-3", "shop", START, {"metadata_only": True}),
            ("doris-2.1", "café", START, {"charset": "latin-1"}),
            ("starrocks-2.5", "商店", shanghai, {"charset": "gbk"}),
            ("starrocks-3.3", "shop", shanghai, {"only": {"orders": ["p2"]}}),
            ("starrocks-3.5", "shop", START, {"only": {"big_orders": None}}),
            ("starrocks-3.5", "shop", START, {"only": {}}),
        ]:
            with self.subTest(layout, **options):
                self.begin(layout, palo_prefix=True)
                self.cluster.database = database
                self.cluster.add_partition("orders", "never_loaded")
                snapshot = self.repository.backup(self.cluster, "odd", when, **options)
                (row,) = self.verify()["snapshots"]
                expected = ("ok", LAYOUTS[layout].product, snapshot.timestamp)
                self.assertEqual((row["status"], row["product"], row["timestamp"]), expected)
                self.vault()
                self.assert_restores(snapshot.path)

    def test_faults_are_named_and_damage_is_not_stored(self):
        for name, layout in LAYOUTS.items():
            self.begin(name, file_bytes=512)
            expected = {}
            for seed, (label, (layouts, place, change, kind, status)) in enumerate(FAULTS.items()):
                if name in layouts:
                    snapshot = self.repository.backup(shop(name, seed, 512), label, day(seed))
                    path = change(snapshot, place[0] and snapshot.tablet(*place)).relative_to(snapshot.path)
                    path = path.with_suffix("") if kind == "missing" and not layout.file_lists else path
                    expected[label] = (kind, place, str(path), status)
            full, quick = (self.verify("--mode", mode, code=4)["snapshots"] for mode in ("full", "quick"))
            actions = by(self.vault(code=4)["snapshots"], "action")
            for label, (kind, place, path, status) in expected.items():
                with self.subTest(name, fault=label):
                    for rows in (full, quick) if kind in ("missing", "foreign") else (full,):
                        found = [one for one in by(rows, "findings")[label] if one["kind"] == kind]
                        named = {(one.get("table"), one.get("partition")) for one in found if path in one["path"]}
                        self.assertEqual((by(rows, "status")[label], named), (status, {place}), found)
                    self.assertEqual(actions[label], "failed" if kind in ("missing", "damaged") else "stored")
                    if name == "starrocks-3.5":
                        self.verify("--snapshot", label, code=EXIT[status])
                        if actions[label] == "stored":
                            self.assert_restores(self.repository.path / f"__ss_{label}", code=EXIT[status])
            self.assertEqual(self.in_vault(), sorted(label for label in actions if actions[label] == "stored"))

    def test_cooled_down_rowsets_are_not_ok(self):
        self.cluster.cool_down("orders", "p2")
        self.backup("cold")
        (row,) = self.verify(code=(1, 4))["snapshots"]
        self.assertEqual({(one["table"], one["partition"]) for one in row["findings"]}, {P2})

    def test_wrong_requests(self):
        self.series(1)
        self.vault()
        self.ctl("native verify", self.folder(), code=2)
        for command in (self.verify, self.vault):
            command("--snapshot", "absent", code=2)
            command("--repository", "absent", code=2)
        self.restore("absent", self.folder(), code=2)
        Repository(self.source, "starrocks-3.5", "second")
        self.verify(code=2)
        self.verify("--repository", "repo")


class Vault(Case):
    def test_only_changes_are_read_and_stored(self):
        self.begin(file_bytes=65536)
        seen, names = set(), set()
        for number, change in enumerate(["load", "load", "clone", "compact", "drop_partition"]):
            with self.subTest(change):
                getattr(self.cluster, change)("orders", "p2")
                snapshot, before = self.backup(f"s{number}", number), self.pack_bytes()
                sizes = {path: path.stat().st_size for path in snapshot.files()}
                new_names = sum(size for path, size in sizes.items() if path.name not in names)
                new_bytes = sum(size for path, size in sizes.items() if path.suffix not in seen)
                seen |= {path.suffix for path in sizes}
                names |= {path.name for path in sizes}
                # The allowance is for headers, infos and the vault's own records. It is less than one segment.
                self.assertLess(self.vault("--snapshot", snapshot.label)["read_bytes"], new_names + 50_000)
                self.assertLess(self.pack_bytes() - before, new_bytes + 50_000)
                self.assert_restores(snapshot.path)
        again = self.vault()
        self.assertEqual((set(by(again["snapshots"], "action").values()), again["stored_bytes"]), ({"present"}, 0))

    def test_damage_at_the_source_never_replaces_a_good_copy(self):
        first, second = self.series(2)
        good = [self.saved(first), self.saved(second)]
        self.vault("--snapshot", first.label)
        flip(segment(first))
        flip(segment(second))
        # Damage in a file that is stored already goes unnoticed, which shows that it is not read.
        self.assertEqual(by(self.vault()["snapshots"], "action"), {"snap_1": "present", "snap_2": "stored"})
        remove(segment(first, "p1"))
        self.vault(code=(0, 4))
        for expected in good:
            self.assert_restores(expected)

    def test_a_running_backup_is_left_alone(self):
        self.create_vault()
        self.series(2)
        running = self.backup("running", 5, finished=False)
        partial = put(running.tablets[0].path / "upload.dat.part")
        backdate(self.source)
        before = contents(running.path)
        self.assertEqual(by(self.verify()["snapshots"], "status")["running"], "unfinished")
        self.vault(*DELETE)
        self.assertEqual((contents(running.path), self.in_source()), (before, ["snap_2"]))
        self.assertEqual(self.in_vault(), ["snap_1", "snap_2"])
        partial.unlink()
        running.finish()
        self.assertEqual(by(self.vault()["snapshots"], "action")["running"], "stored")
        self.assert_restores(running.path)

    def test_a_reused_label(self):
        first = self.backup("nightly")
        old = self.saved(first)
        self.vault()
        remove(first.path)
        self.cluster.compact("orders", "p1")
        second = self.backup("nightly", 1)
        self.assertNotEqual(by(self.vault()["snapshots"], "vault_label")["nightly"], "nightly")
        self.assertEqual(by(self.vault()["snapshots"], "action"), {"nightly": "present"})
        self.restore("nightly", self.folder(), code=2)
        self.assert_restores(old, "--timestamp", first.timestamp)
        self.assert_restores(second.path, "--timestamp", second.timestamp)

    def test_restore_overwrites_nothing(self):
        (snapshot,) = self.series(1)
        self.vault()
        for finished in (True, False):
            other = Repository(self.folder(), "doris-3")
            other.backup(shop("doris-3", seed=1), "snap_1", day(3), finished=finished)
            before = contents(other.location)
            self.restore("snap_1", other.location, code=2)
            self.assertEqual(contents(other.location), before)
        remove(other.path / "__ss_snap_1")
        own = b'{"name":"repo","create_time":"2020-01-01 00:00:00"}'
        put(other.path / "__repo_info", own)
        self.restore("snap_1", other.location)
        self.assertEqual((other.path / "__repo_info").read_bytes(), own)
        # Doris refuses a repository whose `__repo_info` has another name.
        self.assertIn("renamed", self.restore("snap_1", other.location, "--to-repository", "renamed")["statements"][1])
        renamed = other.location / "__palo_repository_renamed"
        self.assertEqual(json.loads((renamed / "__repo_info").read_text())["name"], "renamed")
        self.assert_same(snapshot.path, renamed / "__ss_snap_1")

    def test_encryption(self):
        first, second = self.series(2)
        self.vault("--snapshot", "snap_1", passphrase=PASSPHRASE)
        self.vault(code=5)
        self.restore("snap_1", self.folder(), passphrase="another passphrase", code=5)
        self.vault("--to-property", f"encryption.passphrase={PASSPHRASE}", output="text")
        stored = b"".join(path.read_bytes() for path in self.safe.rglob("*") if path.is_file())
        for plain in (segment(first).read_bytes()[:32], META_SECRET.encode(), PASSPHRASE.encode(), b"big_orders"):
            self.assertFalse(plain in stored, plain)
        self.assert_restores(second.path, passphrase=PASSPHRASE)

    def test_repository_commands(self):
        first, second = self.series(2)
        self.vault()
        self.ctl("repository show", self.safe, "--snapshot", "snap_1")
        self.ctl("repository hold", self.safe, "--snapshot", "snap_1")
        self.ctl("repository drop", self.safe, "--snapshot", "snap_1", code=(1, 2))
        self.assertEqual(by(self.vault("--keep-last", "1")["retention"], "action")["snap_1"], "kept")
        copy = self.folder()
        self.ctl("repository copy", self.safe, "--to", copy)
        self.ctl("repository hold", self.safe, "--snapshot", "snap_1", "--release")
        self.ctl("repository drop", self.safe, "--snapshot", "snap_1")
        before = contents(self.safe)
        self.ctl("repository prune", self.safe, "--dry-run")
        self.assertEqual(contents(self.safe), before)
        self.ctl("repository prune", self.safe)
        self.ctl("repository verify", self.safe)
        self.assert_restores(second.path)
        self.ctl("repository drop", self.safe, "--snapshot", "snap_2")
        self.ctl("repository prune", self.safe)
        self.assertEqual((self.in_vault(), self.packs()), ([], []))
        self.safe = copy
        self.assert_restores(first.path)
        self.assert_restores(second.path)

    def test_damage_that_a_write_back_meets_is_repaired_by_the_next_run(self):
        (snapshot,) = self.series(1)
        self.vault()
        self.damage_pack()
        target = self.folder()
        self.restore("snap_1", target, code=4)
        self.assertEqual(list(target.rglob("__info_*")), [])
        self.assertIn("repaired", self.vault()["warnings"][0])
        self.assert_restores(snapshot.path)


class Concurrency(Case):
    def many_files(self):
        self.begin()
        self.cluster = generate.bulk("doris-3", partitions=4, tablets=10, segments=15, file_bytes=2048)
        return self.series(2)

    def kill(self, process, reached):
        """Sends SIGKILL as soon as `reached` holds. Returns whether the process was still running."""
        deadline = time.monotonic() + DEADLINE_SECONDS
        while process.poll() is None and not reached():
            self.assertLess(time.monotonic(), deadline)
            os.sched_yield()
        process.kill()
        _, error = process.communicate()
        self.assertIn(process.returncode, (0, -signal.SIGKILL), error)
        return process.returncode != 0

    def interrupt(self, attempt):
        self.assertTrue(any(attempt() for _ in range(5)), "the command always finished before it could be killed")

    def test_twice_at_once(self):
        for options in ((), DELETE):
            self.begin()
            if options:
                self.create_vault()
            saved = [self.saved(snapshot) for snapshot in self.series(3)]
            for process in [self.start("native vault", self.source, "--to", self.safe, *options) for _ in range(2)]:
                self.wait(process)
            self.vault(*options)
            self.assertEqual(self.in_vault(), ["snap_1", "snap_2", "snap_3"])
            self.assertEqual(self.in_source(), ["snap_3"] if options else self.in_vault())
            self.ctl("repository verify", self.safe)
            for expected in saved:
                self.assert_restores(expected)

    def test_killed_vault(self):
        def attempt():
            self.many_files()
            return self.kill(self.start("native vault", self.source, "--to", self.safe), self.packs)

        self.interrupt(attempt)
        self.vault()
        self.ctl("repository prune", self.safe)
        self.ctl("repository verify", self.safe)
        self.assertEqual(self.in_vault(), ["snap_1", "snap_2"])
        self.assert_restores(self.repository.path / "__ss_snap_2")

    def test_killed_restore(self):
        snapshot, target = self.many_files()[1], self.folder()
        self.vault()
        written = target / self.repository.path.name / snapshot.path.name

        def attempt():
            shutil.rmtree(written.parent, ignore_errors=True)
            process = self.start("native restore", self.safe, "--snapshot", "snap_2", "--to", target)
            self.kill(process, lambda: any(written.glob("__ss_content/*/*/*/*/*/*")))
            if finished := any(written.glob(snapshot.info.name)):
                self.assert_same(snapshot.path / "__ss_content", written / "__ss_content")
            return not finished

        self.interrupt(attempt)
        self.restore("snap_2", target)
        self.assert_same(snapshot.path, written)

    def test_killed_deletion(self):
        saved = []

        def attempt():
            old = self.many_files()[0]
            self.create_vault()
            saved.append(self.saved(old))
            info, files = old.info, old.files()[::50]
            process = self.start("native vault", self.source, "--to", self.safe, *DELETE)
            return self.kill(process, lambda: not all(map(Path.exists, [info, *files]))) and old.path.exists()

        self.interrupt(attempt)
        # The info goes first, so a half-deleted snapshot cannot be taken for a backup.
        self.assertEqual(self.in_source(), ["snap_2"])
        self.vault(*DELETE)
        self.verify()
        self.assert_restores(saved[-1])


def later(*changes, then=lambda snapshot: None, **options):
    """Makes the snapshot `new` after changes to the cluster, each given as a method's name and arguments."""

    def make(case):
        for method, *arguments in changes:
            getattr(case.cluster, method)(*arguments)
        then(case.backup("new", 1, **options))

    return make


def other_database(case):
    case.cluster = shop("doris-3", seed=1)
    case.cluster.database = "other"
    case.backup("new", 1)


DROP_P1, DROP_P2 = ("drop_partition", "orders", "p1"), ("drop_partition", "orders", "p2")
RELEASE = ("--release-dropped-after", "30d", "--whole-tables")
# name: what follows the full snapshot `old`, options, exit code, and a word of the reason to keep `old`, or None if it goes
SUCCESSORS = {
    "full": (later(("compact", "orders", "p1")), (), 0, None),
    "partition backup": (later(only={"orders": ["p1", "p3"], "users": None, "big_orders": None}), (), 0, "p2"),
    "table backup": (later(only={"orders": None, "big_orders": None}), (), 0, "users"),
    "metadata only": (later(metadata_only=True), (), 0, ""),
    "other database": (other_database, (), 0, ""),
    "unknown": (later(then=make_unknown), (), 1, ""),
    "damaged": (later(then=lambda new: remove(segment(new))), (), 4, ""),
    "foreign": (later(then=lambda new: put(new.tablets[0].path / "x.crc")), (), 4, ""),
    "dropped partition": (later(DROP_P1), (), 0, "p1"),
    "dropped and released": (later(DROP_P1), RELEASE, 0, None),
    "dropped too recently": (later(DROP_P1), ("--release-dropped-after", "36500d", "--whole-tables"), 0, "p1"),
    "dropped, but unknown": (later(DROP_P1, then=make_unknown), RELEASE, 1, ""),
    "most were dropped": (later(DROP_P1, DROP_P2), RELEASE, 0, None),
    "not declared whole": (later(DROP_P1), RELEASE[:2], 0, "p1"),
    "others declared whole": (later(DROP_P1), (*RELEASE, "weekly"), 0, "p1"),
    "dropped table": (later(("drop_table", "users")), RELEASE, 0, "users"),
}


class Expiry(Case):
    def test_the_newest_sound_snapshot_of_each_partition_stays(self):
        for name, (make_new, options, code, reason) in SUCCESSORS.items():
            self.begin(file_bytes=512)
            old = self.saved(self.backup("old"))
            self.vault()
            make_new(self)
            backdate(self.source)
            for part, flags, labels in (
                ("source", DELETE, self.in_source),
                ("retention", ("--keep-last", "1"), self.in_vault),
            ):
                with self.subTest(name, part=part):
                    rows = self.vault(*flags, *options, code=code)[part]
                    self.assertEqual("old" in labels(), reason is not None, rows)
                    if reason:
                        self.assertIn(reason, by(rows, "reason")["old"])
                    if reason is None:
                        self.assertEqual(labels(), ["new"])
                        self.assert_restores(old if part == "source" else self.repository.path / "__ss_new")
                    if code:
                        self.assertIn("new", self.in_source())

    def test_calendar_rules(self):
        # 1 March 2026 is a Sunday. Labels are hours since then.
        hours = [0, 24 * 40, 24 * 40 + 5, 24 * 41, 24 * 41 + 1, 24 * 44]
        for rule, count, kept in [
            ("last", 2, hours[-2:]),
            ("hourly", 3, hours[-3:]),
            ("daily", 3, [hours[2], hours[4], hours[5]]),
            ("weekly", 3, [hours[0], hours[4], hours[5]]),
            ("monthly", 5, [hours[0], hours[5]]),
            ("yearly", 5, [hours[5]]),
        ]:
            with self.subTest(rule):
                self.begin(file_bytes=512)
                for hour in hours:
                    self.backup(f"h{hour}", hour / 24)
                self.vault(f"--keep-{rule}", str(count))
                # What has expired is still at the source, and must not come back.
                again = self.vault(f"--keep-{rule}", str(count))
                self.assertNotIn("stored", by(again["snapshots"], "action").values())
                self.assertEqual(self.in_vault(), sorted(f"h{hour}" for hour in kept))
                self.assertEqual(len(self.in_source()), len(hours))

    def test_minimum_age(self):
        self.create_vault()
        old, touched, _ = self.series(3)
        for hours in (2, 1):
            self.repository.backup(self.cluster, f"recent_{hours}", datetime.now(UTC) - timedelta(hours=hours))
        self.assertNotIn("deleted", by(self.vault("--delete-source")["source"], "action").values())
        backdate(self.source)
        segment(touched).touch()
        self.vault("--delete-source")
        self.assertEqual((self.in_source(), old.path.exists()), (["recent_1", "recent_2", "snap_2"], False))
        self.vault("--delete-source", "--min-age", "90m")
        self.assertEqual(self.in_source(), ["recent_1", "snap_2"])

    def test_dry_run_changes_nothing(self):
        self.series(3)
        for _ in ("without a vault", "with one"):
            before = contents(self.root)
            report = self.vault("--dry-run", "--keep-last", "2", *DELETE)
            self.assertEqual((report["dry_run"], contents(self.root)), (True, before))
            self.vault()
        self.assertEqual(by(report["source"], "action"), {"snap_1": "deleted", "snap_2": "deleted", "snap_3": "kept"})
        self.assertEqual(by(report["retention"], "action")["snap_1"], "expired")

    def test_silent_damage_in_the_newest_snapshot_keeps_the_older(self):
        _, newest = self.series(2)
        self.vault()
        flip(segment(newest))
        self.vault(*DELETE, code=4)
        self.assertEqual(self.in_source(), ["snap_1", "snap_2"])

    def test_a_damaged_pack_does_not_cost_the_last_copy(self):
        old = self.saved(self.backup("old"))
        self.vault()
        self.damage_pack()
        self.repository.backup(shop("doris-3", seed=1), "new", day(1))
        self.vault(*DELETE, code=(0, 4))
        if "old" in self.in_source():
            self.assert_same(old, self.repository.path / old.name)
        else:
            self.assert_restores(old)

    def test_nothing_is_deleted_in_an_unknown_structure(self):
        for name, place in {
            "incremental content": lambda snapshot: snapshot.path / "__ss_content_inc/__db_1/list",
            "manifest beside the tablets": lambda snapshot: snapshot.tablets[0].path.parent / "__manifest__10005",
        }.items():
            with self.subTest(name):
                self.begin("starrocks-3.5")
                self.create_vault()
                put(place(self.series(3)[1]))
                before = contents(self.source)
                self.vault(*DELETE, code=1)
                self.assertEqual(contents(self.source), before)


class UntrustedInput(Case):
    def test_paths_and_links_stay_inside_the_label(self):
        private = b"outside of the repository" * 10

        def in_info(snapshot, tablet, outside):
            tablet.names += [os.path.relpath(outside, tablet.path), str(outside), "\x1b[2J\r\x00.dat"]
            snapshot.finish()

        def in_manifest(_, tablet, outside):
            with (tablet.path / MANIFEST).open("a") as manifest:
                manifest.write(f"{os.path.relpath(outside.with_suffix(''), tablet.path)}\n\x1b[2J\x07\n")

        for layout, change, code in [
            ("doris-3", in_info, (1, 4)),
            ("starrocks-manifest", in_manifest, (1, 4)),
            ("doris-3", lambda s, t, outside: (t.path / "link").symlink_to(outside), 1),
            ("doris-3", lambda s, t, outside: (s.path / "link").symlink_to(outside.parent), 1),
        ]:
            with self.subTest(layout, change=change):
                self.begin(layout)
                self.create_vault()
                outside = put(self.folder() / f"private.dat.{md5(private)}", private)
                old, _ = self.series(2)
                change(old, old.tablets[0], outside)
                self.verify(code=code, output="text")
                actions = by(self.vault(*DELETE, code=code)["snapshots"], "action")
                self.assertEqual((self.in_source(), outside.read_bytes()), (["snap_1", "snap_2"], private))
                self.assertFalse(any(private in pack.read_bytes() for pack in self.packs()))
                self.assertTrue(code != 1 or actions["snap_1"] != "stored")

    def test_malformed_infos_are_never_ok(self):
        self.create_vault()
        documents = [b"", b"null", b"{}", b"[" * 100_000, b'{"backup_objects":{"t":{"id":1e999}}}', b"\xff\xfe\x00"]
        for number, document in enumerate(documents):
            info = remove(self.backup(f"s{number}", number).info)
            put(info.with_suffix(f".{md5(document)}"), document)
        failed = self.backup("failed", 9)
        failed.document["backup_result"] = "failed"
        failed.finish()
        self.assertLessEqual(set(by(self.verify(code=(1, 4))["snapshots"], "status").values()), {"unknown", "damaged"})
        before = contents(self.source)
        self.vault(*DELETE, code=(1, 4))
        self.assertEqual(contents(self.source), before)

    def test_names_cannot_reach_the_terminal_or_escape_their_quotes(self):
        self.cluster.database = "a`; DROP DATABASE x; -- \"';\x1b[2J"
        self.cluster.tables["t`\x1b]0;title\x07\r"] = self.cluster.tables.pop("users")
        snapshot = self.backup("good")
        self.vault(output="text")
        for statement in self.assert_restores(snapshot.path)["statements"]:
            unquoted = re.sub(r'`(``|[^`])*`|"(\\.|[^"\\])*"', "", statement)
            self.assertNotRegex(unquoted.rstrip(";\n"), r"DROP|[;`\"']")
        self.restore("good", self.folder(), output="text")
        self.ctl("repository show", self.safe, "--snapshot", "good", output="text")
        self.ctl("native list", self.source, output="text")
        remove(snapshot.tablets[-1].files(".dat")[0])
        put(snapshot.tablets[0].path / "\x1b[2J.crc")
        self.verify(code=4, output="text")
