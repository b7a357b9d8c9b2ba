"""Counts requests by operation and kind of repository object, and writes the trace."""

import re
import time
from collections import Counter
from http import HTTPStatus
from typing import TextIO

from .api import Request, Response

# Patterns for a path below the repository's folder. The first match names the kind.
KINDS = {
    "guard": r"__ss_[^/]+/__manifest_[^.]+\.4294967295\.",
    "manifest": r"__ss_[^/]+/__manifest_",
    "meta": r"__ss_[^/]+/__meta_",
    "info": r"__ss_[^/]+/__info_",
    "drop marker": r"__ss_[^/]+/__drop_",
    "log": r"__coffer_repository_\.log",
    "index batch": r"__coffer_repository_\.index/.",
    "promise marker": r"__coffer_repository_\.promised/.",
    "verification state": r"__coffer_repository_\.verified/.",
    "clock probe": r"leases/clock-",
    "lease": r"leases/.",
    "intent": r"deleting/.",
    "health record": r"verification/.",
    "hold": r"holds/.*[^/]$",
    "pack": r"packs/[^/]+/../.",
    "record": r"archive/[^/]+/records/.",
    "archive pack": r"archive/[^/]+/packs/../.",
}
KIND = re.compile("|".join(f"({pattern})" for pattern in KINDS.values()))
KIND_NAMES = list(KINDS)
REPOSITORY = re.compile(r"^.*?__coffer_repository_[^/.]+/?")
# Labels, hashes, ids and numbers.
VARIABLE = re.compile(r"(?<=__ss_)[^/]+|(?<=^holds/)[^/]+|[0-9a-f]{16,}|(?<=/)[0-9a-f]{2}(?=/|$)|\d+")


def kind(path: str) -> str:
    """The kind of an object. A folder or an unknown object is named by its path, with `*` for the variable parts."""
    found = KIND.match(path)
    return KIND_NAMES[found.lastindex - 1] if found and found.lastindex else VARIABLE.sub("*", path) or "/"


def describe(request: Request) -> tuple[str, str]:
    """The operation and the path below the repository's folder."""
    path = REPOSITORY.sub("", request.key or request.query.get("prefix", ""))
    if "list-type" in request.query:
        return "LIST" if "delimiter" in request.query else "LIST-ALL", path
    if "versions" in request.query:
        return "LIST-VERSIONS", path
    return "?".join([request.method, *sorted(request.query.keys() - {"prefix"})]), path


class Log:
    def __init__(self, trace: TextIO | None) -> None:
        self.trace, self.begun = trace, time.monotonic()
        self.phase = "setup"
        self.counts: Counter[str] = Counter()
        # Requests that the server does not simulate, or failed on.
        self.failures: list[str] = []

    def begin(self, phase: str) -> Counter[str]:
        """Returns the counter of the new phase."""
        self.phase, self.counts = phase, Counter()
        return self.counts

    def record(self, arrived: float, request: Request, response: Response) -> None:
        operation, path = describe(request)
        what = kind(path)
        self.counts[f"{operation} {what}"] += 1
        if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            self.failures.append(f"{operation} {path}")
        if self.trace:
            size = len(request.body) + len(response.body) * (request.method != "HEAD")
            detail = request.headers.get("range") or ("next page" if "continuation-token" in request.query else "")
            fields = (f"{arrived - self.begun:.4f}", self.phase, operation, what, response.status.value, size, path, detail)
            print(*fields, sep="\t", file=self.trace)
