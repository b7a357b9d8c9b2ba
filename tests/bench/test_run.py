"""Tests the benchmark runner with a stub in place of cofferctl, and the simulated S3 server."""

import contextlib
import http.client
import re
import shutil
import subprocess
import tempfile
import threading
import time
import unittest
from collections import Counter
from pathlib import Path
from urllib.parse import urlencode, urlsplit
from xml.etree import ElementTree

import chart
import data
import layout
import memory
import pages
import readme
import tables
from headlines import HEADLINES
from scenarios import bill, traffic
from scenarios.s3.api import texts
from scenarios.s3.bucket import Bucket, Object
from scenarios.s3.log import Log
from scenarios.s3.server import serve
from sections import ALL

DOCS = Path(__file__).resolve().parents[2] / "docs"
STUB = """#!/bin/sh
case $2 in
    ddl) echo 'commits  1'; exit 1 ;;
    failover) ;;
    *) echo "size  $3 $4, target at most 2: MISSED" ;;
esac
"""
TRANSFER = """
ratio of times                                     is    wanted
s5cmd up / BACKUP of big tablets                   7.71  at least 1.1  ok
rclone up (the fastest) / BACKUP of big tablets    7.72  at least 1    ok
s5cmd down (the fastest) / RESTORE of big tablets  0.07  at least 1.1  MISSED
"""
ROUNDS = """
what                  size   seconds         median rate
BACKUP, big tablets   12 MB  3.00 1.00 2.00  6.0 MB/s
s5cmd, up             12 MB  2.20 2.10 9.00  5.5 MB/s

ratio of times                                     is    wanted
s5cmd up (the fastest) / BACKUP of big tablets     1.10  at least 1.3  MISSED
s5cmd down (the fastest) / RESTORE of big tablets  1.21  at least 1.2  ok
CPU of RESTORE / CPU of s5cmd down                 0.90

CPU seconds per GiB            is    whole machine
RESTORE, all Coffer processes  {:.2f}  9.00
"""


def convert(output: str, only_tables: bool) -> str:
    found = tables.parse(output, only_tables)
    memory.keep_highest(found)
    return tables.markdown(layout.shorten(found))


class Pages(unittest.TestCase):
    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.summary, self.details = (Path(shutil.copy(DOCS / page, self.work)) for page in (pages.SUMMARY, pages.DETAILS))

    def blocks(self) -> dict[str, str]:
        return dict(re.findall(r"<!-- bench:(\S+) -->(.*?)<!-- /bench -->", self.details.read_text(), re.DOTALL))

    def write(self, name: str, output: str, error: str = "", commit: str = "abc") -> None:
        [section] = [section for section in ALL if section.name == name]
        pages.write(self.work, section, pages.Result("command", "", commit, "debug", "a machine", error), output)

    def run_stub(self, *more: str) -> int:
        stub = self.work / "cofferctl"
        stub.write_text(STUB)
        stub.chmod(0o755)
        command = [str(Path(__file__).with_name("run")), *(f"--{name}={self.work}" for name in ("bin", "results", "docs")), *more]
        return subprocess.call(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def test_a_run_changes_only_its_sections_and_names_their_build(self) -> None:
        before = self.blocks()
        self.assertEqual(self.run_stub("--commit=a", "--profile=release", "--options=--rows 7 --rounds 1", "ddl", "failover", "import"), 1)
        self.assertEqual(self.run_stub("--commit=b", "--profile=debug", "unchanged"), 0)
        changed = {name: block for name, block in self.blocks().items() if block != before[name]}
        self.assertEqual(changed.keys(), {"ddl", "failover", "import", "unchanged"})
        self.assertIn("failed (a, release", changed["ddl"])
        self.assertIn("failed (a, release", changed["failover"])
        self.assertIn("- size: --rows 7\n", changed["import"])
        self.assertIn("(b, debug", changed["unchanged"])
        self.assertEqual(self.summary.read_text(), (DOCS / pages.SUMMARY).read_text())

        shutil.copy(DOCS / pages.DETAILS, self.work)
        self.assertEqual(self.run_stub("--commit=b", "--profile=debug", "--only-page"), 0)
        self.assertEqual(self.blocks(), before | {"unchanged": changed["unchanged"]})

    def test_the_page_states_the_usual_machine(self) -> None:
        self.assertRegex(self.details.read_text(), pages.USUAL_MACHINE.format(".+"))
        self.write("ddl", "time: 1 s")
        self.assertIn("(abc, debug, a machine)", self.blocks()["ddl"])
        self.details.write_text(pages.USUAL_MACHINE.format("a machine") + self.details.read_text())
        self.write("ddl", "time: 1 s")
        self.assertIn("(abc, debug)", self.blocks()["ddl"])

    def test_prebuilt_programs_need_a_profile(self) -> None:
        self.assertEqual(self.run_stub("--commit=a", "unchanged"), 2)

    def test_headline_figures_move_to_the_summary(self) -> None:
        self.write("s3-latency", TRANSFER)
        row = "| BACKUP 7.72 x<br>RESTORE 0.07 x | [abc, debug]("
        self.assertIn(row, self.summary.read_text())
        self.assertEqual(re.findall(r"\d\.\d\d", self.blocks()["s3-latency"]), ["7.71"])

    def test_every_section_has_its_place_on_the_pages(self) -> None:
        self.assertEqual(self.blocks().keys(), {section.name for section in ALL})
        for section in ALL:
            self.write(section.name, "", "it broke")
        self.assertEqual(self.summary.read_text().count("| failed |"), len(HEADLINES))

    def test_rounds_go_to_the_data_file_and_medians_to_the_page_and_the_chart(self) -> None:
        self.write("s3", ROUNDS.format(3))
        self.write("ddl", "round 1: 7 s\ntime: 2 s (median of 7 2 1)")
        self.assertIn("| BACKUP, big tablets | 2.00 | 6.0 MB/s |", self.blocks()["s3"])
        self.assertTrue(self.blocks()["ddl"].endswith(")\n\n- time: 2 s\n\n"))
        self.assertIn("| BACKUP 1.10 x, a tie<br>RESTORE 1.21 x |", self.summary.read_text())
        for rounds in ("3.00 1.00 2.00", "round 1: 7 s", "7 2 1"):
            self.assertIn(rounds, (self.work / data.FILE).read_text())
        drawn = set(ElementTree.parse(self.work / chart.FILE).getroot().itertext())
        self.assertLessEqual({"Coffer", "s5cmd", "5.5 MB/s", "BACKUP: 1.10 x the fastest other tool, a tie"}, drawn)
        self.write("s3", "", "it broke")
        self.assertNotIn("s5cmd", (self.work / chart.FILE).read_text())

    def test_headlines_have_five_rounds(self) -> None:
        # undo-loss repeats its loss 20 times instead, and the others take too long.
        repeated = HEADLINES.keys() - {"undo-loss", "lineitem", "fleet-site-b", "scale", "migration-aged"}
        for section in (section for section in ALL if section.name in repeated):
            self.assertIn("--rounds 5", section.command)


class Readme(unittest.TestCase):
    def setUp(self) -> None:
        self.measured = readme.load()

    def change(self, name: str, key: str, row: str, cells: dict[str, str]) -> None:
        [found] = [found for found in self.measured[name]["rows"] if found.get(key) == row]
        found.update(cells)

    def set_ratios(self, name: str, ratios: dict[str, str]) -> None:
        """The first row that matches counts, so these take the place of the measured ones."""
        others = [row for row in self.measured[name]["rows"] if row.get("ratio of times") not in ratios]
        self.measured[name]["rows"] = [{"ratio of times": title, "is": ratio} for title, ratio in ratios.items()] + others

    def test_its_figures_are_those_of_the_data_file(self) -> None:
        page = Path(shutil.copy(readme.README, self.enterContext(tempfile.TemporaryDirectory())))
        readme.write(page, self.measured)
        self.assertEqual(readme.README.read_text(), page.read_text(), "run python3 tests/bench/readme.py")

    def test_a_row_has_the_medians_and_the_recorded_ratio(self) -> None:
        for what, seconds in (("BACKUP, big tablets", "9 1 2"), ("s5cmd, up", "8 8 1"), ("rclone, up", "3 4 5")):
            self.change("s3", "what", what, {"seconds": seconds})
        self.set_ratios("s3", {"rclone up (the fastest) / BACKUP of big tablets": "2.01"})
        self.assertIn("| 2.00 s | s5cmd 8.00 s, rclone 4.00 s | 2.01 x |", readme.render(self.measured))

    def test_the_least_favourable_ratios_come_from_every_transfer(self) -> None:
        self.set_ratios("s3-direct", {"rclone down (the fastest) / RESTORE of big tablets": "0.05"})
        self.set_ratios("s3-latency", {"best unsynced download (s5cmd) / synced restore, large files": "0.02"})
        for what, cpu in (("RESTORE, all Coffer processes", "90"), ("rclone, down, including any sync", "3")):
            self.change("hdfs", "CPU seconds per GiB", what, {"is": cpu})
        text = readme.render(self.measured)
        self.assertIn("RESTORE from S3 without a broker ran at 0.05 times the rate of `rclone`.", text)
        self.assertIn("0.02 times the rate of `s5cmd` without a sync", text)
        self.assertIn("RESTORE from HDFS took 30.0 times the CPU time of `rclone`", text)

    def test_a_failed_section_is_not_left_out(self) -> None:
        self.measured["s3-latency"] |= {"error": "it broke", "rows": []}
        self.assertRaisesRegex(LookupError, "s3-latency", readme.render, self.measured)


class Tables(unittest.TestCase):
    def test_tables_lose_targets_and_keep_empty_cells(self) -> None:
        output = "loaded: 5\n\nwhat   size  is   wanted\na | b        0.9  at least 1  MISSED\nc      1 MB  2    at least 1  ok\n"
        expected = ["| a \\| b |  | 0.9 |", "| c | 1 MB | 2 |"]
        self.assertEqual(convert(output, True).splitlines(), ["| what | size | is |", "|---|---|---|", *expected])

    def test_memory_is_the_highest_of_all_rounds_and_nodes(self) -> None:
        output = "process  during        peak\nbe-1     BACKUP big_1  100 MiB\nfe-1     BACKUP big_2  99 MiB\n"
        expected = "- peak memory: 100 MiB, coffer-be (BACKUP)"
        self.assertEqual(convert(output, True), expected)
        output = "time: 1 s\npeak memory of coffer-be: 9 MiB\npeak memory of coffer-fe (a, b): 256 MiB, target under 256 MiB: MISSED"
        expected = "- peak memory: 256 MiB, coffer-fe (a, b)"
        self.assertEqual(convert(output, False).splitlines(), ["- time: 1 s", expected])
        output = "memory of fe-1, filled: 197 MiB now, 235 MiB at most\nmemory of the backend: 99 MiB at most"
        self.assertEqual(convert(output, False), "- peak memory: 235 MiB, coffer-fe, filled")

    def test_checks_are_left_out_unless_they_have_a_target(self) -> None:
        output = "rows checked: 5\nsnapshots retained: 8, target at most 7: MISSED\n"
        self.assertEqual(convert(output, False), "- snapshots retained: 8")

    def test_settings_become_a_list(self) -> None:
        output = "setting           of      value\nparallel uploads  rclone  24\nparallel uploads  cp      1\n"
        self.assertEqual(convert(output, True), "- rclone, parallel uploads: 24\n- cp, parallel uploads: 1")

    def test_a_shared_size_becomes_the_caption(self) -> None:
        output = "what  size  seconds\na     1 MB  2\nb     1 MB  3\n"
        self.assertEqual(convert(output, True), "1 MB:\n\n- a: 2.00\n- b: 3.00")

    def test_only_close_ratios_of_times_are_ties(self) -> None:
        for line in ("a / b: 0.85", "a / b: 1", "a / b: 1.15 x", "export rate over import rate: 0.928"):
            self.assertEqual(convert(line, False), f"- {line}, a tie")
        for line in ("a / b: 0.84", "a / b: 1.16", "a / b: > 1.00", "packs: 1", "bytes of a / of b: 1.01"):
            self.assertEqual(convert(line, False), f"- {line}")


class Traffic(unittest.TestCase):
    def test_a_stall_neither_stops_requests_nor_hides_their_wait(self) -> None:
        answer = threading.Event()

        def stall(_: int) -> None:
            answer.wait()

        with contextlib.closing(traffic.Traffic(stall, seed=0)) as requests:
            with requests.running(1000):
                while len(requests.sent) < 3 * traffic.CLIENTS:
                    time.sleep(0.01)
            time.sleep(0.1)
            answer.set()
            self.assertGreaterEqual(min(requests.take_latencies()), 0.1)

    def test_a_percentile_is_a_sample(self) -> None:
        self.assertEqual(traffic.percentile(list(range(500, 0, -1)), 99), 495)
        self.assertEqual(traffic.percentile([7], 99), 7)


class Bill(unittest.TestCase):
    def test_a_month_counts_background_requests_once(self) -> None:
        work = {
            "steady": bill.Work(Counter({"PUT record": 600}), loaded_s=600, commits=60),
            "run": bill.Work(Counter({"PUT record": 100, "LIST /": 7}), Counter(listed=2000), loaded_s=100),
            "expiry": bill.Work(Counter({"PUT record": 200, "LIST /": 12}), Counter(listed=2000), loaded_s=200),
            "drills": bill.Work(Counter({"GET pack": 40, "DELETE lease": 4}), drills=4),
        }
        total = sum(bill.month(work, 1, 360).values(), bill.Requests())
        self.assertAlmostEqual(total.writes, (3600 + 7 + 2) * 720 + 5 * 30)
        self.assertAlmostEqual(total.reads, 10 * 2 * 30 + 4 * 300 * 720)


class SimulatedS3(unittest.TestCase):
    def setUp(self) -> None:
        self.log = Log(None)
        self.server = self.enterContext(serve(self.log.record))
        connection = http.client.HTTPConnection(urlsplit(self.server.endpoint).netloc, timeout=30)
        self.connection = self.enterContext(contextlib.closing(connection))

    def call(self, method: str, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> tuple[int, bytes]:
        self.connection.request(method, f"/bucket/{path}", body, headers or {})
        response = self.connection.getresponse()
        return response.status, response.read()

    def listing(self, query: dict[str, str]) -> list[str]:
        _, page = self.call("GET", f"?list-type=2&{urlencode(query)}")
        rest = [self.listing(query | {"continuation-token": token}) for token in texts(page, "NextContinuationToken")]
        return sorted(texts(page, "Key") + texts(page, "Prefix")) + (rest[0] if rest else [])

    def test_each_page_of_a_listing_is_a_request(self) -> None:
        folders = [f"packs/{number:04}/" for number in range(1001)]
        keys = [folder + name for folder in folders for name in "ab"]
        for key in ["other", *keys, "packs0"]:
            self.server.bucket.put(Object(key, b""))
        self.assertEqual(self.listing({"prefix": "packs/"}), keys)
        self.assertEqual(self.listing({"prefix": "packs/", "delimiter": "/"}), folders)
        self.assertEqual(self.listing({"prefix": "packs/", "start-after": keys[1001]}), keys[1002:])
        self.assertEqual(self.log.counts, {"LIST-ALL packs/": 4, "LIST packs/": 2})

    def test_listings_cross_split_and_emptied_chunks(self) -> None:
        bucket, keys = Bucket(), [f"{folder}/{number:04}" for folder in "abc" for number in range(4500)]
        bucket.put_all(Object(key, b"") for key in keys[::3])
        for key in reversed(keys):
            bucket.put(Object(key, b""))
        for key in keys[4000:9000]:
            bucket.delete(key)
        self.assertEqual([one.key for one in bucket.below("")], keys[:4000] + keys[9000:])
        self.assertEqual(bucket.page("", "/", "", 2), (["a/", "c/"], ""))

    def test_omitted_objects_count_unless_they_fit_on_the_page(self) -> None:
        self.server.bucket.put_all(Object(key, b"", omitted=600) for key in ("a/1", "b/1"))
        self.listing({"prefix": "a/"})
        self.listing({})
        self.call("GET", "a/1")
        self.assertEqual(self.server.api.omitted, {"listed": 1200, "read": 600})

    def test_objects_are_created_once_read_in_ranges_and_deleted(self) -> None:
        key, new = "p/__coffer_repository_r/__ss_a/__info_1", {"If-None-Match": "*"}
        self.assertEqual([self.call("PUT", key, body, new)[0] for body in (b"hello", b"other")], [200, 412])
        self.assertEqual(self.call("HEAD", key), (200, b""))
        self.assertEqual(self.call("GET", key, headers={"Range": "bytes=1-2"}), (206, b"el"))
        self.assertEqual(self.call("GET", key, headers={"Range": "bytes=5-"})[0], 416)
        self.call("POST", "?delete", f"<Delete><Object><Key>{key}</Key></Object></Delete>".encode())
        self.assertEqual(self.call("GET", key)[0], 404)
        self.assertEqual(self.log.counts, {"PUT info": 2, "HEAD info": 1, "GET info": 3, "POST?delete /": 1})

    def test_parts_are_joined_in_the_order_of_the_completion(self) -> None:
        [upload] = texts(self.call("POST", "a?uploads")[1], "UploadId")
        for number, body in ((2, b"b" * 500_000), (1, b"a")):
            self.call("PUT", f"a?uploadId={upload}&partNumber={number}", body)
        self.call("POST", f"a?uploadId={upload}", b"<C><PartNumber>1</PartNumber><PartNumber>2</PartNumber></C>")
        self.assertEqual(self.call("GET", "a"), (200, b"a" + b"b" * 500_000))

    def test_requests_are_delayed_and_unknown_ones_are_reported(self) -> None:
        self.server.delay_s, begun = 0.05, time.monotonic()
        self.assertEqual(self.call("GET", "a?tagging")[0], 501)
        self.assertGreaterEqual(time.monotonic() - begun, 0.05)
        self.assertEqual(self.log.failures, ["GET?tagging a"])


if __name__ == "__main__":
    unittest.main()
