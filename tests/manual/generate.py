"""Writes the pages of the manual that the product's own files determine. Needs the programs in $COFFER_BIN_DIR.

    python3 tests/manual/generate.py
"""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NOTICE = "<!-- Written by tests/manual/generate.py from {}. Change that, not this page. -->"
PROCESSES = {"fe": "Frontend", "be": "Backend", "broker": "Broker"}


def helps(*command: str) -> Iterator[tuple[str, str]]:
    """The help of a command of cofferctl and of all commands below it."""
    program = Path(os.environ["COFFER_BIN_DIR"], "cofferctl")
    # The help shows the values of the variables that options read.
    text = subprocess.check_output([program, *command, "--help"], env={}, text=True)
    yield " ".join(["cofferctl", *command]), "\n".join(line.rstrip() for line in text.strip().splitlines())
    listed = re.search(r"^Commands:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL)
    for name in re.findall(r"^  (\S+)", listed[1] if listed else "", re.MULTILINE):
        if name != "help":
            yield from helps(*command, name)


def cofferctl() -> str:
    (_, top), *commands = helps()
    sections = [f"{'#' * min(len(name.split()), 3)} {name}\n\n```text\n{text}\n```" for name, text in commands]
    introduction = (
        "This page has the `--help` of every command. The package `coffer-ctl` also has it as man pages.\n"
        "[Scripts](scripts.md) explains connections, JSON output and exit codes."
    )
    return "\n\n".join(["# cofferctl", NOTICE.format("cofferctl --help"), introduction, f"```text\n{top}\n```", *sections])


def configuration() -> str:
    introduction = (
        "Each process reads one file, which its package installs in `/etc/coffer`. These are all options, with their defaults.\n"
        "[ADMIN SHOW FRONTEND CONFIG](sql/admin-show-frontend-config.md), [BACKEND CONFIG](sql/admin-show-backend-config.md) and\n"
        "[BROKER CONFIG](sql/admin-show-broker-config.md) show a running process's values, and which of them can change without a restart.\n"
        "Settings of the whole cluster are [global variables](sql/set.md)."
    )
    files = {title: (ROOT / f"deploy/config/{role}.toml").read_text().strip() for role, title in PROCESSES.items()}
    sections = [f"## {title}\n\n```toml\n{text}\n```" for title, text in files.items()]
    return "\n\n".join(["# Configuration", NOTICE.format("deploy/config"), introduction, *sections])


def alert_row(rule: str) -> str:
    def field(pattern: str) -> str:
        found = re.search(pattern, rule)
        return re.sub(r"\{\{ \$labels\.(\w+) }}", r"*\1*", found[1]) if found else ""

    cells = [f"`{rule.split()[0]}`", field(r"severity: (\w+)"), field(r"summary: (.*)"), field(r" for: (.*)") or "at once", field(r"description: (.*)")]
    return f"| {' | '.join(cells)} |"


def alerts() -> str:
    rules = (ROOT / "deploy/monitoring/alerts.yml").read_text().split("- alert: ")[1:]
    introduction = (
        "These are the Prometheus rules of [alerts.yml](../deploy/monitoring/alerts.yml), which has their thresholds.\n"
        "[Metrics](metrics.md#alerts) says how to install them. A word in italics is a label of the alert."
    )
    table = ["| alert | severity | meaning | fires after | what to do |", "|---|---|---|---|---|", *map(alert_row, rules)]
    return "\n\n".join(["# Alerts", NOTICE.format("deploy/monitoring/alerts.yml"), introduction, "\n".join(table)])


PAGES = {ROOT / f"docs/{page.__name__}.md": page for page in (cofferctl, configuration, alerts)}

if __name__ == "__main__":
    for path, page in PAGES.items():
        path.write_text(f"{page()}\n")
