"""HTTP/1.1 with keep-alive on the loopback interface, in a thread of its own."""

import asyncio
import contextlib
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from http import HTTPStatus
from typing import cast

from .api import Api, Request, Response, error, parse_head
from .bucket import Bucket

HOST = "127.0.0.1"
BACKLOG = 4096
END_OF_HEAD = b"\r\n\r\n"

# Takes the monotonic time at which a request arrived, the request and its response.
Observer = Callable[[float, Request, Response], None]


class Server:
    """A request takes effect and is answered `delay_s` times its `weight` after it has arrived."""

    def __init__(self, observer: Observer) -> None:
        self.bucket, self.observer = Bucket(), observer
        self.api = Api(self.bucket)
        self.endpoint = ""
        self.delay_s = 0.0
        self.weight: Callable[[Request], float] = lambda _: 1
        self.last_arrival = time.monotonic()
        self.connections: set[asyncio.Transport] = set()

    def answer(self, transport: asyncio.Transport, arrived: float, request: Request) -> None:
        try:
            response = self.api.answer(request)
        except (LookupError, ValueError, SyntaxError):
            traceback.print_exc()
            response = error(HTTPStatus.INTERNAL_SERVER_ERROR, "InternalError")
        self.observer(arrived, request, response)
        status, body, headers = response
        fields = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        head = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Length: {len(body)}\r\n{fields}\r\n".encode()
        if not transport.is_closing():
            transport.write(head if request.method == "HEAD" else head + body)


class Connection(asyncio.Protocol):
    def __init__(self, server: Server) -> None:
        self.server, self.buffer = server, bytearray()
        # The request whose body is being received.
        self.request: Request | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.server.connections.add(self.transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.server.connections.discard(self.transport)

    def data_received(self, data: bytes) -> None:
        self.buffer += data
        while request := self.take_request():
            self.server.last_arrival = arrived = time.monotonic()
            delay_s = self.server.delay_s * self.server.weight(request)
            asyncio.get_running_loop().call_later(delay_s, self.server.answer, self.transport, arrived, request)

    def take_request(self) -> Request | None:
        if not self.request:
            if (end := self.buffer.find(END_OF_HEAD)) < 0:
                return None
            self.request = parse_head(self.buffer[:end].decode())
            del self.buffer[: end + len(END_OF_HEAD)]
            if self.request.headers.get("expect") == "100-continue":
                self.transport.write(b"HTTP/1.1 100 Continue" + END_OF_HEAD)
        length = int(self.request.headers.get("content-length", 0))
        if len(self.buffer) < length:
            return None
        request, self.request = self.request._replace(body=bytes(self.buffer[:length])), None
        del self.buffer[:length]
        return request


@contextlib.contextmanager
def serve(observer: Observer) -> Iterator[Server]:
    server, loop = Server(observer), asyncio.new_event_loop()
    listener = loop.run_until_complete(loop.create_server(lambda: Connection(server), HOST, 0, backlog=BACKLOG))
    server.endpoint = f"http://{HOST}:{listener.sockets[0].getsockname()[1]}"
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield server
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        listener.close()
        for transport in list(server.connections):
            transport.abort()
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()
