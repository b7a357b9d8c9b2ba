"""Open-loop requests: they arrive at random whether or not earlier ones were answered."""

import contextlib
import itertools
import math
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor

# Per kind of request. Further requests queue, which counts as latency.
CLIENTS = 16


def percentile(values: list[float], percent: int) -> float:
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1]


class Traffic:
    """One kind of request. The action gets the request's number."""

    def __init__(self, action: Callable[[int], None], seed: int) -> None:
        self.action, self.random, self.numbers = action, random.Random(seed), itertools.count()
        self.clients = ThreadPoolExecutor(CLIENTS)
        self.sent: list[Future[float]] = []

    def connect(self, log_in: Callable[[], None]) -> None:
        """Calls `log_in` on every client's thread."""
        everyone = threading.Barrier(CLIENTS)

        def join(_: int) -> None:
            everyone.wait()
            log_in()

        list(self.clients.map(join, range(CLIENTS)))

    def request(self, due: float) -> float:
        self.action(next(self.numbers))
        return time.monotonic() - due

    @contextlib.contextmanager
    def running(self, per_second: float) -> Iterator[None]:
        stop = threading.Event()

        def send() -> None:
            due = time.monotonic() + self.random.expovariate(per_second)
            while not stop.wait(max(0, due - time.monotonic())):
                self.sent.append(self.clients.submit(self.request, due))
                due += self.random.expovariate(per_second)

        sender = threading.Thread(target=send)
        sender.start()
        try:
            yield
        finally:
            stop.set()
            sender.join()

    def take_latencies(self) -> list[float]:
        """Waits for every answer. Seconds count from when a request was due, and a failed request raises its error."""
        sent, self.sent = self.sent, []
        return [request.result() for request in sent]

    def close(self) -> None:
        self.clients.shutdown(wait=False, cancel_futures=True)
