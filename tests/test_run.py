"""Tests of tests/run and tests/servers/shared, in a tree of stand-ins that record their calls, and of tests/select."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parent
STAND_IN = """#!/bin/bash
call="${0#"$TREE"/} $*"
echo "$call" >>"$TREE/calls"
[[ -z $FAIL || $call != *"$FAIL"* ]] || exit 1
[[ $FAIL != Ctrl-C || $call != *"nextest run"* ]] || { kill -INT "$COFFER_TEST_RUN_PID"; exit 100; }
[[ $call != *"nextest run"* || -z $COFFER_TEST_S3 ]] || exit 1
case $call in
    "tests/select "*) echo "--package=$1" && [ "$1" = coffer-repo ] && echo --lib || echo --test=all ;;
    "tests/servers/"*" up "*) dir=${*: -3:1} && mkdir "$dir" && echo COFFER_TEST_S3_KEY=key >"$dir/env" ;;
    "bin/cargo nextest run "*) for name in $ASK; do "$COFFER_TEST_SERVERS" get "$name" >>"$TREE/answers" & done; wait ;;
esac
"""
PROGRAMS = """bin/cargo bin/python3 target/debug/coffer-simulate target/test-clients/bin/python tests/install tests/report
    tests/select tests/lint/run tests/lint/js/run tests/closed_types/run tests/servers/s3 tests/servers/azurite
    tests/servers/hdfs"""
CHECKS = ["cargo fmt", "tests/lint/run", "nextest run", "test_console.py", "differential/run", "simulate 0..", "--fail-overs", "--twice"]


class Run(unittest.TestCase):
    def run_script(self, *arguments, fail="", ask=""):
        """Returns the exit code, the calls, and the values that the servers gave for the variables in `ask`."""
        with tempfile.TemporaryDirectory() as directory:
            tree = Path(directory)
            for name in PROGRAMS.split():
                (tree / name).parent.mkdir(parents=True, exist_ok=True)
                (tree / name).write_text(STAND_IN)
                (tree / name).chmod(0o755)
            for name in ["run", "servers/shared"]:
                shutil.copy(TESTS / name, tree / "tests" / name)
            (tree / "answers").touch()
            environment = {"PATH": f"{tree}/bin:{os.environ['PATH']}", "CARGO_TARGET_DIR": f"{tree}/target"}
            environment |= {"TREE": directory, "FAIL": fail, "ASK": ask, "COFFER_TEST_S3": "must not reach the tests"}
            # A background job inherits an ignored SIGINT, which a script cannot trap.
            command = ["env", "--default-signal=INT", tree / "tests/run", *arguments]
            done = subprocess.run(command, env=environment, capture_output=True, check=False)
            return done.returncode, (tree / "calls").read_text(), (tree / "answers").read_text()

    def test_a_failed_check_fails_the_run_and_skips_no_other(self):
        for fail in ["", "install tests", *CHECKS]:
            with self.subTest(fail):
                code, calls, _ = self.run_script(fail=fail)
                self.assertEqual(code, 1 if fail else 0)
                self.assertEqual([check for check in CHECKS if check not in calls], [])

    def test_an_interrupt_ends_the_run(self):
        code, calls, _ = self.run_script(fail="Ctrl-C")
        self.assertEqual(code, 130)
        self.assertNotIn("simulate", calls)

    def test_old_programs_are_not_tested_after_a_failed_build(self):
        for arguments, fail in [([], "cargo build"), (["--quick"], "cargo build"), (["coffer-tests"], "cargo programs")]:
            code, calls, _ = self.run_script(*arguments, fail=fail)
            self.assertEqual(code, 1)
            self.assertNotRegex(calls, "nextest run|simulate")

    def test_a_unit_test_builds_no_program_and_starts_no_server(self):
        code, calls, _ = self.run_script("coffer-repo")
        self.assertEqual(code, 0)
        self.assertRegex(calls, "nextest run .* --package=coffer-repo")
        self.assertNotRegex(calls, "cargo programs|--workspace| up |install tests")

    def test_a_server_starts_once_for_the_tests_that_ask_for_it(self):
        for fail, expected in [("", "keykeykey"), ("s3 up", "")]:
            code, calls, answers = self.run_script("coffer-store", fail=fail, ask="COFFER_TEST_S3_KEY " * 3)
            self.assertEqual((code, calls.count(" up "), answers), (1 if fail else 0, 1, expected))
            self.assertEqual("s3 down" in calls, not fail)


class Select(unittest.TestCase):
    def select(self, *arguments):
        done = subprocess.run([TESTS / "select", *arguments], capture_output=True, text=True, check=False)
        return done.returncode, done.stdout.split()

    def test_a_name_selects_its_program_alone(self):
        found = self.select("-j", "2", "--no-capture", "main_path::a_dropped_table", "--color", "never")
        self.assertEqual(found, (0, ["--package=coffer-tests", "--test=backup"]))

    def test_a_misspelt_name_is_refused_beside_a_right_one(self):
        self.assertEqual(self.select("main_path::", "mian_path::"), (1, []))

    def test_another_profile_is_refused(self):
        for option in ["--release", "-r", "--cargo-profile=quick"]:
            self.assertEqual(self.select("main_path::", option), (1, []))

    def test_an_expression_needs_every_program(self):
        self.assertEqual(self.select("-E", "test(main_path::)"), (0, ["--workspace"]))


if __name__ == "__main__":
    unittest.main()
