"""How long the console's pages take with many databases and snapshots."""

import argparse
import html
import re
import time
import urllib.request

from . import meter, report, stored
from .clones import clone
from .cluster import HOST, Cluster, Site, require
from .fleet import Fleet

DATABASES = 1000
MAX_ANSWER_S = 1
CLONE_INTERVAL_S = 3600


class Browser:
    def __init__(self, cluster: Cluster) -> None:
        self.site = f"http://{HOST}:{cluster.http['fe']}"
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
        self.opener.open(f"{self.site}/login", b"user=root&password=").close()
        self.slowest_s = 0.0

    def load(self, path: str) -> tuple[str, float]:
        """Reloads placeholders as a browser does. Returns the complete page, and the seconds until it came."""
        begun = time.monotonic()
        while True:
            asked = time.monotonic()
            with self.opener.open(self.site + path) as reply:
                text, refresh = reply.read().decode(), reply.headers["Refresh"]
            self.slowest_s = max(self.slowest_s, time.monotonic() - asked)
            if not refresh:
                return text, time.monotonic() - begun
            path = refresh.split("url=")[1]

    def measure(self, name: str, path: str, expected: str) -> str:
        (_, first_s), (text, second_s) = self.load(path), self.load(path)
        require(expected in text, f"{path} does not show {expected!r}")
        report.figure(name, f"{first_s:.1f} s, then {second_s:.1f} s")
        return text


def run(site: Site, args: argparse.Namespace) -> None:
    databases = args.databases or DATABASES
    each = max(max(args.snapshots) // databases, 1)
    print(f"== console: time until a page is complete at its first and second visit, with {databases:,} databases, "
          f"{databases * each:,} snapshots and {args.delay} ms per request")
    with meter.start(site, args) as storage, storage.cluster() as cluster:
        storage.attach(cluster)
        Fleet(cluster, databases).start_schedule(each)
        for info in stored.infos(storage.bucket):
            for age in range(1, each if info["database"] else 1):
                clone(storage.bucket, info, age * CLONE_INTERVAL_S)
        storage.settle(cluster)
        browser = Browser(cluster)
        browser.measure("overview", "/", "Yes.")
        timeline = browser.measure("timeline", "/timeline?database=shop_0", "Stored bytes")
        link = re.findall(r'href="(/moment[^"]*)"', timeline)[0]
        browser.measure("moment", html.unescape(link), "Review restore")
        browser.measure("repository", "/repository?name=safe", "Logical size")
        browser.measure("log", "/log?repository=safe", "BACKUP")
        browser.measure("jobs", "/jobs", "FINISHED")
        browser.measure("schedules", "/schedules", "always")
        browser.measure("undo", "/undo", "Recycle bin")
        report.at_most("slowest answer, placeholders included", browser.slowest_s, MAX_ANSWER_S, " s", 2)
