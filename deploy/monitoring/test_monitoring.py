"""The alert rules and the dashboard use only metrics, labels and label values that Coffer exports.

Names come from the table in docs/metrics.md, which an end-to-end test compares with running processes. Labels come from
each process's metrics.rs. Run with `python3 deploy/monitoring/test_monitoring.py`.
"""

import json
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TARGET_LABELS = {"job", "instance"}
KEYWORDS = {"and", "or", "unless", "bool"}
SELECTOR = re.compile(r"\b([a-zA-Z_:][\w:]*)\b(?!\s*\()(?:\{([^}]*)\})?")
GROUPING = re.compile(r"\b(by|without|on|ignoring)\s*\(([^)]*)\)")


def source(process, name):
    """A source file of a process, without its unit tests."""
    return (ROOT / process / "src" / name).read_text().split("#[cfg(test)]")[0]


def exported():
    """The labels of each series name."""
    labels = {"up": TARGET_LABELS}
    table = (ROOT / "docs/metrics.md").read_text()
    for name, process, short, kind in re.findall(r"\n\| `(coffer_(fe|be|broker)_(\w+))` \| (\w+) \|", table):
        # Each is declared as "name", "help", followed by &["label", ...] if it has labels.
        declared = re.search(rf'"{short}",\s*"[^"]*"[\s,)]*(?:&\[([^\]]*)\])?', source(process, "metrics.rs"))
        if not declared:
            raise LookupError(f"{name} is not declared in {process}/src/metrics.rs")
        own = TARGET_LABELS | set(re.findall(r"\w+", declared[1] or ""))
        if kind == "histogram":
            labels |= {f"{name}_bucket": own | {"le"}, f"{name}_sum": own, f"{name}_count": own}
        else:
            labels[name] = own
    native = source("ctl", "native/metrics.rs")
    for name in re.findall(r'"(coffer_native_\w+)"', native):
        labels[name] = TARGET_LABELS | set(re.findall(r'label\("(\w+)"', native))
    return labels


def faults(query, text=""):
    """What a PromQL query, or the legend or annotations that go with it, uses but Coffer does not export."""
    known, found, available = exported(), [], set()
    for name, matchers in SELECTOR.findall(re.sub(r"\[[^\]]*\]", "", GROUPING.sub("()", query))):
        if name in KEYWORDS:
            continue
        if name not in known:
            found.append(f"metric {name}")
            continue
        available |= known[name]
        for label, value in re.findall(r'(\w+)\s*[=!~]+\s*"([^"]*)"', matchers):
            if label not in known[name]:
                found.append(f"label {label}")
            elif label not in TARGET_LABELS:
                process = name.split("_")[1]
                setters = ["metrics.rs"] if process == "broker" else ["metrics.rs", "http.rs"]
                code = "".join(source(process, file) for file in setters)
                if label == "cause":
                    code = source("fe/backup", "status/cause.rs").lower()
                found += [f"value {one}" for one in value.split("|") if f'"{one}"' not in code]
    kept = available
    for word, names in GROUPING.findall(query):
        labels = set(re.findall(r"\w+", names))
        found += [f"label {label}" for label in sorted(labels - available)]
        if word == "by":
            kept = kept & labels
    shown = re.findall(r"\{\{\s*(?:\$labels\.)?(\w+)\s*\}\}", text)
    return found + [f"label {label}" for label in shown if label not in kept]


def alerts():
    """The name, query and remaining text of each rule."""
    rules = (HERE / "alerts.yml").read_text().split("- alert: ")[1:]
    return [re.fullmatch(r"(\w+)\s+expr: \|?(.*?)\n {8}(\w.*)", rule, re.DOTALL).groups() for rule in rules]


def dashboard():
    return json.loads((HERE / "dashboard.json").read_text())


def targets():
    return [(panel["title"], target) for panel in dashboard()["panels"] for target in panel.get("targets", [])]


class Names(unittest.TestCase):
    def test_mistakes_are_found(self):
        for query, text, fault in [
            ("rate(coffer_be_scan_total[5m])", "", "metric coffer_be_scan_total"),
            ('coffer_be_disk_bytes{type="total"}', "", "label type"),
            ('coffer_be_disk_bytes{kind="free"}', "", "value free"),
            ("max by (db) (coffer_fe_last_job_failed)", "", "label db"),
            ("max by (kind) (coffer_fe_last_job_failed)", "{{ $labels.database }}", "label database"),
            ("coffer_be_tablets", "{{path}}", "label path"),
        ]:
            with self.subTest(query):
                self.assertEqual(faults(query, text), [fault])

    def test_alerts_use_what_is_exported(self):
        self.assertTrue(alerts())
        for name, query, text in alerts():
            with self.subTest(name):
                self.assertEqual(faults(query, text), [])

    def test_dashboard_uses_what_is_exported(self):
        self.assertTrue(targets())
        for title, target in targets():
            with self.subTest(title):
                self.assertEqual(faults(target["expr"], target["legendFormat"]), [])
        for variable in dashboard()["templating"]["list"]:
            if variable["type"] == "query":
                metric, label = re.fullmatch(r"label_values\((\w+), (\w+)\)", variable["query"]).groups()
                self.assertIn(label, exported()[metric])

    def test_every_alert_has_a_unit_test(self):
        tests = (HERE / "alerts_test.yml").read_text()
        for name, _, _ in alerts():
            with self.subTest(name):
                self.assertRegex(tests, rf"alertname: {name}\s+exp_alerts: &", "no test in which it fires")
                self.assertIn(f"alertname: {name}, exp_alerts: []", tests, "no test in which it does not fire")


class Promtool(unittest.TestCase):
    def promtool(self, *arguments):
        found = subprocess.run([ROOT / "tests/servers/promtool", "path"], capture_output=True, text=True, check=False)
        if found.returncode != 0:
            reason = "no promtool; run tests/servers/promtool install"
            self.assertNotEqual(os.environ.get("CI"), "true", reason)
            if skips := os.environ.get("COFFER_TEST_SKIPS"):
                with open(skips, "a") as file:
                    print(f"{self.id()}: {reason}", file=file)
            self.skipTest(reason)
        ran = subprocess.run([found.stdout.strip(), *arguments], capture_output=True, text=True, check=False)
        self.assertEqual(ran.returncode, 0, ran.stdout + ran.stderr)

    def test_alerts_fire_as_expected(self):
        self.promtool("test", "rules", HERE / "alerts_test.yml")

    def test_dashboard_queries_parse(self):
        queries = [target["expr"].replace("$__rate_interval", "5m") for _, target in targets()]
        rules = [{"record": f"query_{number}", "expr": query} for number, query in enumerate(queries)]
        with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
            json.dump({"groups": [{"name": "dashboard", "rules": rules}]}, file)
            file.flush()
            self.promtool("check", "rules", file.name)


if __name__ == "__main__":
    unittest.main()
