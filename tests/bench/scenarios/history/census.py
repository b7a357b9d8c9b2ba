"""Describes a history in terms that do not depend on ids and times, so that a generated one can be compared with a real one."""

import json
from collections import Counter
from collections.abc import Iterator

from .. import stored
from ..s3.bucket import Bucket
from ..s3.log import kind
from ..stored import ROOTS

# The number of these objects depends on timing.
BATCHED = ("log", "index batch")
# The first run builds the first. Whether the real run that both histories start from leaves end markers depends on timing.
UNCOMPARED = ("verification state", "archive/cuts/*_*")
EXPECTED_DIFFERENCES = (
    # The overwrite that ends a generated history.
    "record.changes.dropped",
    "record.changes.partitions",
    # Generated snapshots are all verified, and the generated log has only backups and copies.
    "health record.snapshots.covered_ms",
    "log.entries.databases",
    # The seed's global snapshot is older than the schedule's retention and verification.
    "meta.global.schedules.spec.properties",
)


def fields(path: str, value: object) -> Iterator[str]:
    yield path
    if isinstance(value, dict):
        for key, member in value.items():
            yield from fields(f"{path}.{'*' if key.isdigit() else key}", member)
    elif isinstance(value, list):
        for member in value:
            yield from fields(path, member)


def census(bucket: Bucket, batched: tuple[str, ...] = BATCHED) -> set[str]:
    """The number of objects of each kind in each repository, and the paths of their JSON fields."""
    found: set[str] = set()
    for name, root in ROOTS.items():
        counts: Counter[str] = Counter()
        for one in bucket.below(root):
            if (what := kind(one.key.removeprefix(root))) in UNCOMPARED:
                continue
            counts[what] += 1
            if what == "record" or one.body.startswith(b"{"):
                found.update(fields(what, stored.decode(one) if what == "record" else json.loads(one.body)))
        found.update(f"{name} has {'some' if what in batched else count} of {what}" for what, count in counts.items())
    return {fact for fact in found if not fact.startswith(EXPECTED_DIFFERENCES)}
