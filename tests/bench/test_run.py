"""Tests the benchmark runner with a stub in place of cofferctl."""

import subprocess
import tempfile
import unittest
from pathlib import Path

import tables

STUB = """#!/bin/sh
case $2 in
    ddl) echo 'commits  1'; exit 1 ;;
    tablets) ;;
    *) echo "size  $3 $4, target at most 2: MISSED" ;;
esac
"""


class Runner(unittest.TestCase):
    def test_results_of_one_commit_add_up_and_failures_are_marked(self) -> None:
        with tempfile.TemporaryDirectory() as work:
            stub, page = Path(work, "cofferctl"), Path(work, "page.md")
            stub.write_text(STUB)
            stub.chmod(0o755)
            names = ["build", "ddl", "catalog", "tablets", "console"]
            page.write_text("".join(f"Prose\n<!-- bench:{name} -->stale<!-- /bench -->\n" for name in names))

            def run(*more: str) -> int:
                paths = [f"--bin={work}", f"--results={work}", f"--page={page}"]
                return subprocess.call([Path(__file__).with_name("run"), *paths, *more], stdout=subprocess.DEVNULL)

            self.assertEqual(run("--commit=a", "--options=--tablets 7", "ddl", "tablets", "catalog"), 1)
            self.assertEqual(run("--commit=a", "console"), 0)
            expected = {"Prose": 5, "failed": 2, "| size | --tablets 7 |": 1, "| size |": 2, "target": 0, "stale": 0}
            self.assertEqual({text: page.read_text().count(text) for text in expected}, expected)
            self.assertEqual(run("--commit=b", "console"), 0)
            self.assertEqual(page.read_text().count("was not run"), 3)

    def test_tables_lose_targets_and_keep_empty_cells(self) -> None:
        output = "loaded: 5\n\nwhat   size  is   wanted\na | b        0.9  at least 1  MISSED\nc      1 MB  2    at least 1  ok\n"
        expected = "| what | size | is |\n|---|---|---|\n| a \\| b |  | 0.9 |\n| c | 1 MB | 2 |"
        self.assertEqual(tables.convert(output, True), expected)

    def test_memory_is_the_highest_of_all_rounds_and_nodes(self) -> None:
        output = "process  during        peak\nbe-1     BACKUP big_1  100 MiB\nbe-2     BACKUP big_2  99 MiB\n"
        self.assertEqual(tables.convert(output, True).splitlines()[2:], ["| coffer-be | BACKUP | 100 MiB |"])

    def test_markdown_rows_pass_through(self) -> None:
        output = "running 1 test\n| time | 3 s |\ntest result: ok. 1 passed\n"
        self.assertEqual(tables.convert(output, False), "| measure | result |\n|---|---|\n| time | 3 s |")
        self.assertEqual(tables.convert("running 0 tests\n\ntest result: ok. 0 passed\n", False), "")


if __name__ == "__main__":
    unittest.main()
