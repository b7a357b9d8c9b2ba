"""The web console in headless Chromium, against a cluster of three frontends.

Needs COFFER_BIN_DIR, and chromium and chromedriver on PATH. With COFFER_SCREENSHOTS=DIR, each state is saved there at desktop
and phone width.
"""

import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

import pymysql
from selenium import webdriver
from selenium.common.exceptions import (
    JavascriptException,
    NoSuchElementException,
    StaleElementReferenceException,
)
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import WebDriverWait

PORTS = 30
TIMEOUT_S = 90
PASSWORD = "console-pw-4711"
HOSTILE = "<img src=x onerror=alert(1)>"
# Lists the words that are laid out on more than one line. Only paths and labels over 20 characters may be.
BROKEN_WORDS = """
const broken = [], texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), range = new Range();
while (texts.nextNode()) {
  for (const word of texts.currentNode.data.matchAll(/(?<![a-z0-9])[a-z]{2,20}(?![a-z0-9])/gi)) {
    range.setStart(texts.currentNode, word.index);
    range.setEnd(texts.currentNode, word.index + word[0].length);
    if (new Set([...range.getClientRects()].map((box) => box.top)).size > 1) broken.push(word[0]);
  }
}
return broken;
"""


def free_ports():
    """The first of PORTS free ports, below those that the other tests use."""
    for first in random.sample(range(10_000, 10_900, PORTS), 20):
        try:
            for port in range(first, first + PORTS):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        return first
    raise RuntimeError("no free ports")


def chromium():
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for flag in ["headless", "disable-gpu", "disable-background-networking", "disable-component-update", "disable-sync"]:
        options.add_argument(f"--{flag}")
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    return webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver")))


class Console(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="coffer-console-"))) / "cluster"
        self.addCleanup(self.cluster, "down")
        self.cluster("up", "--frontends", "3", "--backends", "2", "--port-base", str(free_ports()))
        self.browser = self.enterContext(chromium())
        self.resize(1280)
        self.backend = self.processes("backend")[0]
        # A follower, so that every statement is forwarded.
        self.frontend = next(one for one in self.processes("frontend") if not one["leader"])
        host, port = self.frontend["mysql"].split(":")
        self.connection = self.enterContext(pymysql.connect(host=host, port=int(port), user="root", autocommit=True))

    def cluster(self, *arguments):
        program = Path(os.environ["COFFER_BIN_DIR"]) / "cofferctl"
        environment = os.environ | {"COFFER_STALL_AFTER_MS": "2000"}
        return subprocess.check_output([program, "cluster", *arguments, "--dir", self.dir], text=True, env=environment)

    def processes(self, role):
        return [one for one in json.loads(self.cluster("status", "--output", "json"))["processes"] if one["role"] == role]

    def sql(self, statement):
        with self.connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall()

    def until(self, condition, what):
        gone = (JavascriptException, NoSuchElementException, StaleElementReferenceException)
        try:
            return WebDriverWait(self.browser, TIMEOUT_S, 0.1, gone).until(lambda _: condition())
        except Exception as error:
            raise AssertionError(f"waited for {what}; the page says:\n{self.text()}") from error

    def text(self):
        return self.browser.execute_script("return document.body.innerText")

    def see(self, *texts):
        self.until(lambda: all(text in self.text() for text in texts), texts)

    def open(self, path):
        self.browser.get(f"http://{self.frontend['http']}{path}")
        self.loaded()

    def loaded(self):
        """Wait for a new page that is not a placeholder."""
        script = "return !window.old && document.readyState == 'complete' && !document.getElementById('pending')"
        self.until(lambda: self.browser.execute_script(script), "a page")

    def keys(self, *keys):
        webdriver.ActionChains(self.browser).send_keys(*keys).perform()

    def tab_to(self, name):
        """Press Tab until the element with this accessible name has the focus."""
        for _ in range(80):
            self.keys(Keys.TAB)
            if self.browser.execute_script(
                "const e = document.activeElement; return e.ariaLabel ?? e.labels?.[0]?.innerText ?? e.innerText"
            ).strip().startswith(name) and self.browser.execute_script("return document.activeElement != document.body"):
                return
        self.fail(f"{name} cannot be reached by keyboard:\n{self.text()}")

    def submit(self):
        """Press Enter and wait for the next page."""
        self.browser.execute_script("window.old = true")
        self.keys(Keys.ENTER)
        self.loaded()

    def press(self, name):
        self.tab_to(name)
        self.submit()

    def log_in(self, user, password):
        self.open("/")
        self.until(lambda: self.browser.switch_to.active_element.get_attribute("name") == "user", "the login form")
        self.keys(user, Keys.TAB, password)
        self.submit()

    def resize(self, width, height=720):
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)

    def look(self, name):
        """The page fits both widths, breaks no word, shows no secret, and violates no content security policy."""
        for width in (390, 1280):
            self.resize(width)
            self.assertLessEqual(self.browser.execute_script("return document.documentElement.scrollWidth"), width, name)
            self.assertEqual(self.browser.execute_script(BROKEN_WORDS), [], name)
            if folder := os.environ.get("COFFER_SCREENSHOTS"):
                self.resize(width, self.browser.execute_script("return document.documentElement.scrollHeight"))
                self.browser.save_screenshot(f"{folder}/{name}-{width}.png")
                self.resize(width)
        self.assertNotIn(PASSWORD, self.browser.page_source)
        self.assertEqual(self.browser.find_elements(By.TAG_NAME, "img"), [])
        self.assertEqual([line for line in self.browser.get_log("browser") if line["source"] != "network"], [])

    def status(self, database):
        self.open("/")
        return self.browser.find_element(By.XPATH, f"//tr[td[1]//strong='{database}']//span[contains(@class,'badge')]").text

    def recent(self, title, result):
        row = f"//tr[contains(td[1],'{title}') and contains(td[2],'{result}')]"
        self.until(lambda: self.browser.find_element(By.XPATH, row), f"{title}: {result}")

    def test_an_operator_with_a_keyboard(self):
        self.empty_cluster()
        self.back_up()
        self.restore_a_dropped_table()
        self.schedules()
        self.undo_from_history()
        self.put_deleted_rows_back()
        self.undo_from_the_archive()
        self.recycle_bin_and_attachment()
        self.drill_copy_and_log()
        self.pause_a_slow_job()
        self.stall_and_cancel()
        self.leader_change()
        self.damage()
        self.standby_and_dead_backend()
        self.account_without_admin()
        self.account_with_node_only()

    def empty_cluster(self):
        self.sql(f"CREATE USER ops IDENTIFIED BY '{PASSWORD}'")
        self.sql("GRANT ADMIN_PRIV ON *.* TO ops")
        self.log_in("ops", "wrong")
        self.see("Access denied")
        self.look("login")
        self.log_in("ops", PASSWORD)
        self.assertEqual(self.browser.execute_script("return document.cookie"), "")
        empty = {"Undo": "It is empty", "Jobs": "No job", "Repositories": "no repository", "Schedules": "no schedule"}
        for page, text in [*empty.items(), ("Notifications", "no notification")]:
            self.press(page)
            self.see(text)
        self.press("Overview")
        self.see("no databases")
        self.look("empty")

    def load(self, table, rows):
        values = ",".join(f"({n}, '{random.randbytes(100).hex()}')" for n in range(rows))
        self.sql(f"INSERT INTO {table} VALUES {values}")

    def back_up(self):
        for table in ("shop.sales", "shop.stock", "ledger.entries"):
            self.sql(f"CREATE DATABASE IF NOT EXISTS {table.split('.')[0]}")
            self.sql(
                f"CREATE TABLE {table} (id INT, note STRING) DUPLICATE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 4 "
                "PROPERTIES ('replication_num' = '1')"
            )
            self.load(table, 2_000)
        self.sql(
            f"CREATE REPOSITORY safe WITH BROKER local_broker ON LOCATION 'file://{self.dir}/repos/safe' "
            f"PROPERTIES ('encryption.passphrase' = '{PASSWORD}')"
        )
        self.open("/backup?database=missing")
        self.see("Unknown database")
        self.assertNotIn("Back up now", self.text())
        self.assertEqual(self.status("shop"), "UNPROTECTED")
        self.press("Back up now: shop")
        self.tab_to("Label")
        self.keys(HOSTILE)
        self.submit()
        self.see(HOSTILE)
        self.look("refused")
        self.tab_to("Label")
        self.keys("monday")
        self.submit()
        self.recent("Back up shop as monday", "FINISHED")
        self.assertEqual(self.status("shop"), "OK")
        self.see("At risk: 1 of 2 databases")
        self.assertLess(self.text().index("ledger"), self.text().index("shop"))

    def restore_a_dropped_table(self):
        checksum = "SELECT count(*), checksum(id, note) FROM shop.{}"
        before = self.sql(checksum.format("sales"))
        self.sql("DROP TABLE shop.sales FORCE")
        self.press("Restore: shop")
        self.see("Timeline of shop", "DROP sales")
        self.press("monday")
        self.tab_to("Restore stock as")
        self.keys("stock_copy")
        self.look("snapshot")
        self.press("Review restore")
        self.see("Review restore into shop", "shop, which exists", "No existing data is replaced")
        self.see( "ON (`sales`, `stock` AS `stock_copy`)")
        self.assertEqual(self.sql("SHOW RESTORE FROM shop"), ())
        self.look("review")
        self.tab_to("Change the selection")
        self.press("Restore")
        self.recent("Restore monday into shop", "FINISHED")
        self.assertEqual(self.sql(checksum.format("sales")), before)
        self.assertEqual(self.sql(checksum.format("stock_copy")), self.sql(checksum.format("stock")))

        def audited():
            lines = [json.loads(line) for log in self.dir.rglob("audit.log") for line in log.read_text().splitlines()]
            return {line["statement"].split()[0] for line in lines if line["user"] == "ops" and "statement" in line}

        self.until(lambda: audited() == {"BACKUP", "EXPLAIN", "RESTORE"}, "the audit log")

    def schedules(self):
        self.sql("CREATE BACKUP SCHEDULE hourly FOR DATABASE shop TO safe EVERY 1 HOUR PROPERTIES ('keep_last' = '24')")
        self.press("Schedules")
        self.press("Run now: hourly")
        self.until(lambda: "never" not in self.text() and "ACTIVE" in self.text(), "the run")
        self.press("Pause: hourly")
        self.see("PAUSED")
        self.assertEqual(self.sql("SHOW BACKUP SCHEDULES")[0][4], "PAUSED")
        self.press("Resume: hourly")
        self.sql("ALTER BACKUP SCHEDULE hourly SET PROPERTIES ('continuous' = '1 SECOND')")
        self.until(lambda: [row[4] for row in self.sql("SHOW ARCHIVE ON safe")] == ["0"], "the archive")
        self.press("Schedules")
        self.look("schedules")
        self.press("archive lag")
        self.see("Restorable times in safe", "RESTORABLE")
        self.look("archive")
        self.sql("ALTER BACKUP SCHEDULE hourly SET PROPERTIES ('continuous' = '')")
        self.press("Overview")
        self.look("overview")

    def cell(self, row, heading):
        """The text of a cell in the row whose first cell begins with the word `row`."""
        path = f"//tr[starts-with(concat(normalize-space(td[1]//*[self::strong or self::label]), ' '), '{row} ')]"
        return self.browser.find_element(By.XPATH, f"{path}/td[@data-label='{heading}']").text

    def ids(self, table):
        return [row[0] for row in self.sql(f"SELECT id FROM bank.{table} ORDER BY id")]

    def name_the_copy(self, ending):
        self.tab_to("Ending of new names")
        self.keys(ending)
        self.press("Review restore")
        self.see("No existing data is replaced")

    def undo_from_history(self):
        self.sql("CREATE DATABASE bank")
        self.sql("CREATE TABLE bank.loans (id INT, note STRING) UNIQUE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 1")
        self.load("bank.loans", 50)
        self.load("bank.loans", 100)
        self.sql("DELETE FROM bank.loans WHERE id >= 10")
        self.press("Overview")
        self.assertIn("everything", self.cell("bank", "Would lose now"))
        self.press("Timeline of bank")
        self.press("Go back to just before: DELETE loans")
        self.assertEqual([self.cell("loans", heading) for heading in ("Rows then", "Rows now")], ["100", "10"])
        self.name_the_copy("_then")
        self.see("CREATE TABLE `bank`.`loans_then` AS")
        self.tab_to("Change the selection")
        self.press("Restore")
        self.assertEqual((self.ids("loans_then"), self.ids("loans")), (list(range(100)), list(range(10))))

    def put_deleted_rows_back(self):
        for model, columns, choice, expected in (
            ("UNIQUE", "n INT, note STRING", None, [(1, "kept"), (2, "later"), (4, None), (5, "x")]),
            ("DUPLICATE", "n INT, note STRING", "Leave them out", [(1, "kept"), (2, "later"), (3, "old"), *[(4, None)] * 2, (5, "x")]),
            ("AGGREGATE", "n INT SUM, note STRING REPLACE", "Add them too", [(1, "kept"), (5, "later"), (8, None), (10, "x")]),
        ):
            table = f"{model.lower()}_rows"
            comment = "COMMENT 'Formerly:\nPRIMARY KEY(id)'"
            self.sql(f"CREATE TABLE bank.{table} (id INT, {columns}) {model} KEY(id) {comment} DISTRIBUTED BY HASH(id) BUCKETS 1")
            self.sql(f"INSERT INTO bank.{table} VALUES (1, 1, 'kept'), (2, 3, 'old'), (3, 4, NULL), (3, 4, NULL), (4, 5, 'x')")
            self.sql(f"DELETE FROM bank.{table} WHERE id > 1")
            self.sql(f"INSERT INTO bank.{table} VALUES (2, 2, 'later'), (4, 5, 'x')")
            self.sql(f"ALTER TABLE bank.{table} RENAME renamed")
            self.open("/timeline?database=bank")
            self.see("WHERE `id` > 1")
            self.press(f"Put the rows back: DELETE {table}")
            if choice:
                self.assertNotIn("INSERT INTO", self.text())
                self.press(f"{choice}: renamed")
            self.look("deleted")
            self.press("Put the rows back")
            self.assertEqual(list(self.sql("SELECT n, note FROM bank.renamed ORDER BY n")), expected)
            self.press(f"Put the rows back: DELETE {table}")
            self.see("have been put back")
            self.sql("DROP TABLE bank.renamed FORCE")

    def undo_from_the_archive(self):
        self.sql(f"CREATE REPOSITORY spare WITH BROKER local_broker ON LOCATION 'file://{self.dir}/repos/spare'")
        self.sql(f"CREATE REPOSITORY vault WITH BROKER local_broker ON LOCATION 'file://{self.dir}/repos/vault'")
        self.sql(
            "CREATE BACKUP SCHEDULE steady FOR DATABASE bank TO spare EVERY 1 DAY "
            "PROPERTIES ('continuous' = '1 SECOND', 'copy_to' = 'vault')"
        )
        self.until(lambda: self.sql("SHOW PROC '/protection/bank'")[0][19:22] == ("0", "spare", "OK"), "the archive and its copy")
        self.load("bank.loans", 30)
        self.sql("DROP TABLE bank.loans FORCE")
        self.press("Overview")
        self.assertIn("yes", self.cell("bank", "Copy elsewhere"))
        self.press("Restore: bank")
        self.see("Any moment", "Copy in vault", "110")
        self.look("timeline")
        self.tab_to("Move the moment")
        self.keys(Keys.HOME)
        first = self.browser.find_element(By.CSS_SELECTOR, "#lanes .axis span").text
        self.assertTrue(self.browser.find_element(By.ID, "time").get_attribute("value").startswith(first))
        self.press("Go back to just before: DROP loans")
        self.see("with the archived changes")
        self.look("moment")
        self.name_the_copy("_back")
        self.look("moment-review")
        self.tab_to("Change the selection")
        self.press("Restore")
        self.recent("into bank", "FINISHED")
        self.assertEqual(self.ids("loans_back"), list(range(30)))

    def recycle_bin_and_attachment(self):
        self.sql("TRUNCATE TABLE bank.loans_back")
        self.sql("DROP TABLE bank.loans_then")
        self.press("Overview")
        self.press("Timeline of bank")
        self.press("Attach: steady")
        self.tab_to("Name of")
        self.keys("earlier")
        self.submit()
        self.assertEqual(self.sql("SELECT count(*) FROM earlier.loans"), ((10,),))
        self.look("undo")
        self.press("Detach: earlier")
        self.assertNotIn(("earlier",), self.sql("SHOW DATABASES"))
        self.press("Recover: bank.loans_then")
        self.press("Recover: bank.loans_back")
        self.see("Its current rows go to the recycle bin")
        self.press("Recover and replace")
        self.assertEqual((self.ids("loans_then"), self.ids("loans_back")), (list(range(100)), list(range(30))))

    def drill_copy_and_log(self):
        self.press("Overview")
        self.assertIn("never tested", self.cell("bank", "Restore last worked"))
        self.press("Start a drill: bank")
        self.recent("Restore drill of steady", "FINISHED")
        self.press("Overview")
        self.assertNotIn("never tested", self.cell("bank", "Restore last worked"))
        self.sql("DROP BACKUP SCHEDULE steady")
        self.open("/repository?name=spare")
        self.press("Copy: spare")
        self.tab_to("Target repository")
        self.keys("vault")
        self.press("Start the copy")
        self.recent("Copy spare to vault", "FINISHED")
        self.look("jobs")
        self.press("Repositories")
        self.assertEqual([self.cell(name, "Protection").splitlines()[0] for name in ("safe", "spare")], ["encrypted", "not encrypted"])
        self.press("Log: spare")
        self.see("DRILL", "PROTECTION REDUCED")
        self.look("log")
        self.sql("DROP DATABASE bank FORCE")

    def pause_a_slow_job(self):
        self.press("Repositories")
        self.press("Limit rate: safe")
        self.tab_to("Upload")
        self.keys("fast")
        self.submit()
        self.see("max_upload_bytes_per_second")
        self.look("rate")
        self.tab_to("Upload")
        self.keys("4K", Keys.TAB, Keys.TAB, "00:00-24:00")
        self.submit()
        self.see("4.0 KiB/s up", "00:00-24:00 UTC")
        self.sql("BACKUP SNAPSHOT ledger.slow TO safe")
        self.press("Jobs")
        self.see("uploading", "Backend 127.0.0.1:")
        self.look("busy")
        self.press("Back up ledger as slow")
        self.press("Pause for 15 min")
        self.see("PAUSED", "Paused until")
        self.look("paused")

    def stays_unfolded(self):
        summary = self.browser.find_element(By.XPATH, "//summary[.='Errors of all tasks']")
        self.browser.execute_script("const e = arguments[0]; e.parentElement.open = true; e.focus(); e.dataset.old = 1", summary)
        self.until(lambda: not self.browser.find_elements(By.CSS_SELECTOR, "[data-old]"), "a refresh")
        return self.browser.find_elements(By.CSS_SELECTOR, "details[open] > summary:focus")

    def stall_and_cancel(self):
        repositories, unmounted = self.dir / "repos/safe", self.dir / "repos/unmounted"
        repositories.rename(unmounted)
        self.press("Resume: Back up ledger as slow")
        self.see("STALLED")
        self.look("stalled-job")
        # The task errors disappear during each retry, so this needs a refresh between two retries.
        self.until(self.stays_unfolded, "unfolded text to survive a refresh")
        self.press("Overview")
        self.see("No. At risk", "Back up ledger as slow", "Affected: ")
        self.look("stalled")
        self.open("/repository?name=safe")
        self.look("unreachable")
        self.press("Repositories")
        self.look("repositories")
        self.press("Jobs")
        self.tab_to("Cancel: Back up ledger as slow")
        # The focus survives a refresh that replaces the button.
        self.browser.execute_script("document.activeElement.dataset.old = 1")
        self.until(lambda: not self.browser.find_elements(By.CSS_SELECTOR, "[data-old]"), "a refresh")
        self.submit()
        self.recent("Back up ledger as slow", "CANCELLED")
        unmounted.rename(repositories)
        self.sql("ALTER REPOSITORY safe SET PROPERTIES ('max_bytes_per_second' = '0')")

    def leader_change(self):
        self.press("Nodes")
        self.see("LEADER", "up to date", "fullest disk")
        leader = next(one for one in self.processes("frontend") if one["leader"])
        self.assertNotEqual(leader["name"], self.frontend["name"])
        os.kill(leader["pid"], signal.SIGKILL)
        self.see("DOWN", "LEADER")
        self.look("nodes")
        self.press("Overview")
        self.press("Back up now: ledger")
        self.press("Back up now")
        self.recent("Back up ledger as manual_", "FINISHED")
        self.press("Overview")
        self.see("Yes. Every database")

    def damage(self):
        self.sql("DROP SNAPSHOT `{}` ON safe".format(self.sql("SHOW BACKUP FROM ledger")[-1][1]))
        self.assertEqual(self.status("ledger"), "UNPROTECTED")
        # Give the new rows of `sales` packs of their own, so that `stock` stays intact.
        older = set((self.dir / "repos/safe").glob("**/packs/*/*/*"))
        self.load("shop.sales", 2_000)
        self.sql("BACKUP SNAPSHOT shop.tuesday TO safe PROPERTIES ('type' = 'incremental')")
        self.press("Jobs")
        self.recent("Back up shop as tuesday", "FINISHED")
        for pack in set((self.dir / "repos/safe").glob("**/packs/*/*/*")) - older:
            pack.unlink()
        self.press("Repositories")
        self.press("safe")
        self.press("Verify every byte")
        self.recent("Verify repository safe", "DAMAGE FOUND")
        self.press("Verify repository safe")
        self.see("shop.sales.sales")
        self.look("damage-found")
        self.assertEqual(self.status("shop"), "DAMAGED")
        self.look("damaged")
        self.press("Timeline of shop")
        self.assertTrue(self.browser.find_elements(By.CSS_SELECTOR, "#lanes rect.damaged"))
        self.look("damaged-timeline")
        # This stores the waiting entries, which would otherwise change the repository's size below.
        self.sql("SHOW BACKUP LOG ON safe")
        self.until(lambda: self.open("/repository?name=safe") or "estimated" not in self.text(), "the size")
        self.see("DAMAGED", "Timeline")
        files = [file for file in (self.dir / "repos/safe").rglob("*") if file.is_file()]
        self.assertEqual(int(self.sql("SHOW PROC '/repositories/safe'")[0][2]), sum(file.stat().st_size for file in files))
        self.look("repository")
        self.press("tuesday")
        checked = self.browser.find_elements(By.CSS_SELECTOR, "[name=table]:checked")
        self.assertEqual({box.get_attribute("value") for box in checked}, {"stock", "stock_copy"})
        self.look("damaged-snapshot")
        snapshot = self.browser.current_url
        self.sql("CREATE DATABASE copy")
        self.sql("RESTORE SNAPSHOT copy.tuesday FROM safe ON (sales) PROPERTIES ('force_download' = 'true')")
        self.press("Jobs")
        self.recent("Restore tuesday into copy", "FAILED")
        self.look("failed")
        self.tab_to("Outcome")
        self.keys("Failed")
        self.press("Filter")
        self.see("Restore tuesday into copy")
        self.assertNotIn("Back up", self.text())
        self.browser.get(snapshot)
        self.press("Repair: tuesday")
        self.recent("Repair tuesday in safe", "FINISHED")
        self.assertEqual(self.status("shop"), "OK")

    def standby_and_dead_backend(self):
        self.sql("ALTER DATABASE copy SET PROPERTIES ('standby' = 'true', 'standby_timestamp' = '2024-01-01-00-00-00')")
        os.kill(self.backend["pid"], signal.SIGKILL)
        self.press("Nodes")
        self.until(lambda: self.text().count("DOWN") == 2, "the dead backend")
        self.look("dead-backend")
        self.press("Overview")
        self.see("standby of database copy", "2024-01-01 00:00:00", "cannot be read without it", "tables that cannot be read")
        self.look("standby")
        self.press("Restore lost tablets: shop")
        self.see("may return")

    def account_without_admin(self):
        self.sql(f"CREATE USER reader IDENTIFIED BY '{PASSWORD}'")
        self.press("Log out")
        self.log_in("reader", PASSWORD)
        for path in ("/", "/jobs", "/repositories", "/repository?name=safe&page=1", "/undo", "/schedules", "/nodes"):
            self.open(path)
            self.see("Access denied")
            self.assertNotIn("shop", self.text())
        self.look("denied")
        # The session and its token are valid, so only the missing privilege stops this request.
        self.browser.execute_script(
            "const form = document.forms[0]; form.action = '/schedules';"
            "for (const [name, value] of [['verb', 'PAUSE'], ['name', 'hourly']])"
            "  form.append(Object.assign(document.createElement('input'), {name, value, type: 'hidden'}))"
        )
        self.press("Log out")
        self.assertIn("Access denied", self.browser.find_element(By.CSS_SELECTOR, "[role=status]").text)
        self.assertEqual(self.sql("SHOW BACKUP SCHEDULES")[0][4], "ACTIVE")
        self.sql("DROP USER reader")
        self.see("Log in to Coffer")

    def account_with_node_only(self):
        self.sql(f"CREATE USER machines IDENTIFIED BY '{PASSWORD}'")
        self.sql("GRANT NODE_PRIV ON *.* TO machines")
        self.log_in("machines", PASSWORD)
        self.see("Frontends", "LEADER")
        self.assertNotIn("Access denied", self.text())


if __name__ == "__main__":
    unittest.main()
