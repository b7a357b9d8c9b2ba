"""The pages on migration, import, export, and the backups of Doris and StarRocks."""

import importlib.util
import shutil
import sys

from client import require

from . import ROOT
from .stage import follows, has, same


def first_pass(command):
    return "; pass " in command.output


def refuses_writes(cluster):
    has(cluster.sql.attempt("INSERT INTO shop.sales VALUES ('2026-02-14', 0, '', 0)"), "1290")


@follows("docs/migration.md")
def migration(stage):
    old, new = stage.shop("safe"), stage.cluster()
    new.attach("safe")
    page = stage.read("docs/migration.md", old, {"old:9030": old.mysql, "new:9030": new.mysql, "=...": "="})
    # The default limit of the write pause suits a machine that runs nothing else.
    page.values |= {"--max-pause 30s": "--max-pause 150s", "$all --cutover": "$all --cutover --max-pause 150s"}
    page.values |= {"$back --cutover": "$back --cutover --max-pause 150s"}
    page.run("shop=")

    def start_over():
        for cluster in (old, new):
            cluster.until_idle()
            cluster.run('ALTER DATABASE shop SET PROPERTIES ("read_only" = "false", "standby" = "false")', "DROP DATABASE shop FORCE")
        old.create_shop()

    page.run("--dry-run")
    follower = page.run("--follow &", until=first_pass)
    old.add_sale(4)
    has(page.run("--max-pause"), "CUT OVER")
    follower.stop()
    same(new.ids(), [1, 2, 3, 4])
    new.add_sale(5)
    refuses_writes(old)

    start_over()
    interrupted_cutover(stage, page, old)

    start_over()
    old.add_sale(4)
    follower = page.run("--follow", "Keep a standby", until=first_pass)
    same(new.ids(), [1, 2, 3, 4])
    refuses_writes(new)
    follower.stop()
    old.add_sale(5)
    has(page.run("--promote --dry-run"), "Recovery point")
    refuses_writes(new)
    has(page.run("--promote"), "Database shop is open for writes on the target")
    new.add_sale(6)

    page.run('"standby" = "true"')
    follower = page.run("back=", until=first_pass)
    has(page.run("$back --cutover"), "CUT OVER")
    follower.stop()
    same(old.ids(), [1, 2, 3, 4, 6])
    refuses_writes(new)
    same([row["id"] for row in page.run("RECOVER TABLE")], [5])

    start_over()
    old.run("CREATE DATABASE crm", "CREATE TABLE crm.leads (id INT) DISTRIBUTED BY HASH(id) BUCKETS 1", "INSERT INTO crm.leads VALUES (7)")
    has(page.run("all=", until=lambda command: "2 passed" in command.output), "CUT OVER")
    same((new.ids(), new.ids("crm.leads")), ([1, 2, 3], [7]))
    refuses_writes(old)


def interrupted_cutover(stage, page, old):
    """A two-phase load that is not committed keeps the cutover in its write pause."""
    old.stream_load("2026-02-14,99,Oslo,1", "label:open", "two_phase_commit:true")
    cutover = stage.start("\n".join([*page.preamble, "cofferctl migrate $shop --cutover --max-pause 600s"]))
    cutover.run_until("the write pause", lambda: '"read_only" = "true"' in str(old.run("SHOW CREATE DATABASE shop")))
    cutover.kill()
    refuses_writes(old)
    page.repeat("cofferctl status", lambda output: "cofferctl migrate --cutover --from" in output, code=1)
    page.run('"read_only" = "false"')
    old.add_sale(4)


@follows("docs/import.md", "docs/export.md")
def import_and_export(stage):
    """A second Coffer cluster stands in for Doris."""
    doris, coffer = stage.shop(), stage.cluster()
    coffer.attach("safe")
    for cluster in (doris, coffer):
        cluster.run("CREATE USER reader IDENTIFIED BY '...'", "GRANT SELECT_PRIV ON *.* TO reader", "SET PASSWORD FOR admin = PASSWORD('...')")
    values = {"doris:9030": doris.mysql, "coffer:9030": coffer.mysql}
    page = stage.read("docs/import.md", coffer, values)
    page.run("--dry-run")
    same(coffer.ids(), [1, 2, 3])

    doris.run("DROP DATABASE shop FORCE")
    stage.read("docs/export.md", values=values).run("--dry-run")
    same((doris.ids(), doris.ids("shop.customers")), ([1, 2, 3], [1, 4711]))

    doris.add_sale(4)
    coffer.run("DROP DATABASE shop FORCE")
    page.run("--follow", until=lambda command: "Tables: 2 current" in command.output)
    same(coffer.ids(), [1, 2, 3, 4])
    page.run("CREATE BACKUP SCHEDULE")
    coffer.run_schedule()


def of_native_tests(name):
    """A module of tests/native. That folder cannot be on the path, because it has a `generate` too."""
    spec = importlib.util.spec_from_file_location(f"native_{name}", ROOT / f"tests/native/{name}.py")
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@follows("docs/native.md")
def native(stage):
    """Folders stand in for the buckets."""
    generate, stand_in = of_native_tests("generate"), of_native_tests("stand_in")
    repository = generate.Repository(stage.folder("doris"), "doris-3")
    shop, crm = generate.shop("doris-3", file_bytes=512), generate.shop("doris-3", seed=1, file_bytes=512)
    crm.database = "crm"
    monday = repository.backup(shop, "monday")
    frontend = stage.enter_context(stand_in.Frontend(repository, [shop, crm]))
    stage.callback(frontend.shutdown)
    (stage.folder("home") / "s3.properties").touch()
    values = {"s3://backups/": f"file://{stage.root}/", "file:///mnt/": f"file://{stage.root}/"}
    page = stage.read("docs/native.md", values=values | {"fe1:9030": f"127.0.0.1:{frontend.server_address[1]}"})
    vault, back = stage.folder("vault"), stage.folder("back")

    def files(folder):
        return {path.relative_to(folder): path.read_bytes() for path in folder.rglob("*") if path.is_file()}

    def written_back():
        [folder] = back.glob("*/__ss_monday")
        return files(folder)

    original = files(monday.path)
    has(page.run("native list"), "RESTORE SNAPSHOT")
    same(written_back(), original)
    page.run("native backup")
    same([[job.state for job in jobs] for jobs in frontend.jobs.values()], [["FINISHED"]] * 2)
    same(len(list(vault.glob("*/__ss_*"))), 3)
    page.run("native repair")

    # The command asks before it deletes.
    page.values["--snapshot monday"] = "--snapshot monday --yes"
    page.run("native drop")
    require(not files(monday.path), "monday is still in the source")
    shutil.rmtree(back)
    back.mkdir()
    has(page.run("--as-of"), "RESTORE SNAPSHOT")
    same(written_back(), original)
