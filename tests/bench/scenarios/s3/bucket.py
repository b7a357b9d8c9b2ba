"""The objects of the bucket, sorted by key."""

import bisect
import hashlib
import sys
import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

# Sorts after every character of a key.
LAST_CHARACTER = "\U0010ffff"
CHUNK_KEYS = 1000


class Lock(NamedTuple):
    mode: str
    until_s: int


@dataclass(slots=True)
class Object:
    key: str
    body: bytes
    # Whole seconds since 1970, as on S3.
    modified_s: int = field(default_factory=lambda: int(time.time()))
    # On the monotonic clock.
    stored_at: float = field(default_factory=time.monotonic)
    # How many similar objects a generator has left out in favour of this one.
    omitted: int = 0
    # Only in a bucket with Object Lock.
    version: int = 0
    lock: Lock | None = None
    # Caches, empty until first used.
    md5: str = ""
    listing_xml: str = ""

    @property
    def etag(self) -> str:
        self.md5 = self.md5 or hashlib.md5(self.body, usedforsecurity=False).hexdigest()
        return f'"{self.md5}"'


class Bucket:
    """Safe to use from several threads. The keys are in chunks, so that a change moves only a few of them."""

    def __init__(self) -> None:
        self.objects: dict[str, Object] = {}
        self.chunks: list[list[str]] = [[]]
        # The lower bound of each chunk but the first.
        self.bounds: list[str] = []
        self.lock = threading.Lock()

    def put(self, new: Object) -> None:
        with self.lock:
            if new.key not in self.objects:
                number = bisect.bisect_right(self.bounds, new.key)
                bisect.insort(chunk := self.chunks[number], new.key)
                if len(chunk) >= 2 * CHUNK_KEYS:
                    self.chunks[number : number + 1] = chunk[:CHUNK_KEYS], chunk[CHUNK_KEYS:]
                    self.bounds.insert(number, chunk[CHUNK_KEYS])
            self.objects[new.key] = new

    def put_all(self, objects: Iterable[Object]) -> None:
        """Sorts the whole bucket once."""
        with self.lock:
            self.objects.update((new.key, new) for new in objects)
            keys = sorted(self.objects)
            self.chunks = [keys[at : at + CHUNK_KEYS] for at in range(0, len(keys), CHUNK_KEYS)] or [[]]
            self.bounds = keys[CHUNK_KEYS::CHUNK_KEYS]

    def delete(self, key: str) -> Object | None:
        with self.lock:
            if old := self.objects.pop(key, None):
                chunk = self.chunks[bisect.bisect_right(self.bounds, key)]
                del chunk[bisect.bisect_left(chunk, key)]
            return old

    def below(self, prefix: str) -> list[Object]:
        return [entry for entry in self.page(prefix, "", "", sys.maxsize)[0] if isinstance(entry, Object)]

    def folders(self, prefix: str) -> set[str]:
        """The rest of the names of the folders that start with the prefix."""
        return {entry[len(prefix) : -1] for entry in self.page(prefix, "/", "", sys.maxsize)[0] if isinstance(entry, str)}

    def page(self, prefix: str, delimiter: str, after: str, limit: int) -> tuple[list[Object | str], str]:
        """Up to `limit` objects and common prefixes, and the `after` of the next page, which is empty on the last."""
        entries: list[Object | str] = []
        start, end = max(prefix, after + "\0"), prefix + LAST_CHARACTER
        with self.lock:
            for number in range(bisect.bisect_right(self.bounds, start), bisect.bisect_right(self.bounds, end) + 1):
                chunk = self.chunks[number]
                if not chunk or chunk[-1] < start:
                    continue
                at, stop = bisect.bisect_left(chunk, start), bisect.bisect_left(chunk, end)
                while at < stop:
                    if len(entries) == limit:
                        return entries, after if entries else ""
                    if delimiter and (cut := chunk[at].find(delimiter, len(prefix))) >= 0:
                        entries.append(folder := chunk[at][: cut + len(delimiter)])
                        start = after = folder + LAST_CHARACTER
                        at = bisect.bisect_left(chunk, start, at)
                    else:
                        keys = chunk[at : at + 1 if delimiter else min(stop, at + limit - len(entries))]
                        entries += map(self.objects.__getitem__, keys)
                        at, after = at + len(keys), keys[-1]
        return entries, ""
