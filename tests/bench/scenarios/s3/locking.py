"""A bucket with Object Lock: versions, delete markers and retention. Nobody may bypass a lock."""

import calendar
import itertools
import time
from http import HTTPStatus
from xml.sax.saxutils import escape

from .api import Api, Request, Response, document, error, iso_time, texts
from .bucket import Bucket, Lock, Object


class Marker(Object):
    """A delete marker."""


def is_locked(one: Object) -> bool:
    return one.lock is not None and one.lock.until_s > time.time()


class LockingApi(Api):
    """`bucket` has the current versions."""

    def __init__(self, bucket: Bucket) -> None:
        super().__init__(bucket)
        self.version_ids = itertools.count(1)
        # The other versions and the markers of each key, oldest first, and those keys in order.
        self.hidden: dict[str, list[Object]] = {}
        self.hidden_keys = Bucket()

    def hide(self, one: Object) -> None:
        self.hidden.setdefault(one.key, []).append(one)
        self.hidden_keys.put(one)

    def versions(self, key: str) -> list[Object]:
        """Oldest first."""
        current = self.bucket.objects.get(key)
        return self.hidden.get(key, []) + ([current] if current else [])

    def store(self, new: Object) -> None:
        if old := self.bucket.objects.get(new.key):
            self.hide(old)
        new.version = next(self.version_ids)
        self.bucket.put(new)

    def remove(self, key: str) -> Object | None:
        if old := self.bucket.delete(key):
            self.hide(old)
        self.hide(Marker(key, b"", version=next(self.version_ids)))
        return old

    def shorten_locks(self, seconds: int, ending_within_s: float = float("inf")) -> None:
        """Stands in for the passing of time."""
        limit_s = time.time() + ending_within_s
        for one in list(self.bucket.objects.values()):
            if one.lock and one.lock.until_s <= limit_s:
                one.lock = Lock(one.lock.mode, one.lock.until_s - seconds)

    def on_bucket(self, request: Request) -> Response | None:
        match request.method, sorted(request.query):
            case "GET", ["prefix", "versions"]:
                return self.list_versions(request.query["prefix"])
            case "GET", ["versioning"]:
                return document("VersioningConfiguration", "<Status>Enabled</Status>")
            case "GET", ["object-lock"]:
                return document("ObjectLockConfiguration", "<ObjectLockEnabled>Enabled</ObjectLockEnabled>")
            case "POST", ["delete"] if texts(request.body, "VersionId"):
                return None
        return super().on_bucket(request)

    def on_object(self, request: Request) -> Response | None:
        match request.method, sorted(request.query):
            case "GET" | "PUT", ["retention"]:
                if not (found := self.bucket.objects.get(request.key)):
                    return error(HTTPStatus.NOT_FOUND, "NoSuchKey")
                return self.get_retention(found) if request.method == "GET" else self.put_retention(found, request.body)
            case "GET" | "HEAD" | "DELETE", ["versionId"]:
                return self.on_version(request)
            case "PUT" | "POST", _ if "x-amz-object-lock-mode" in request.headers:
                return None
        return super().on_object(request)

    def read(self, request: Request, found: Object) -> Response:
        response, headers = super().read(request, found), {"x-amz-version-id": f"v{found.version}"}
        if found.lock:
            headers |= {"x-amz-object-lock-mode": found.lock.mode, "x-amz-object-lock-retain-until-date": iso_time(found.lock.until_s)}
        return response._replace(headers={**response.headers, **headers})

    def get_retention(self, found: Object) -> Response:
        if not found.lock:
            return error(HTTPStatus.NOT_FOUND, "NoSuchObjectLockConfiguration")
        return document("Retention", f"<Mode>{found.lock.mode}</Mode><RetainUntilDate>{iso_time(found.lock.until_s)}</RetainUntilDate>")

    def put_retention(self, found: Object, body: bytes) -> Response:
        [mode], [date] = texts(body, "Mode"), texts(body, "RetainUntilDate")
        new = Lock(mode, calendar.timegm(time.strptime(date[:19], "%Y-%m-%dT%H:%M:%S")))
        if new.until_s <= time.time():
            return error(HTTPStatus.BAD_REQUEST, "InvalidArgument")
        if found.lock and is_locked(found) and (new.until_s < found.lock.until_s or new.mode != found.lock.mode):
            return error(HTTPStatus.FORBIDDEN, "AccessDenied")
        found.lock = new
        return Response()

    def on_version(self, request: Request) -> Response:
        versions = self.versions(request.key)
        found = next((one for one in versions if f"v{one.version}" == request.query["versionId"]), None)
        if not found:
            return error(HTTPStatus.NOT_FOUND, "NoSuchVersion")
        if request.method != "DELETE":
            return error(HTTPStatus.METHOD_NOT_ALLOWED, "MethodNotAllowed") if isinstance(found, Marker) else self.read(request, found)
        if is_locked(found):
            return error(HTTPStatus.FORBIDDEN, "AccessDenied")
        left = [one for one in versions if one is not found]
        if left and not isinstance(left[-1], Marker):
            self.bucket.put(left.pop())
        else:
            self.bucket.delete(request.key)
        if left:
            self.hidden[request.key] = left
        elif self.hidden.pop(request.key, None):
            self.hidden_keys.delete(request.key)
        return Response(HTTPStatus.NO_CONTENT)

    def list_versions(self, prefix: str) -> Response:
        """Always one page."""
        entries = []
        for key in sorted({one.key for keys in (self.bucket, self.hidden_keys) for one in keys.below(prefix)}):
            for number, one in enumerate(reversed(self.versions(key))):
                tag = "DeleteMarker" if isinstance(one, Marker) else "Version"
                entries.append(
                    f"<{tag}><Key>{escape(key)}</Key><VersionId>v{one.version}</VersionId>"
                    f"<IsLatest>{'false' if number else 'true'}</IsLatest><LastModified>{iso_time(one.modified_s)}</LastModified></{tag}>"
                )
        return document("ListVersionsResult", "<IsTruncated>false</IsTruncated>" + "".join(entries))
