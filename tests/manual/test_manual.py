"""Checks the manual's links in the source tree, the Debian packages and their site, its generated pages, and the recipe for
reading backups without Coffer.

Run it with the Python of the test clients, which tests/run installs: it knows which package provides a module.
The generated pages need the programs in $COFFER_BIN_DIR.
"""

import ast
import html
import importlib.metadata
import os
import re
import subprocess
import sys
import tempfile
import unittest
from collections import Counter
from functools import cache
from pathlib import Path
from urllib.parse import unquote, urlsplit

import generate

ROOT = Path(__file__).resolve().parents[2]
READER = ROOT / "tests/clients/read_repository.py"
PACKAGES = ["coffer-be", "coffer-broker", "coffer-ctl", "coffer-fe"]
CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"(`+)[^\n]*?\1")
LINK = re.compile(r"\]\(([^)\s]+)[^)]*\)")


def files(root):
    """The files below `root`, without hidden directories, build output and installed packages."""
    for folder, folders, names in os.walk(root):
        if {"CACHEDIR.TAG", "pyvenv.cfg"} & set(names):
            folders.clear()
            continue
        folders[:] = [name for name in folders if not name.startswith(".") and name != "node_modules"]
        yield from (Path(folder, name) for name in names)


def pages(root):
    return sorted(path for path in files(root) if path.suffix == ".md")


@cache
def anchors(text):
    """A page's explicit anchors, and those that GitHub derives from its headings."""
    prose = CODE_BLOCK.sub("", text)
    found, seen = set(re.findall(r'<a id="([^"]+)"', prose)), Counter()
    for heading in re.findall(r"^#+ +(.*)", prose, re.MULTILINE):
        slug = re.sub(r"[^\w -]", "", LINK.sub("", heading).strip().lower()).replace(" ", "-")
        found.add(f"{slug}-{seen[slug]}" if seen[slug] else slug)
        seen[slug] += 1
    return found


@cache
def relative_links(text):
    targets = LINK.findall(CODE_SPAN.sub("", CODE_BLOCK.sub("", text)))
    return [target for target in targets if not urlsplit(target).scheme]


def leads_somewhere(root, page, link):
    name, _, anchor = unquote(link).partition("#")
    target = Path(os.path.normpath(page.parent / name)) if name else page
    if not target.is_relative_to(root) or not target.exists():
        return False
    return not anchor or (target.suffix == ".md" and anchor in anchors(target.read_text()))


def broken_links(root):
    """The relative links of the pages below `root` that leave it, or name a missing file or heading."""
    links = ((page, link) for page in pages(root) for link in relative_links(page.read_text()))
    return [f"{page.relative_to(root)}: {link}" for page, link in links if not leads_somewhere(root, page, link)]


def broken_site_links(site):
    """The relative links in the text of the site's pages that name a missing file or heading."""
    texts = {path: path.read_text() for path in files(site) if path.suffix == ".html"}
    broken = []
    for page, text in texts.items():
        for link in re.findall(r'(?:href|src)="([^"]+)"', "".join(re.findall("<main>.*</main>", text, re.DOTALL))):
            url = urlsplit(unquote(html.unescape(link)))
            target = Path(os.path.normpath(page.parent / url.path)) if url.path else page
            if not url.scheme and not (target.exists() and (not url.fragment or f'id="{url.fragment}"' in texts.get(target, ""))):
                broken.append(f"{page.relative_to(site)}: {link}")
    return broken


class Generated(unittest.TestCase):
    def test_pages_are_current(self):
        for path, page in generate.PAGES.items():
            with self.subTest(path.name):
                self.assertEqual(path.read_text(), f"{page()}\n", "run tests/manual/generate.py")


class Links(unittest.TestCase):
    maxDiff = None

    def test_missing_files_and_headings_are_found(self):
        root = Path(self.enterContext(tempfile.TemporaryDirectory())) / "manual"
        root.mkdir()
        (root.parent / "outside.md").touch()
        (root / "b.md").write_text('# 1. `A` b?\n## Twice\n## Twice\n<a id="set"></a>\n```sh\n# comment\n```\n')
        good = ["b.md", "b.md#1-a-b", "b.md#twice-1", "b.md#set", "#own", "https://example.org/c.md"]
        bad = ["c.md", "b.md#twice-2", "b.md#comment", "#twice", "../outside.md"]
        links = " ".join(f"[`a`\nlink]({link})" for link in good + bad)
        (root / "a.md").write_text(f"# Own\n{links} `[code](d.md)`\n```\n[code](e.md)\n```\n")
        self.assertEqual(broken_links(root), [f"a.md: {link}" for link in bad])

    def test_links_in_the_source_tree(self):
        self.assertIn(ROOT / "docs/sql/backup.md", pages(ROOT))
        self.assertEqual(broken_links(ROOT), [])


class Packages(unittest.TestCase):
    """Builds the packages from stand-ins for the programs, which have no symbols to strip and need no libraries."""

    maxDiff = None

    @classmethod
    def setUpClass(cls):
        work = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        for name in ["coffer-fe", "coffer-be", "coffer-broker", "cofferctl", "coffer-bench", "strip", "dpkg-shlibdeps"]:
            (work / name).write_text("#!/bin/sh\necho shlibs:Depends=libc6\n")
            (work / name).chmod(0o755)
        command = [ROOT / "deploy/packages/build", "--bin-dir", work, "--out", work, "--fast"]
        environment = os.environ | {"PATH": f"{work}:{os.environ['PATH']}"}
        subprocess.run(command, env=environment, stdout=subprocess.DEVNULL, check=True)
        for package in work.glob("*.deb"):
            subprocess.run(["dpkg-deb", "--extract", package, work / "installed"], check=True)
        cls.doc = work / "installed/usr/share/doc"

    def test_links_stay_within_each_package(self):
        self.assertEqual(sorted(path.name for path in self.doc.iterdir()), PACKAGES)
        for package in PACKAGES:
            with self.subTest(package):
                self.assertEqual(broken_links(self.doc / package), [])

    def test_each_package_has_every_page_and_starts_with_the_deployment_guide(self):
        title = (ROOT / "deploy/README.md").read_text().splitlines()[0]
        for package in PACKAGES:
            with self.subTest(package):
                names = (page.relative_to(ROOT) for page in pages(ROOT / "docs"))
                self.assertEqual([name for name in names if not (self.doc / package / name).exists()], [])
                self.assertEqual((self.doc / package / "README.md").read_text().splitlines()[0], title)

    def test_the_site_has_every_page_with_working_links_and_search(self):
        site = self.doc / "coffer-ctl/html"
        names = (page.relative_to(ROOT).with_suffix(".html") for page in pages(ROOT / "docs"))
        self.assertEqual([name for name in names if not (site / name).exists()], [])
        self.assertEqual(broken_site_links(site), [])
        [index] = site.glob("searchindex*.js")
        self.assertIn("docs/sql/backup.html", index.read_text())
        self.assertEqual([package for package in PACKAGES if not (self.doc / package / "html/index.html").exists()], [])

    def test_installed_files_that_pages_units_and_messages_name_exist(self):
        sources = [*pages(ROOT / "docs"), *(ROOT / "deploy").glob("*.md"), *(ROOT / "ctl/src").rglob("*.rs")]
        sources += [*(ROOT / "deploy/systemd").iterdir(), *(ROOT / "deploy/packages").iterdir()]
        named = {name for path in sources for name in re.findall(r"/usr/share/doc/(coffer-[\w/.-]*\w)", path.read_text())}
        self.assertIn("coffer-ctl/README.md", named)
        self.assertEqual([name for name in named if not (self.doc / name).exists()], [])


class RescueRecipe(unittest.TestCase):
    def test_it_installs_every_package_that_the_reader_imports(self):
        modules = set()
        # Some imports are inside the functions that need them.
        for node in ast.walk(ast.parse(READER.read_text())):
            if isinstance(node, ast.Import):
                modules |= {alias.name.split(".")[0] for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                modules.add(node.module.split(".")[0])
        providers = importlib.metadata.packages_distributions()
        needed = {package for module in modules - sys.stdlib_module_names for package in providers[module]}

        blocks = ((page, block) for page in pages(ROOT) for block in CODE_BLOCK.findall(page.read_text()))
        recipes = [(page, block) for page, block in blocks if READER.name in block]
        self.assertTrue(recipes, f"no page shows how to run {READER.name}")
        for page, block in recipes:
            with self.subTest(str(page.relative_to(ROOT))):
                self.assertEqual(set(" ".join(re.findall(r"pip install (.*)", block)).split()), needed)


if __name__ == "__main__":
    unittest.main()
