"""`native backup` against a stand-in frontend. No real Doris or StarRocks cluster takes part."""

import threading

from generate import Cluster, shop
from harness import DEADLINE_SECONDS, DELETE, Case, flip, remove, segment
from stand_in import Frontend, Job, Refused

SHOP = ("--database", "shop")


class Backup(Case):
    def serve(self, layout="doris-3", *others):
        self.begin(layout, file_bytes=512)
        self.frontend = self.enterContext(Frontend(self.repository, [self.cluster, *others]))
        self.addCleanup(self.frontend.shutdown)
        self.jobs = self.frontend.jobs["shop"]

    def launch(self, *options):
        address = f"127.0.0.1:{self.frontend.server_address[1]}"
        return self.start(
            "native backup", None, "--mysql", address, "--repository", "repo", "--to", self.safe, *options
        )

    def at(self, state, action):
        def after_step(job):
            if job.state == state:
                action(job)

        self.frontend.after_step = after_step

    def test_all_databases_are_backed_up_whole_after_a_running_job(self):
        for layout, name in (("doris-3", "sys"), ("starrocks-3.5", "mysql")):
            other = shop(layout, seed=1)
            other.database = name
            self.serve(layout, other)
            self.jobs.append(Job("theirs"))
            report = self.wait(self.launch("--all-databases"))
            self.assertEqual((sorted(report["newest_backup_ms"]), len(self.in_vault())), (sorted(["shop", name]), 3))
            self.cluster.drop_partition("orders", "p1")
            self.wait(self.launch(*SHOP, *DELETE, "--keep-last", "1", "--release-dropped-after", "0"))
            newest = sorted([self.jobs[2].label, self.frontend.jobs[name][0].label])
            self.assertEqual([self.in_source(), self.in_vault()], [newest] * 2)
            self.assert_restores(self.jobs[2].snapshot.path)

    def wholeness(self):
        return [row["native"].get("whole", False) for row in self.ctl("repository list", self.safe)["snapshots"]]

    def test_only_an_empty_database_is_skipped(self):
        secret = shop("starrocks-3.5", seed=1)
        secret.database = "secret"
        self.serve("starrocks-3.5", secret, Cluster("starrocks-3.5", 2, "empty"))
        self.frontend.materialized_views["empty"] = ["daily"]
        for number in (1252, 5204):
            self.frontend.denied["secret"] = number
            taken = {one["database"]: one for one in self.wait(self.launch("--all-databases"), code=1)["backups"]}
            self.assertIn("EXPORT", taken["secret"]["error"])
            self.assertEqual((taken["empty"]["error"], taken["empty"]["left_out"]), (None, ["daily"]))
        self.serve("doris-3", Cluster("doris-3", 2, "empty"))
        self.assertEqual([one["error"] for one in self.wait(self.launch("--all-databases"))["backups"]], [None] * 2)

    def test_a_backup_that_lacks_a_table_names_it_and_is_not_whole(self):
        self.serve()
        self.frontend.materialized_views["shop"] = ["daily"]
        report = self.wait(self.launch(*SHOP))
        self.assertIn("left daily out of database shop", " ".join(report["warnings"]))
        self.frontend.materialized_views, self.frontend.external_tables = {}, {"shop": ["hive"]}
        self.wait(self.launch(*SHOP), code=1)
        report = self.wait(self.launch(*SHOP, "--exclude-table", "shop.hive"))
        self.assertEqual((report["backups"][0]["left_out"], report["warnings"]), (["hive"], []))
        self.assertEqual(self.wholeness(), [False, False])
        report = self.wait(self.launch(*SHOP, "--exclude-table", "shop.hive", "--exclude-table", "shop.typo"))
        self.assertEqual(report["warnings"], ["--exclude-table shop.typo has left nothing out; check its spelling"])

    def test_passing_refusals_are_waited_out_and_admin_is_not_needed(self):
        self.serve()
        refusals = ["Do not support backing up table with temp partitions", "Failed to get master client."]

        def refuse(sql):
            if sql == "SHOW REPOSITORIES":
                raise Refused("Access denied; you need (at least one of) the ADMIN privilege(s)", 1227)
            if sql.startswith("BACKUP") and refusals:
                raise Refused(refusals.pop())

        self.frontend.before = refuse
        self.assertIn("--location", self.wait(self.launch(*SHOP), code=1)["error"]["message"])
        self.wait(self.launch(*SHOP, "--location", f"file://{self.repository.location}"))
        self.assertEqual((refusals, len(self.jobs), self.wholeness()), ([], 1, [True]))

    def test_a_job_that_keeps_failing_names_its_cause(self):
        self.serve()
        self.at("UPLOAD_INFO", lambda job: setattr(job, "state", "UPLOADING"))
        error = self.wait(self.launch(*SHOP, "--timeout", "1s"), code=1)["backups"][0]["error"]
        self.assertRegex(error, "will be retried.*The cluster cancels it")

    def test_only_a_finished_and_sound_backup_is_a_success(self):
        self.serve("starrocks-3.5")
        self.wait(self.launch(*SHOP))
        self.wait(self.launch("--database", "absent"), code=1)
        for state, action, code, cause in [
            ("UPLOAD_INFO", lambda job: setattr(job, "state", "CANCELLED"), 1, "too slow"),
            ("FINISHED", lambda job: setattr(job, "state", "CANCELLED"), 1, "too slow"),
            ("FINISHED", lambda job: remove(job.snapshot.path), 1, "--location"),
            ("PENDING", lambda job: self.jobs.append(Job("theirs", "FINISHED")), 1, "disappeared"),
            ("FINISHED", lambda job: flip(segment(job.snapshot)), 4, "not sound"),
        ]:
            self.at(state, action)
            timeout = "1s" if cause == "disappeared" else "1h"
            self.assertIn(cause, self.wait(self.launch(*SHOP, "--timeout", timeout), code)["backups"][0]["error"])

    def test_a_lost_answer_starts_no_second_job(self):
        def disconnect(_):
            raise ConnectionError

        self.serve()
        self.frontend.after_step = disconnect
        self.wait(self.launch(*SHOP))
        self.assertEqual([job.label for job in self.jobs], self.in_vault())
        self.assertEqual(len(self.jobs), 1)

    def test_a_killed_run_is_continued(self):
        for state in ("PENDING", "UPLOADING", "FINISHED"):
            self.serve()
            self.kill_at(state)
            self.vault()
            self.wait(self.launch(*SHOP))
            (row,) = self.ctl("repository list", self.safe)["snapshots"]
            self.assertEqual((len(self.jobs), row["native"]["whole"]), (1, True))

    def kill_at(self, state):
        meeting = threading.Barrier(2, timeout=DEADLINE_SECONDS)
        self.at(state, lambda _: (meeting.wait(), meeting.wait()))
        process = self.launch(*SHOP)
        meeting.wait()
        process.kill()
        process.wait()
        meeting.wait()
