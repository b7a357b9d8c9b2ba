"""Accidents that happen to the repository's files."""

import contextlib
import os
import shutil
import time

import host
import invariants
import ordinary_steps as ordinary
import resilience
from client import require
from plan import Skipped, step
from world import RottenFile

# Older than the week for which PRUNE keeps any pack that it cannot attribute.
OLD_S = 10 * 86400
LITTER = (".DS_Store", "Thumbs.db", "desktop.ini")


def age_packs(world):
    then = time.time() - OLD_S
    for path in (world.folder / "packs").rglob("*"):
        os.utime(path, (then, then))


def copy_if_present(source: str, target: str) -> None:
    """The cluster may remove a lease or a temporary file during a copy."""
    with contextlib.suppress(FileNotFoundError):
        shutil.copy(source, target)


def two_snapshots(world):
    """Two new snapshots, of which the second usually shares the packs of the first."""
    first = world.backup()
    ordinary.load(world)
    return first, world.backup()


@step(weight=2, accident=True)
def displaced_snapshot(world):
    """A snapshot's folder is renamed, or moved and linked, while other snapshots are deleted. Then it is put back."""
    snapshot, other = world.random.sample(two_snapshots(world), 2)
    home = world.folder / f"__ss_{snapshot.label}"
    suffix = world.random.choice([None, None, " (1)", "%3A", ".bak", "_old"])
    place = home.with_name(home.name + suffix) if suffix else world.cluster.repos / world.new_name("elsewhere")
    world.log(f"move {home.name} to {place.name}; linked: {not suffix}")
    age_packs(world)
    home.rename(place)
    if not suffix:
        home.symlink_to(place)
    world.impaired = snapshot.displaced = True

    world.drop_snapshot(other)
    world.prune()
    if world.random.random() < 0.5:
        world.run_schedule()
    if world.can_copy:
        resilience.copy_everything(world)
    invariants.check_listing(world)

    home.unlink(missing_ok=True)
    place.rename(home)
    world.impaired = snapshot.displaced = False
    if world.continuous:
        world.resume_schedule()
    invariants.check_restore(world, snapshot)


@step(accident=True)
def litter(world):
    """A file manager leaves its files in every folder. They must block nothing."""
    snapshot = world.random.choice(two_snapshots(world))
    name = world.random.choice(LITTER)
    world.log(f"leave {name} in every folder")
    for folder in ("leases", "deleting", "holds", "verification"):
        (world.folder / folder).mkdir(exist_ok=True)
    for folder, _, _ in os.walk(world.folder):
        with open(os.path.join(folder, name), "wb") as file:
            file.write(bytes(range(64)))
    world.drop_snapshot(snapshot)
    world.prune()


@step(accident=True)
def copied_repository(world):
    """Attach a copy of the repository, which has the same id. Restore from it, and delete in it."""
    snapshot, name = world.backup(), world.new_name("copy")
    world.wait_for_archive()
    shutil.copytree(world.folder, world.cluster.repos / name / world.folder.name, copy_function=copy_if_present)
    world.attach(name)
    if not snapshot.exposed:
        invariants.check_restore(world, snapshot, repository=name)
    if not world.rotten_files:
        world.sql.query(f"DROP SNAPSHOT {snapshot.label} ON {name}")
        world.sql.query(f"PRUNE REPOSITORY {name}")
    world.sql.query(f"DROP REPOSITORY {name}")


@step(weight=2, accident=True)
def full_storage(world):
    """The repository's disk is full, or fills up in the middle of a job. Afterwards backups work again."""
    if not world.cluster.repos.is_mount():
        raise Skipped("this user may not mount a small file system")
    snapshot = ordinary.some_snapshot(world)
    ordinary.load(world)
    free_pages = world.random.randint(0, 6)
    world.log(f"fill the repository's disk up to {free_pages} pages")
    with host.filled(world.cluster.repos, free_pages):
        world.impaired = True
        if world.continuous:
            world.insert("events")
        world.backup()
        world.random.choice([world.backup, world.prune, lambda: world.drop_snapshot(snapshot)])()
        invariants.check_cheaply(world)
        world.impaired = False
    world.run_schedule()
    world.wait_for_archive()


def damage(world, file):
    content = bytearray(file.read_bytes())
    at = int(world.random.random() * len(content))
    how = world.random.choice(["flip a bit in", "flip a bit in", "truncate"])
    world.log(f"{how} {file.relative_to(world.folder)} at byte {at}")
    content[at] ^= 1 << world.random.randrange(8)
    file.write_bytes(content[:at] if how == "truncate" else content)


@step(weight=2, accident=True)
def bit_rot(world):
    """Damage a pack or a snapshot's own file. It may be found at once, repaired, or stay unnoticed for later steps."""
    snapshot = world.random.choice(two_snapshots(world))
    kind = world.random.choice(["pack", "pack", "pack", "__manifest_", "__meta_", "__info_"])
    files = world.folder.glob("packs/*/*/*" if kind == "pack" else f"__ss_{snapshot.label}/{kind}*")
    # Names are random, so the order of writing is what repeats from run to run.
    files = sorted((file for file in files if file.name not in LITTER), key=lambda file: file.stat().st_ctime_ns)
    file = files[int(world.random.random() * len(files))]
    world.rotten_files.append(RottenFile(file, file.name, file.read_bytes()))
    damage(world, file)
    world.model.add_rot(None if kind == "pack" else snapshot.label)

    reaction = world.random.choice(["none", "restore", "verify", "repair"])
    if reaction == "restore":
        invariants.check_restore(world, snapshot)
    elif reaction == "verify":
        invariants.check_verification(world)
    elif reaction == "repair" and world.verify(f"REPAIR SNAPSHOT {snapshot.label} ON safe")["Status"] == "[OK]":
        require(invariants.check_restore(world, snapshot), f"false OK: REPAIR passed {snapshot.label}, which does not restore")
    world.run_schedule()
    world.wait_for_archive()
