"""Every SQL and shell example of the manual is run by a test, or its fence says why not. CONTRIBUTING.md has the convention.

    test_examples.py Inventory          which test runs each block; it starts no cluster
    test_examples.py Pages.test_undo    one scenario of tests/manual/examples

Run it with the Python of the test clients, and the programs in $COFFER_BIN_DIR.
"""

import os
import re
import shlex
import signal
import subprocess
import unittest
from pathlib import Path

from examples import ROOT, blocks, elsewhere, move, operate, protect, recover, storage  # noqa: F401
from examples.stage import SCENARIOS, Stage


def faults(found, is_run):
    for block in found:
        if block.fence in blocks.OTHER_LANGUAGES:
            continue
        if not block.is_example:
            yield f"{block}: unknown fence '{block.fence}'"
        elif not is_run(block) and not block.note("not-run"):
            yield f"{block}: no test runs it; add it to tests/manual/examples, or give its fence 'not-run: REASON'"
        elif is_run(block) and block.note("not-run"):
            yield f"{block}: a test runs it, but its fence says 'not-run'"


class Inventory(unittest.TestCase):
    maxDiff = None

    def test_a_block_without_a_test_or_a_reason_is_found(self):
        fences = ["sh not-run: needs root", "text", "sql", "sql needs: damage", "console", "sh not-run:", "bash", ""]
        found = blocks.parse("page", "".join(f"   ```{fence}\n   # text\n   ```\n" for fence in fences))
        lines = [int(fault.split(":")[1]) for fault in faults(found, lambda _: False)]
        self.assertEqual(lines, [7, 10, 13, 16, 19, 22])

    def test_every_example_is_run_or_says_why_not(self):
        here = {block for scenario in SCENARIOS for block in scenario.blocks()}
        self.assertIn("docs/undo.md", {block.page for block in blocks.of_manual()})
        self.assertEqual(list(faults(blocks.of_manual(), lambda block: block in here or elsewhere.is_run(block))), [])

    def test_the_rust_tests_exist_and_name_their_pages(self):
        for test in elsewhere.TESTS:
            code = (ROOT / test.file).read_text()
            self.assertIn(f"fn {test.name}(", code)
            for page in (page for page in test.pages if "*" not in page):
                self.assertIn(f'{Path(page).name}"', code, test.name)
                self.assertTrue(any(map(test.runs, blocks.of_page(page))), f"{test.name} runs nothing of {page}")

    def test_the_programs_know_the_options_of_commands_that_are_not_run(self):
        """With `--help` at the end, a program parses its arguments and does nothing else."""
        skipped = (block for block in blocks.of_manual() if block.note("not-run") and block.language != "sql")
        calls = re.compile(r"^(?:\$ )?(?:runuser .*? -- )?((?:cofferctl|coffer-fe) [^|#\n]*)", re.MULTILINE)
        lines = [(block, line) for block in skipped for line in calls.findall(block.text.replace("\\\n", ""))]
        self.assertGreater(len(lines), 10)
        for block, line in lines:
            program, *arguments = shlex.split(re.sub(r"\$\(.*?\)", "", line))
            command = [Path(os.environ["COFFER_BIN_DIR"], program), *arguments, "--help"]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            self.assertTrue(done.returncode == 0 and "Usage:" in done.stdout, f"{block}: {line}: {done.stderr}")


class Pages(unittest.TestCase):
    """Has one test for each scenario."""


def test_of(scenario):
    def test(self):
        with Stage() as stage:
            scenario.play(stage)
            self.assertEqual([str(block) for block in scenario.blocks() if block not in stage.ran], [], "the scenario left these out")

    return test


for one in SCENARIOS:
    setattr(Pages, f"test_{one.play.__name__}", test_of(one))

if __name__ == "__main__":
    # The stage then stops its processes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    unittest.main()
