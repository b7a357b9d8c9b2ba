"""A logged-in visitor of the web console."""

import time
import urllib.request

from launcher import HOST

from .cluster import Cluster


class Browser:
    def __init__(self, cluster: Cluster) -> None:
        self.site = f"http://{HOST}:{cluster.http['fe']}"
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
        self.opener.open(f"{self.site}/login", b"user=root&password=").close()

    def load(self, path: str) -> tuple[str, float]:
        """Reloads placeholders as a browser does. Returns the complete page, and the seconds until it came."""
        begun = time.monotonic()
        while True:
            with self.opener.open(self.site + path) as reply:
                text, refresh = reply.read().decode(), reply.headers["Refresh"]
            if not refresh:
                return text, time.monotonic() - begun
            path = refresh.split("url=")[1]
