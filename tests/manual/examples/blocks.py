"""Finds the code blocks of the manual, and splits them into statements and commands."""

import re
import subprocess
import textwrap
from dataclasses import dataclass
from functools import cache

from . import ROOT

EXAMPLE = re.compile(r"(sql|sh|console)(?: (fails|needs|not-run): (\S.*))?")
# The languages of blocks that show output or a file.
OTHER_LANGUAGES = {"text", "toml", "yaml", "json", "promql", "python"}
HEADING_OR_BLOCK = re.compile(r"^#+ (?P<heading>[^\n]*)|^ *```(?P<fence>[^\n]*)\n(?P<text>.*?)^ *```$", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Block:
    page: str
    line: int
    heading: str
    fence: str
    text: str
    # The `text` block that follows it at once, which shows its output.
    shown: str

    def __str__(self):
        return f"{self.page}:{self.line}"

    @property
    def is_example(self):
        return bool(EXAMPLE.fullmatch(self.fence))

    @property
    def language(self):
        return self.fence.partition(" ")[0]

    def note(self, kind):
        """What the fence says after `fails:`, `needs:` or `not-run:`, or None."""
        found = EXAMPLE.fullmatch(self.fence)
        return found[3] if found and found[2] == kind else None

    def commands(self):
        """Its statements and shell commands, each with its language, `sql` or `sh`."""
        if self.language != "console":
            return split(self.language, self.text)
        typed = re.findall(r"^(\$|mysql>) (.*(?:\n .*)*)", self.text, re.MULTILINE)
        return [command for prompt, text in typed for command in split("sh" if prompt == "$" else "sql", text)]


def split(language, text):
    if language == "sql":
        statements = re.split(r";|\\G", re.sub(r" -- .*", "", text))
        return [("sql", statement.strip()) for statement in statements if statement.strip()]
    commands, command = [], ""
    for line in text.splitlines():
        command += f"{line}\n"
        if not line.endswith("\\") and is_complete(command):
            commands.append(("sh", command.strip()))
            command = ""
    assert not command, f"bash cannot parse {command}"
    return commands


def is_complete(command):
    checked = subprocess.run(["bash", "-n", "-c", command], capture_output=True, check=False)
    return checked.returncode == 0 and not checked.stderr


def parse(page, text):
    found, heading = [], ""
    for match in HEADING_OR_BLOCK.finditer(text):
        if match["heading"] is not None:
            heading = match["heading"]
            continue
        shown = re.match(r"\s*```text\n(.*?) *```", text[match.end() :], re.DOTALL)
        line = text.count("\n", 0, match.start()) + 1
        found.append(Block(page, line, heading, match["fence"].strip(), textwrap.dedent(match["text"]), shown[1] if shown else ""))
    return found


@cache
def of_page(page):
    return parse(page, (ROOT / page).read_text())


def of_manual():
    pages = [ROOT / "README.md", ROOT / "deploy/README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("store/*.md")]
    return [block for page in sorted(pages) for block in of_page(str(page.relative_to(ROOT)))]
