"""Site C's figures at each scale, and their extrapolation to the full size."""

from typing import NamedTuple

from . import report

MAX_ONE_ROW_GROWTH = 1.5
ONE_ROW = "one-row, requests without listing pages and verified packs"


class Figure(NamedTuple):
    value: float
    unit: str
    digits: int
    # The target at the full size.
    limit: float | None
    # False for a ratio, which is not extrapolated.
    grows: bool

    def show(self, name: str, is_judged: bool) -> None:
        if self.limit and is_judged:
            report.at_most(name, self.value, self.limit, self.unit, self.digits)
        else:
            report.figure(name, f"{self.value:,.{self.digits}f}{self.unit}")


class Figures:
    def __init__(self, scale: int) -> None:
        self.scale, self.all = scale, dict[str, Figure]()

    def add(self, name: str, value: float, unit: str = "", digits: int = 0, limit: float | None = None, grows: bool = True) -> None:
        self.all[name] = figure = Figure(value, unit, digits, limit, grows)
        figure.show(name, is_judged=self.scale == 1 or not grows)


def extrapolate(small: Figures, large: Figures) -> None:
    """Along the line through both measurements. A figure that has fallen is taken to be constant."""
    print(f"== aged: site C at its full size, from 1/{small.scale} and 1/{large.scale}", flush=True)
    if ONE_ROW in large.all:
        name = f"{ONE_ROW}, growth at {small.scale / large.scale:g} x the packs (measured)"
        report.at_most(name, large.all[ONE_ROW].value / small.all[ONE_ROW].value, MAX_ONE_ROW_GROWTH, digits=2)
    steps = (1 - 1 / large.scale) / (1 / large.scale - 1 / small.scale)
    for name, figure in large.all.items():
        if figure.grows and large.scale > 1:
            value = figure.value + max(0, figure.value - small.all[name].value) * steps
            figure._replace(value=value).show(f"{name} (extrapolated)", is_judged=True)
