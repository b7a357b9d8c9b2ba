"""The S3 operations, in path style. Signatures are not checked."""

import base64
import email.utils
import functools
import itertools
import re
import time
from collections import Counter
from collections.abc import Mapping
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from .bucket import Bucket, Object

PAGE_KEYS = 1000
LISTING_PARAMETERS = {"list-type", "prefix", "delimiter", "start-after", "continuation-token", "max-keys"}


class Request(NamedTuple):
    method: str
    # Empty for a request to the bucket.
    key: str
    query: dict[str, str]
    # By name in lower case.
    headers: dict[str, str]
    body: bytes = b""


class Response(NamedTuple):
    status: HTTPStatus = HTTPStatus.OK
    body: bytes = b""
    headers: Mapping[str, str] = {}


def parse_head(head: str) -> Request:
    first, *lines = head.split("\r\n")
    method, target, _ = first.split(" ")
    path, _, query = target.partition("?")
    parameters = dict(parse_qsl(query, keep_blank_values=True))
    # The SDK's name of the operation.
    parameters.pop("x-id", None)
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    return Request(method, unquote(path[1:].partition("/")[2]), parameters, headers)


def document(root: str, content: str = "", status: HTTPStatus = HTTPStatus.OK) -> Response:
    text = f'<?xml version="1.0" encoding="UTF-8"?>\n<{root}>{content}</{root}>'
    return Response(status, text.encode(), {"Content-Type": "application/xml"})


def error(status: HTTPStatus, code: str) -> Response:
    return document("Error", f"<Code>{code}</Code><Message>{code}</Message>", status)


def texts(body: bytes, tag: str) -> list[str]:
    return [element.text or "" for element in ElementTree.fromstring(body).iterfind(f".//{{*}}{tag}")]


@functools.cache
def iso_time(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(seconds))


def listed(entry: Object | str) -> str:
    if isinstance(entry, str):
        return f"<CommonPrefixes><Prefix>{escape(entry)}</Prefix></CommonPrefixes>"
    entry.listing_xml = entry.listing_xml or (
        f"<Contents><Key>{escape(entry.key)}</Key><LastModified>{iso_time(entry.modified_s)}</LastModified>"
        f"<ETag>{entry.etag}</ETag><Size>{len(entry.body)}</Size><StorageClass>STANDARD</StorageClass></Contents>"
    )
    return entry.listing_xml


class Api:
    """An unversioned bucket."""

    def __init__(self, bucket: Bucket) -> None:
        self.bucket = bucket
        # The parts of each unfinished multipart upload, by number.
        self.uploads: dict[str, dict[int, bytes]] = {}
        self.upload_ids = itertools.count(1)
        # How many omitted objects would have been "read", "listed" and "deleted" with those that represent them.
        self.omitted: Counter[str] = Counter()
        # The folders of the segments whose omitted records do not count as read.
        self.unscaled: set[str] = set()

    def store(self, new: Object) -> None:
        self.bucket.put(new)

    def remove(self, key: str) -> Object | None:
        return self.bucket.delete(key)

    def answer(self, request: Request) -> Response:
        """Answers 501 to whatever is not simulated."""
        is_framed = "transfer-encoding" in request.headers or "aws-chunked" in request.headers.get("content-encoding", "")
        response = None if is_framed else self.on_object(request) if request.key else self.on_bucket(request)
        return response or error(HTTPStatus.NOT_IMPLEMENTED, "NotImplemented")

    def on_bucket(self, request: Request) -> Response | None:
        match request.method, sorted(request.query):
            case "GET", names if request.query.get("list-type") == "2" and LISTING_PARAMETERS.issuperset(names):
                return self.list_objects(request.query)
            case "GET", names if "uploads" in names:
                # Clients look only for uploads that were abandoned days ago.
                return document("ListMultipartUploadsResult", "<IsTruncated>false</IsTruncated>")
            case "GET", ["versioning"]:
                return document("VersioningConfiguration")
            case "GET", ["object-lock"]:
                return error(HTTPStatus.NOT_FOUND, "ObjectLockConfigurationNotFoundError")
            case "HEAD", []:
                return Response()
            case "POST", ["delete"]:
                return self.delete_many(request.body)
        return None

    def on_object(self, request: Request) -> Response | None:
        match request.method, sorted(request.query):
            case "GET" | "HEAD", []:
                return self.get(request)
            case "PUT", [] if "x-amz-copy-source" in request.headers:
                return self.copy(request)
            case "PUT", []:
                return self.put(request, request.body)
            case "DELETE", []:
                self.remove(request.key)
                return Response(HTTPStatus.NO_CONTENT)
            case "POST", ["uploads"]:
                self.uploads[upload := str(next(self.upload_ids))] = {}
                return document("InitiateMultipartUploadResult", f"<UploadId>{upload}</UploadId>")
            case ("PUT", ["partNumber", "uploadId"]) | ("POST" | "DELETE", ["uploadId"]):
                return self.on_upload(request)
            case "GET" | "PUT", ["retention"]:
                return error(HTTPStatus.BAD_REQUEST, "InvalidRequest")
        return None

    def list_objects(self, query: dict[str, str]) -> Response:
        after = base64.urlsafe_b64decode(query.get("continuation-token", "")).decode() or query.get("start-after", "")
        limit = min(PAGE_KEYS, int(query.get("max-keys", PAGE_KEYS)))
        entries, last = self.bucket.page(query.get("prefix", ""), query.get("delimiter", ""), after, limit)
        omitted = sum(entry.omitted for entry in entries if not isinstance(entry, str))
        if after or len(entries) + omitted > limit:
            self.omitted["listed"] += omitted
        content = f"<KeyCount>{len(entries)}</KeyCount><IsTruncated>{'true' if last else 'false'}</IsTruncated>"
        if last:
            content += f"<NextContinuationToken>{base64.urlsafe_b64encode(last.encode()).decode()}</NextContinuationToken>"
        return document("ListBucketResult", content + "".join(map(listed, entries)))

    def get(self, request: Request) -> Response:
        if not (found := self.bucket.objects.get(request.key)):
            return error(HTTPStatus.NOT_FOUND, "NoSuchKey")
        return self.read(request, found)

    def read(self, request: Request, found: Object) -> Response:
        if found.omitted and request.key.partition("/records/")[0] not in self.unscaled:
            self.omitted["read"] += found.omitted
        headers = {"ETag": found.etag, "Last-Modified": email.utils.formatdate(found.modified_s, usegmt=True)}
        if not (wanted := re.fullmatch(r"bytes=(\d*)-(\d*)", request.headers.get("range", ""))):
            return Response(body=found.body, headers=headers)
        size, (first, last) = len(found.body), wanted.groups()
        start, end = (int(first), min(size, int(last or size) + 1)) if first else (max(0, size - int(last)), size)
        if start >= end:
            return error(HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE, "InvalidRange")
        headers["Content-Range"] = f"bytes {start}-{end - 1}/{size}"
        return Response(HTTPStatus.PARTIAL_CONTENT, found.body[start:end], headers)

    def put(self, request: Request, body: bytes) -> Response:
        if request.headers.get("if-none-match") == "*" and request.key in self.bucket.objects:
            return error(HTTPStatus.PRECONDITION_FAILED, "PreconditionFailed")
        self.store(new := Object(request.key, body))
        return Response(headers={"ETag": new.etag})

    def copy(self, request: Request) -> Response:
        source = unquote(request.headers["x-amz-copy-source"]).lstrip("/").partition("/")[2]
        if not (found := self.bucket.objects.get(source)):
            return error(HTTPStatus.NOT_FOUND, "NoSuchKey")
        self.store(Object(request.key, found.body))
        return document("CopyObjectResult", f"<ETag>{found.etag}</ETag>")

    def delete_many(self, body: bytes) -> Response:
        keys = texts(body, "Key")
        if len(keys) > PAGE_KEYS:
            return error(HTTPStatus.BAD_REQUEST, "MalformedXML")
        for key in keys:
            if old := self.remove(key):
                self.omitted["deleted"] += old.omitted
        reported = [] if texts(body, "Quiet") == ["true"] else keys
        return document("DeleteResult", "".join(f"<Deleted><Key>{escape(key)}</Key></Deleted>" for key in reported))

    def on_upload(self, request: Request) -> Response:
        upload = request.query["uploadId"]
        if (parts := self.uploads.get(upload)) is None:
            return error(HTTPStatus.NOT_FOUND, "NoSuchUpload")
        if request.method == "PUT":
            parts[int(request.query["partNumber"])] = request.body
            return Response(headers={"ETag": Object(request.key, request.body).etag})
        if request.method == "DELETE":
            del self.uploads[upload]
            return Response(HTTPStatus.NO_CONTENT)
        stored = self.put(request, b"".join(parts[int(number)] for number in texts(request.body, "PartNumber")))
        if stored.status != HTTPStatus.OK:
            return stored
        del self.uploads[upload]
        return document("CompleteMultipartUploadResult", f"<ETag>{stored.headers['ETag']}</ETag>")
