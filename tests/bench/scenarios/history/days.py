"""Site C's table: one partition per day. Each hour adds one row, and so one file, to every tablet of the newest."""

import functools
import io
import itertools
import struct
from collections.abc import Sequence
from dataclasses import dataclass

import pyarrow
import pyarrow.parquet

from .encoding import FIRST_VERSION, PLACEHOLDER, Json
from .image import crc32c

DATABASE, TABLE = "shop", "facts"
COLUMNS = ("part", "k", "written")
# The day, the key that selects the tablet, and the hour.
Row = tuple[int, int, int]
PLACEHOLDERS = (PLACEHOLDER, PLACEHOLDER + 1, PLACEHOLDER + 2)


def parquet(rows: Sequence[Row]) -> bytes:
    schema = pyarrow.schema([(name, pyarrow.int64(), False) for name in COLUMNS])
    table, out = pyarrow.table(list(zip(*rows)), schema=schema), io.BytesIO()
    pyarrow.parquet.write_table(table, out, compression="none", use_dictionary=False, write_statistics=False, store_schema=False)
    return out.getvalue()


@functools.cache
def template() -> struct.Struct:
    """Splits a file with one row into its values and the bytes around them."""
    starts = [template_file().index(struct.pack("<q", value)) for value in PLACEHOLDERS]
    gaps = [end - start for start, end in zip([0, *(at + 8 for at in starts)], [*starts, len(template_file())])]
    return struct.Struct("<" + "q".join(f"{gap}s" for gap in gaps))


@functools.cache
def template_file() -> bytes:
    return parquet([PLACEHOLDERS])


def one_row(row: Row) -> bytes:
    """Much faster than `parquet`."""
    pieces = list(template().unpack(template_file()))
    pieces[1::2] = row
    return template().pack(*pieces)


@dataclass(frozen=True)
class Days:
    """Hours and days count from the table's first load."""

    buckets: int
    hourly_packs: float
    # The hour of the seed, which is the last of its day.
    seed_hour: int
    kept: int
    hours_per_day: int

    @functools.cached_property
    def keys(self) -> list[int]:
        """One for each bucket."""
        found: dict[int, int] = {}
        candidates = itertools.count(1)
        while len(found) < self.buckets:
            key = next(candidates)
            found.setdefault(crc32c(key.to_bytes(16, "little")) % self.buckets, key)
        return [found[bucket] for bucket in range(self.buckets)]

    def day(self, hour: int) -> int:
        return hour // self.hours_per_day

    def partitions(self, hour: int) -> dict[int, range]:
        """The days that the table has after this hour's load, each with its hours so far."""
        days = range(max(0, self.day(hour) + 1 - self.kept), self.day(hour) + 1)
        return {day: range(day * self.hours_per_day, min(hour + 1, (day + 1) * self.hours_per_day)) for day in days}

    def packs(self, hour: int) -> list[range]:
        """The buckets in each pack of this hour."""
        count = min(self.buckets, max(1, int((hour + 1) * self.hourly_packs) - int(hour * self.hourly_packs)))
        return [range(number * self.buckets // count, (number + 1) * self.buckets // count) for number in range(count)]

    def partition(self, day: int, hours: range, first_id: int) -> Json:
        """As in a meta. Its tablets have the ids after its own."""
        return {
            "id": first_id,
            "name": f"p{day}",
            "range": {"lower": [{"value": {"int": day}}], "upper": [{"value": {"int": day + 1}}]},
            "visible_version": FIRST_VERSION - 1 + len(hours),
            "replication_num": 1,
            "tablets": list(range(first_id + 1, first_id + 1 + self.buckets)),
            "rows": 0,
            "bytes": 0,
        }


def summary(table: Json) -> Json:
    """A table of a meta, as in an info."""
    partitions = [
        {"id": one["id"], "name": one["name"], "version": one["visible_version"], "tablets": len(one["tablets"])}
        for one in table["partitions"]
    ]
    return {"id": table["id"], "name": table["name"], "partitions": partitions}
