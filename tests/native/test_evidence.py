"""Nothing is deleted on a guess."""

import shutil

import generate
from generate import MANIFEST, Repository, md5
from harness import DELETE, Case, backdate, by, contents, flip, put, remove, segment

BOTH = (*DELETE, "--keep-last", "1")


class Evidence(Case):
    def test_a_vault_that_had_to_be_created_deletes_nothing_until_it_is_confirmed(self):
        self.series(2)
        for _ in range(2):
            self.assertIn("native confirm", self.vault(*BOTH, "--quiet", output="text"))
            self.assertEqual([self.in_source(), self.in_vault()], [["snap_1", "snap_2"]] * 2)
        self.ctl("native confirm", self.safe)
        self.assertEqual(self.vault(*BOTH, "--quiet", output="text"), "")
        self.assertEqual([self.in_source(), self.in_vault()], [["snap_2"]] * 2)

    def test_backups_of_single_partitions_release_nothing(self):
        self.create_vault()
        for number in (1, 2, 3):
            self.backup(f"s{number}", number, only={"orders": [f"p{number}"]})
        self.assertNotIn("--release", self.vault(*BOTH, output="text"))
        self.assertIn("--whole-tables", self.vault(*BOTH, "--release-dropped-after", "1d", output="text"))
        self.assertEqual([self.in_source(), self.in_vault()], [["s1", "s2", "s3"]] * 2)

    def test_a_snapshot_that_has_lost_an_unlisted_index_replaces_nothing(self):
        for options in (BOTH, BOTH[-2:]):
            self.begin("starrocks-3.5")
            self.create_vault()
            first, _ = self.series(2)
            put(segment(first).with_name(f"{segment(first).name[:50]}_7.vi.{md5(b'foreign')}"))
            self.assertIn("_7.vi", self.vault(*options, "--dry-run", code=1, output="text"))
            self.assertIn("_7.vi", self.vault(*options, code=1, output="text"))
            self.assertEqual([self.in_source(), self.in_vault()], [["snap_1", "snap_2"]] * 2)

    def test_a_lost_index_is_reported_although_nothing_expires(self):
        for is_stored_first in (False, True):
            self.begin("starrocks-3.5")
            first, *_ = self.series(3)
            put(segment(first).with_name(f"{segment(first).name[:50]}_7.vi.{md5(b'foreign')}"))
            if is_stored_first:
                self.vault("--snapshot", "snap_3")
            for _ in range(2):
                self.assertEqual([row["status"] for row in self.vault(code=1)["snapshots"]], ["ok", "unknown", "unknown"])
            target = self.folder()
            self.ctl("native restore", self.safe, "--database", "shop", "--to", target, code=1)
            self.assertEqual([path.name for path in target.glob("*/__ss_*")], [first.path.name])
            self.restore("snap_3", self.folder(), code=1)
            self.assertTrue(self.ctl("native drop", self.source, "--snapshot", "snap_1", "--dry-run")["warnings"])

    def test_a_rotten_manifest_of_an_unchanged_tablet(self):
        self.begin("starrocks-manifest")
        first = self.backup("first")
        self.vault()
        flip(self.backup("second", 1).tablets[0].path / MANIFEST)
        self.vault(*BOTH, code=4)
        self.assert_restores(first.path)

    def test_the_only_segment_has_no_footer(self):
        self.cluster = generate.bulk("doris-3", 1, 1, 1, 512)
        first = self.backup("first")
        self.vault()
        second = self.backup("second", 1)
        second.rewrite(segment(second, "p1"), b"no footer")
        self.verify("--snapshot", "second", code=1)
        self.verify("--encrypted-segments")
        remove(first.path)
        self.verify()
        self.vault(*BOTH, code=1)
        self.assertEqual(self.in_vault(), ["first", "second"])
        self.vault(*BOTH, "--encrypted-segments")
        self.assertEqual(self.in_vault(), ["second"])

    def test_catalogs_and_functions_are_replaced_only_by_the_same(self):
        self.begin("starrocks-3.5")
        self.create_vault()
        for number, meta in enumerate([b"a", b"b", b"b"]):
            for label, fields in (("c", {"id": -1, "database": "", "expire_time": 5}), ("f", {})):
                snapshot = self.backup(f"{label}{number}", number, only={}, finished=False)
                snapshot.document |= fields
                snapshot.meta_content = meta
                snapshot.finish()
        self.vault(*BOTH)
        self.assertEqual([self.in_source(), self.in_vault()], [["c0", "c2", "f0", "f2"]] * 2)
        report = self.restore("c0", self.folder())
        self.assertIn("RESTORE SNAPSHOT `c0` FROM", report["statements"][1])
        self.assertIn("ttl", report["warnings"][0])


class Identity(Case):
    def manage(self, command, label, *options, **named):
        return self.ctl(f"repository {command}", self.safe, "--snapshot", label, *options, **named)

    def test_a_reused_label_is_held_dropped_and_copied_by_its_time(self):
        second, saved = self.folder(), {}
        for week in range(3):
            self.cluster.compact("orders", "p1")
            snapshot = self.backup("monday", 7 * week)
            saved[snapshot.timestamp] = self.saved(snapshot)
            self.vault("--keep-last", "1")
            self.ctl("repository copy", self.safe, "--to", second)
            remove(snapshot.path)
        self.safe, (first, middle, last) = second, saved
        for command in ("hold", "drop", "show"):
            self.assertIn(middle, self.manage(command, "monday", code=2)["error"]["message"])
        self.manage("hold", "monday", "--timestamp", middle)
        self.manage("drop", "monday", "--timestamp", middle, code=1)
        self.assert_restores(saved[first], "--timestamp", first)
        self.manage("drop", "monday", "--timestamp", first)
        for time in (middle, last):
            self.assert_restores(saved[time], "--timestamp", time)

    def test_a_backup_that_was_dropped_and_stored_again_is_still_copied(self):
        snapshot, second = self.backup("one"), self.folder()
        for _ in range(2):
            self.vault()
            self.ctl("repository copy", self.safe, "--to", second)
            self.manage("drop", "one")
        self.safe = second
        self.assert_restores(snapshot.path)

    def test_a_hold_covers_the_copy_that_replaces_a_damaged_one(self):
        saved = self.saved(self.series(2)[0])
        self.vault()
        self.manage("hold", "snap_1")
        flip(next(self.safe.glob("*/__ss_snap_1/__manifest_*.0.*")))
        self.ctl("repository verify", self.safe, "--record", code=4)
        self.vault("--keep-last", "1")
        self.vault(*BOTH)
        self.assertEqual(len(self.manage("hold", "snap_1", "--release")["copies"]), 2)
        self.assertEqual(self.manage("drop", "snap_1")["copies"], ["snap_1"])
        self.manage("drop", "snap_1", code=2)
        self.assert_restores(saved)
        self.manage("drop", self.in_vault()[0])
        self.assertEqual(self.in_vault(), ["snap_2"])

    def test_a_hold_outlives_a_rotten_info(self):
        saved = self.saved(self.series(2)[0])
        self.vault()
        self.manage("hold", "snap_1")
        flip(next(self.safe.glob("*/__ss_snap_1/__info_*")))
        self.vault(*BOTH, code=4)
        self.assert_restores(saved)
        again = next(self.safe.glob("*/__ss_snap_1-*")).name.removeprefix("__ss_")
        self.assertEqual(len(self.manage("hold", "snap_1", "--release")["copies"]), 2)
        self.manage("drop", "snap_1")
        self.assertEqual(self.in_vault(), [again, "snap_2"])

    def test_a_snapshot_that_has_lost_its_info_is_reported_and_kept(self):
        first, _ = self.series(2)
        self.vault()
        remove(first.path)
        folder = remove(next(self.safe.glob("*/__ss_snap_1/__info_*"))).parent
        backdate(self.safe)
        self.vault(code=4)
        packs = self.packs()
        self.ctl("repository prune", self.safe, code=4)
        self.assertEqual(self.packs(), packs)
        self.ctl("repository copy", self.safe, "--to", self.folder(), code=4)
        self.assertTrue(any(folder.glob("__manifest_*")))

    def test_dropping_a_snapshot_without_an_info_keeps_its_new_copy(self):
        saved = self.saved(self.series(2)[0])
        self.vault()
        remove(next(self.safe.glob("*/__ss_snap_1/__info_*")))
        self.vault(*DELETE, code=4)
        self.manage("drop", "snap_1")
        self.manage("drop", "snap_1", code=2)
        self.vault()
        self.assert_restores(saved)

    def test_another_cluster_with_the_same_database_id_is_reported(self):
        other = generate.shop("doris-3", seed=1)
        other.id = self.cluster.id
        self.backup("ours")
        self.cluster = other
        self.backup("theirs", 1)
        self.assertIn("two clusters", self.vault("--quiet", output="text"))

    def test_each_source_has_its_own_copy(self):
        first, _ = self.series(2)
        archive = Repository(self.folder(), "doris-3", "archive")
        shutil.copytree(first.path, archive.path / first.path.name)
        for process in [
            self.start("native vault", source, "--to", self.safe) for source in (self.source, archive.location)
        ]:
            self.wait(process)
        self.assertEqual(len(list(self.safe.iterdir())), 1)
        self.manage("hold", "snap_1", code=2)
        self.manage("show", "snap_1", "--source", "archive")
        self.vault("--keep-last", "1")
        # The run that lost the race for the label may have left an incomplete snapshot, which is no damage.
        self.ctl("repository verify", self.safe)
        natives = [row["native"] for row in self.ctl("repository list", self.safe)["snapshots"] if "native" in row]
        self.assertEqual(
            [(one["source"][:-17], one["label"]) for one in natives], [("archive", "snap_1"), ("repo", "snap_2")]
        )


class Rot(Case):
    def test_the_rotation_finds_rot_and_the_source_repairs_every_snapshot(self):
        for passphrase in (None, "a passphrase"):
            self.begin()
            saved = [self.saved(snapshot) for snapshot in self.series(3)]
            self.vault(passphrase=passphrase)
            self.damage_pack()
            self.assertEqual(self.vault(passphrase=passphrase)["read_back_bytes"], 0)
            put(self.safe / "__coffer_repository_repo/__coffer_repository_.native/read.0.0")
            self.assertIn("repaired", self.vault(passphrase=passphrase)["warnings"][0])
            self.assertEqual(self.vault(passphrase=passphrase)["read_back_bytes"], 0)
            for expected in saved:
                self.assert_restores(expected, passphrase=passphrase)

    def test_a_second_vault_repairs_packs_and_metadata(self):
        snapshots, copy, independent = self.series(2), self.folder(), self.folder()
        self.vault()
        self.ctl("repository copy", self.safe, "--to", copy)
        self.ctl("native vault", self.source, "--to", independent)
        self.rot(segment(snapshots[0]).read_bytes())
        self.ctl("native repair", self.safe, "--from", Repository(self.folder(), "doris-3").location, code=4)
        self.ctl("native repair", self.safe, "--from", independent, "--mode", "quick")
        remove(max(self.packs(), key=lambda pack: pack.stat().st_size))
        flip(next(self.safe.glob("*/__ss_snap_1/__manifest_*.0.*")))
        self.ctl("native repair", self.safe, "--from", copy)
        for snapshot in snapshots:
            self.assert_restores(snapshot.path)

    def test_a_pack_that_was_rebuilt_without_one_of_its_manifests_stays_suspect(self):
        for is_missing in (True, False):
            self.begin()
            first = self.backup("first")
            self.cluster.compact("orders", "p2")
            self.backup("second", 1)
            self.vault()
            if is_missing:
                remove(max(self.packs(), key=lambda pack: pack.stat().st_size))
            else:
                self.rot(segment(first).read_bytes())
            manifest = flip(next(self.safe.glob("*/__ss_first/__manifest_*.0.*")))
            self.ctl("native repair", self.safe, "--from", self.source, code=4)
            flip(manifest)
            self.ctl("native repair", self.safe, "--from", self.source, "--mode", "quick")
            self.assert_restores(first.path)


class Drop(Case):
    def drop(self, label, *options, **named):
        return self.ctl("native drop", self.source, "--snapshot", label, *options, **named)

    def test_it_asks_first(self):
        _, damaged = self.series(2)
        remove(segment(damaged))
        before = contents(self.source)
        self.assertIn("no later sound", self.drop("snap_1", "--dry-run")["warnings"][0])
        for answer in ("", "no\n"):
            self.drop("snap_2", answer=answer, code=2)
        self.drop("snap_2", "--yes", "--timestamp", "2020-01-01-00-00-00", code=2)
        self.assertEqual(contents(self.source), before)
        self.drop("snap_2", answer="y\n")
        self.assertEqual((damaged.path.exists(), by(self.verify()["snapshots"], "status")), (False, {"snap_1": "ok"}))

    def test_an_upload_is_refused_until_it_is_old(self):
        failed = self.backup("failed", finished=False)
        self.assertIn("uploading", self.drop("failed", "--yes", code=1)["error"]["message"])
        backdate(self.source)
        self.drop("failed", "--yes")
        self.assertFalse(failed.path.exists())
