"""Tells the transfers of tiny packs from the requests whose cost does not depend on a pack's size."""

import contextlib
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from .history.layers import METADATA_LANES
from .s3.api import Request, Response
from .s3.server import Server

FOOTER_BYTES = 64
PACK = re.compile(r"/(?:archive/[^/]+/packs|packs/[^/]+)/(..)/[0-9a-f]{32}(a?)$")


def is_metadata_pack(key: str) -> bool:
    found = PACK.search(key)
    return bool(found and found[1] in METADATA_LANES and not found[2])


def is_data_pack(key: str) -> bool:
    return bool(PACK.search(key)) and not is_metadata_pack(key)


def is_transfer(request: Request) -> bool:
    """Whether it writes a data pack, or reads more of one than its footer."""
    if request.method not in ("GET", "PUT") or request.query or not is_data_pack(request.key):
        return False
    first, _, last = request.headers.get("range", "bytes=0-").removeprefix("bytes=").partition("-")
    return not last or (int(last) + 1 - int(first) if first else int(last)) > FOOTER_BYTES


def weigh(server: Server, page_weight: float) -> None:
    """A listing page takes so many times as long as other requests, and a transfer no time."""
    server.weight = lambda request: page_weight if "list-type" in request.query else 0 if is_transfer(request) else 1


@dataclass
class Traffic:
    # Bytes read from manifest parts and their layers.
    manifest_bytes: int = 0
    # Bytes transferred by data pack.
    read: Counter[str] = field(default_factory=Counter)
    written: Counter[str] = field(default_factory=Counter)

    def add(self, request: Request, response: Response) -> None:
        if is_transfer(request):
            if request.method == "GET":
                self.read[request.key] += len(response.body)
            else:
                self.written[request.key] += len(request.body)
        elif request.method == "GET" and not request.query and ("/__manifest_" in request.key or is_metadata_pack(request.key)):
            self.manifest_bytes += len(response.body)


@contextlib.contextmanager
def watch(server: Server) -> Iterator[Traffic]:
    traffic, log = Traffic(), server.observer

    def observe(arrived: float, request: Request, response: Response) -> None:
        log(arrived, request, response)
        traffic.add(request, response)

    server.observer = observe
    try:
        yield traffic
    finally:
        server.observer = log
