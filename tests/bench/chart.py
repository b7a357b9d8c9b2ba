"""Draws the transfer rates of Coffer and the other tools. The chart has its own background, so it suits any page."""

from html import escape

import layout
from data import Data, column

FILE = "benchmarks.svg"
GROUPS = {
    "s3": "S3 over HTTPS",
    "s3-direct": "S3 over HTTPS, without a broker",
    "s3-latency": "S3 over HTTPS, with latency",
    "hdfs": "HDFS",
    "local-broker": "A local directory",
}
JOBS = {"BACKUP": "up", "RESTORE": "down"}
MARGIN, PANEL, LABEL, BAR, LINE = 20, 400, 56, 250, 20
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 } .strong { font-weight: 600 }
.page { fill: #fff } .coffer { fill: #0969da } .peer { fill: #9aa4af }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .page { fill: #0d1117 } .coffer { fill: #4493f8 } .peer { fill: #6e7681 }
}
"""


def rates(data: Data, name: str, job: str) -> dict[str, str]:
    found = column(data, name, "what", "median rate")
    ours = {"Coffer": own} if (own := found.get(f"{job}, big tablets")) else {}
    return ours | {what.split(",")[0]: rate for what, rate in found.items() if what.endswith(f", {JOBS[job]}")}


def number(rate: str) -> float:
    """Reads `96.2 MB/s`, or `< 1.0 MB/s` for a tool that was stopped."""
    return float(rate.split()[-2])


def text(x: float, y: int, content: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y}" class="{style}">{escape(content)}</text>'


def bars(x: int, y: int, shown: dict[str, str], highest: float) -> list[str]:
    shapes = []
    for tool, rate in shown.items():
        y += LINE
        width, style = BAR * number(rate) / highest, "coffer" if tool == "Coffer" else "peer"
        shapes.append(text(x, y, tool))
        shapes.append(f'<rect x="{x + LABEL}" y="{y - 12}" width="{width:.1f}" height="14" rx="2" class="{style}"/>')
        shapes.append(text(x + LABEL + width + 6, y, rate))
    return shapes


def draw(data: Data) -> str:
    shapes, y = [], MARGIN + LINE // 2
    for name, title in GROUPS.items():
        panels = {job: rates(data, name, job) for job in JOBS}
        if not (highest := max((number(rate) for panel in panels.values() for rate in panel.values()), default=0)):
            continue
        shapes.append(text(MARGIN, y, title, "strong"))
        ratios = column(data, name, "ratio of times", "is")
        for at, (job, panel) in enumerate(panels.items()):
            x = MARGIN + at * PANEL
            ratio = next((value for what, value in ratios.items() if f"(the fastest) / {job}" in what), "")
            shapes.append(text(x, y + LINE, f"{job}: {ratio} x the fastest other tool{layout.tie(ratio)}" if ratio else job))
            shapes += bars(x, y + LINE, panel, highest)
        y += LINE * (3 + max(map(len, panels.values())))
    note = "Median rates; longer is faster. Each storage has its own scale. Downloads and local copies include a sync."
    shapes.append(text(MARGIN, y, note if shapes else "Not measured."))
    width, height = 2 * (MARGIN + PANEL), y + MARGIN
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img">',
        "<title>Rates of BACKUP and RESTORE beside other tools</title>",
        f"<style>{STYLE}</style>",
        '<rect width="100%" height="100%" rx="6" class="page"/>',
    ]
    return "\n".join([*head, *shapes, "</svg>\n"])
