"""Restores by time, and monitoring."""

import re
import shutil
from datetime import UTC, datetime
from pathlib import Path

from generate import bulk, shop
from harness import DELETE, Case, day, make_unknown, put, remove, segment


class ByTime(Case):
    def restores(self, *options, **named):
        """The label and the ON clause of each RESTORE."""
        self.target = self.folder()
        for _ in range(2):
            report = self.ctl("native restore", self.safe, "--database", "shop", "--to", self.target, *options, **named)
        self.assertRegex(report["statements"][0], r"^CREATE READ ONLY REPOSITORY `repo_restore_")
        return re.findall(
            r"RESTORE SNAPSHOT shop.(\w+) FROM \w+ ?(.*) PROP", "\n".join(report["statements"]).replace("`", "")
        )

    def test_each_partition_comes_from_its_newest_snapshot(self):
        self.backup("older")
        self.cluster.drop_partition("orders", "p1")
        whole = self.backup("whole", 1)
        self.backup("part", 2, only={"orders": ["p3"]})
        make_unknown(self.backup("unsound", 3))
        self.vault(code=1)
        both = [("part", ""), ("whole", "ON (users, big_orders)"), ("whole", "ON (orders PARTITION (p2))")]
        self.assertEqual(self.restores("--as-of", "2026-03-03 00:00"), [*both, ("older", "ON (orders PARTITION (p1))")])
        self.assertEqual(self.restores("--whole-databases", "whole", code=1), both)
        self.assert_same(whole.path, next(self.target.glob("*/__ss_whole")))
        self.assertEqual(self.restores("--as-of", "2026-03-02T07:59+08:00"), [("older", "")])
        only = ("--as-of", whole.timestamp, "--tables", "users", "--only-needed")
        self.assertEqual(self.restores(*only), [("whole", "ON (users)")])
        (table,) = self.target.glob("*/*/*/*/__tbl_*")
        self.assert_same(whole.tablet("users", "users").path.parents[2], table)
        for wrong in (("--as-of", "2020-01-01"), ("--tables", "absent"), ("--source", "absent")):
            self.ctl("native restore", self.safe, "--database", "shop", "--to", self.folder(), *wrong, code=2)

    def test_starrocks_restores_the_newest_counter_last(self):
        self.begin("starrocks-3.5")
        self.backup("whole")
        self.backup("part", 1, only={"orders": ["p3"]})
        self.vault()
        self.assertEqual([label for label, _ in self.restores()], ["whole", "part"])

    def test_a_time_whose_whole_backup_is_gone_is_no_success(self):
        self.backup("part", only={"orders": ["p3"]})
        self.backup("whole", 1)
        self.vault()
        self.assertEqual(self.restores("--as-of", "2026-03-01 12:00", code=1), [("part", "")])

    def test_two_snapshots_with_one_label_get_two_repositories(self):
        for number in (1, 2):
            snapshot = self.backup("part", number, only={"orders": [f"p{number}"]})
            self.vault()
            remove(snapshot.path)
        self.assertEqual((self.restores(), len(list(self.target.iterdir()))), ([("part", "")] * 2, 2))


class Monitoring(Case):
    def test_age_and_metrics(self):
        metrics = self.root / "shop.prom"
        options = ("--max-age", "1d", "--metrics-file", str(metrics), "--quiet")
        self.vault(*options, code=1)
        self.backup("old")
        self.repository.backup(self.cluster, "definitions", datetime.now(UTC), metadata_only=True)
        self.assertIn("database shop", self.vault(*options, code=1, output="text"))
        damaged = self.repository.backup(self.cluster, "damaged", datetime.now(UTC))
        remove(segment(damaged))
        self.vault(*options, code=4)
        self.vault(*options, "--repository", "absent", code=2)
        self.assertIn(f'{{run="shop",source="repo",database="shop"}} {day(0).timestamp():.0f}\n', metrics.read_text())
        self.assertIn('exit_code{run="shop"} 2\n', metrics.read_text())
        remove(damaged.path)
        self.repository.backup(self.cluster, "new", datetime.now(UTC))
        self.assertEqual(self.vault(*options, output="text"), "")

    def test_a_fresh_database_does_not_hide_a_stale_one_of_its_name(self):
        metrics = self.root / "shop.prom"
        self.backup("stale")
        self.repository.backup(shop("doris-3", seed=1), "fresh", datetime.now(UTC))
        text = self.vault("--max-age", "1d", "--metrics-file", str(metrics), code=1, output="text")
        self.assertIn(f"shop:{self.cluster.id}", text)
        self.assertIn(f'database="shop"}} {day(0).timestamp():.0f}\n', metrics.read_text())
        self.vault("--max-age", "1d", "--ignore-database", f"shop:{self.cluster.id}")

    def test_a_verification_that_cannot_be_recorded_fails(self):
        self.backup("one")
        self.vault()
        put(self.safe / "__coffer_repository_repo/verification")
        self.ctl("repository verify", self.safe, "--record", code=1)

    def test_the_golden_vault_with_markers(self):
        shutil.copytree(Path(__file__).parents[2] / "repo/tests/data/v7-markers", self.safe, dirs_exist_ok=True)
        self.assertIn("native confirm", self.vault()["warnings"][0])
        (row,) = self.ctl("repository list", self.safe)["snapshots"]
        self.assertTrue(row["native"]["whole"])
        self.restore(row["snapshot"], self.source)
        self.assertEqual([one["status"] for one in self.verify()["snapshots"]], ["ok"])

    def test_a_vault_of_0_3_0_restores_and_takes_new_backups(self):
        """d6c8b4d8 wrote it from `golden_source`, and put the first snapshot on hold."""
        shutil.copytree(Path(__file__).parents[2] / "repo/tests/data/v7-0.3.0", self.safe, dirs_exist_ok=True)
        for snapshot in self.golden_source():
            self.assert_restores(snapshot.path)
        newest = self.backup("third", 2)
        self.vault("--keep-last", "1", *DELETE)
        self.assertEqual((self.in_vault(), self.in_source()), (["first", "third"], ["third"]))
        self.assert_restores(newest.path)

    def golden_source(self):
        self.cluster = bulk("doris-3", 2, 1, 1, 64)
        first = self.backup("first")
        self.cluster.compact("orders", "p1")
        return first, self.backup("second", 1)
