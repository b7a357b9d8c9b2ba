"""Writes one section's result into the two pages, the data file and the chart, and leaves the other sections as they are."""

import re
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

import chart
import data
import layout
import memory
import tables
from headlines import HEADLINES
from sections import Section

SUMMARY, DETAILS = "benchmarks.md", "benchmark-details.md"
# The details page names one machine in this sentence. Blocks name theirs only if it is another.
USUAL_MACHINE = "The machine has {}, unless a block names another."
PLACES = {"": "", "local": " on a local directory", "s3": " on S3 over HTTPS", "s3-http": " on S3 over HTTP", "hdfs": " on HDFS"}


@dataclass
class Result:
    command: str
    # The part of the command that differs from the section's.
    options: str
    commit: str
    profile: str
    hardware: str
    error: str


def replace(page: Path, pattern: str, text: str) -> None:
    content, count = re.subn(pattern, lambda _: text, page.read_text(), flags=re.MULTILINE)
    if count != 1:
        raise LookupError(f"{page} must have exactly one match of {pattern}")
    page.write_text(content)


def write_headline(docs: Path, name: str, result: Result, found: list[tables.Table]) -> None:
    headline = HEADLINES[name]
    figures = headline.take(found)
    if not result.error and len(figures) < len(headline.figures):
        print(f"warning: {name} printed {len(figures)} of its {len(headline.figures)} headline figures", file=sys.stderr)
    measured = "<br>".join(figures) or ("failed" if result.error else "not measured")
    write_row(docs, [headline.title, measured, build_link(name, result)])


def build_link(name: str, result: Result) -> str:
    return f"[{result.commit}, {result.profile}]({DETAILS}#bench-{name})" + (f", `{result.options}`" if result.options else "")


def write_row(docs: Path, cells: list[str]) -> None:
    replace(docs / SUMMARY, rf"^\| {re.escape(cells[0])} \|.*", tables.markdown_row(cells))


def write(docs: Path, section: Section, result: Result, output: str) -> None:
    found = [] if result.error else tables.parse(output, section.only_tables)
    memory.keep_highest(found)
    measured = data.update(docs, section.name, asdict(result), found, output)
    (docs / chart.FILE).write_text(chart.draw(measured))
    if section.name in HEADLINES:
        write_headline(docs, section.name, result, found)
    hardware = re.sub(r"\(R\)| Processor @", "", result.hardware)
    is_usual_machine = USUAL_MACHINE.format(hardware) in (docs / DETAILS).read_text()
    build = f"{result.commit}, {result.profile}" + ("" if is_usual_machine else f", {hardware}")
    anchor = f'<a id="bench-{section.name}"></a>' if section.name in HEADLINES else ""
    source = f"{anchor}`{result.command}`{PLACES[section.storage]}{' failed' if result.error else ''} ({build})"
    start, end = f"<!-- bench:{section.name} -->", "<!-- /bench -->"
    block = "\n\n".join(filter(None, [f"{start}\n{source}", tables.markdown(layout.shorten(found)), end]))
    replace(docs / DETAILS, rf"{start}(?s:.*?){end}", block)
