"""Months of seeded backups, faults and `native vault` runs. COFFER_NATIVE_SEEDS=0..50 runs other seeds.

The oracle knows what was backed up, and reads only the storage and write-backs, never a report.
"""

import itertools
import os
import random
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from generate import LAYOUTS, Cluster
from harness import DELETE, Case, backdate, contents, flip, put, remove

DAYS, RELEASE_DAYS, KEEP_DAILY, KEEP_MONTHLY = 75, 10, 3, 2
ANY = (0, 1, 2, 4)


def files_in(folder):
    return {path.relative_to(folder): md5 for path, md5 in contents(folder).items() if md5 and path.name != ".DS_Store"}


@dataclass(eq=False)
class Backup:
    time: datetime
    snapshot: object
    files: dict
    partitions: set
    is_whole: bool
    is_held: bool = False


class Months(Case):
    def test_histories(self):
        for seed in range(*map(int, os.environ.get("COFFER_NATIVE_SEEDS", "0..1").split(".."))):
            with self.subTest(seed=seed):
                self.play(seed)

    def play(self, seed):
        self.random, self.sound, self.numbers = random.Random(seed), [], itertools.count()
        layout = self.random.choice(list(LAYOUTS))
        self.begin(layout)
        self.create_vault()
        self.cluster, self.second = Cluster(layout, seed, file_bytes=128), self.folder()
        for table in ("orders", "users"):
            self.cluster.create_table(table, primary_key=table == "users")
            self.add_partition(table)
        for days_ago in range(DAYS, 0, -1):
            self.now = datetime(2026, 1, 1, tzinfo=UTC) - timedelta(days_ago)
            self.change()
            self.back_up()
            # The history is played today, so the age is given as it would have been on that day.
            age = RELEASE_DAYS + (datetime.now(UTC) - self.now).days
            release = ("--release-dropped-after", f"{age}d", "--whole-databases", "all")
            self.vault(
                *DELETE, "--keep-daily", str(KEEP_DAILY), "--keep-monthly", str(KEEP_MONTHLY), *release, code=ANY
            )
            if self.sound and days_ago % 15 == 1:
                self.check()
            if self.sound:
                self.meddle()

    def add_partition(self, table):
        name = f"p{next(self.numbers)}"
        self.cluster.add_partition(table, name, tablets=1)
        self.cluster.load(table, name)

    def change(self):
        table = self.random.choice(["orders", "orders", "users"])
        names = list(self.cluster.tables[table].partitions)
        self.random.choice([self.cluster.load, self.cluster.compact, self.cluster.clone])(
            table, self.random.choice(names)
        )
        if self.random.random() < 0.2:
            self.add_partition(table)
        elif len(names) > 2:
            self.cluster.drop_partition(table, names[0])

    def back_up(self):
        partition = self.random.choice(list(self.cluster.tables["orders"].partitions))
        only = self.random.choice([None, {"orders": None}, {"orders": [partition]}])
        labels = (f"{'part' if only else 'all'}{number}" for number in itertools.count())
        label = next(label for label in labels if not (self.repository.path / f"__ss_{label}").exists())
        snapshot = self.repository.backup(self.cluster, label, self.now, only=only)
        file = snapshot.tablets[0].files(".dat")[0]
        if self.sound and self.random.random() < 0.15:
            self.random.choice(
                [remove, lambda _: remove(snapshot.info), lambda _: snapshot.rewrite(file, b"truncated")]
            )(file)
        else:
            partitions = {(tablet.table, tablet.partition) for tablet in snapshot.tablets}
            self.sound.append(Backup(self.now, snapshot, files_in(snapshot.path), partitions, not only))
        backdate(snapshot.path)

    def meddle(self):
        newest, chance = self.sound[-1], self.random.random()
        if chance < 0.04:
            choice = ("--snapshot", newest.snapshot.label, "--timestamp", newest.snapshot.timestamp)
            self.ctl("repository hold", self.safe, *choice)
            newest.is_held = True
        elif chance < 0.1:
            put(newest.snapshot.path / ".DS_Store")
        elif chance < 0.15:
            self.ctl("repository copy", self.safe, "--to", self.second)
            self.random.choice([flip, remove])(
                self.random.choice(sorted(self.packs(), key=lambda pack: pack.stat().st_size))
            )
            self.ctl("native repair", self.safe, "--from", self.second)
        elif chance < 0.2:
            self.rot(newest.snapshot.tablets[0].files(".dat")[0].read_bytes())
            self.ctl("repository verify", self.safe, "--record", code=ANY)

    def promised(self):
        """The backups that the manual says stay in the vault."""
        kept = {backup for backup in self.sound if backup.is_held}
        for table, (period, count) in itertools.product(
            self.cluster.tables, [("%F", KEEP_DAILY), ("%Y%m", KEEP_MONTHLY)]
        ):
            newest = {backup.time.strftime(period): backup for backup in self.sound if table in dict(backup.partitions)}
            kept.update(list(newest.values())[-count:])
        for backup in self.newest_by_partition().values():
            is_dropped = any(later.is_whole and later.time > backup.time for later in self.sound)
            if not is_dropped or (self.now - backup.time).days < RELEASE_DAYS:
                kept.add(backup)
        return kept

    def newest_by_partition(self):
        return {partition: backup for backup in self.sound for partition in backup.partitions}

    def check(self):
        promised = self.promised()
        for backup in promised:
            target = self.folder()
            self.restore(backup.snapshot.label, target, "--timestamp", backup.snapshot.timestamp, code=ANY)
            self.assertEqual(
                files_in(target / self.repository.path.name / backup.snapshot.path.name), backup.files, backup.time
            )
        # Unsound snapshots and the parts of a month add a few.
        self.assertLess(len(list(self.safe.glob("*/*/__info_*"))), len(promised) + 15)

        target = self.folder()
        self.ctl(
            "native restore", self.safe, "--database", "shop", "--whole-databases", "all", "--to", target, code=ANY
        )
        written = [files_in(folder) for folder in target.glob("*/__ss_*")]
        for (table, partition), backup in self.newest_by_partition().items():
            if partition in self.cluster.tables[table].partitions:
                self.assertIn(backup.files, written, (table, partition))
                self.assertEqual(files_in(backup.snapshot.path), backup.files, (table, partition))
