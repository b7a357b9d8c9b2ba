//! Fixture for incremental backup tests: a database with its own repository, and the expected rows of each snapshot.

use anyhow::{Context, Result, ensure};
use coffer_tests::cluster::Builder;
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const INCREMENTAL: &str = "PROPERTIES ('type' = 'incremental')";
/// Without this property, a restore in the same cluster would reuse local files and not test the repository.
pub(crate) const FORCE_DOWNLOAD: &str = "PROPERTIES ('force_download' = 'true')";
/// The number of small rowsets that triggers a compaction.
pub(crate) const COMPACTION_ROWSETS: u64 = 8;

/// Sorted rows by table name.
pub(crate) type Contents = BTreeMap<String, Vec<Vec<String>>>;

/// A cluster whose jobs can be paused.
pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    failpoints: tempfile::TempDir,
    restores: AtomicU64,
}

impl Site {
    pub(crate) async fn start(builder: Builder) -> Result<Site> {
        let failpoints = tempfile::tempdir()?;
        let config = format!("job_hold_dir = '{}'", failpoints.path().display());
        Ok(Site { cluster: builder.config("fe", &config).start().await?, failpoints, restores: AtomicU64::new(0) })
    }

    /// One frontend and one backend.
    pub(crate) async fn small() -> Result<Site> {
        Site::start(Cluster::builder().brokers(0)).await
    }

    /// Another small cluster that can reach this one's local repositories.
    pub(crate) async fn peer(&self) -> Result<Site> {
        let roots = format!("local_roots = ['{}']", self.cluster.repos().display());
        Site::start(Cluster::builder().brokers(0).config("", &roots)).await
    }

    /// Makes jobs pause at `failpoint`, a job state with an optional `.begun` suffix, until [`Site::resume`].
    pub(crate) fn pause_at(&self, failpoint: &str) -> Outcome {
        Ok(std::fs::write(self.failpoints.path().join(failpoint), "")?)
    }

    pub(crate) fn resume(&self) -> Outcome {
        Ok(files(self.failpoints.path()).iter().try_for_each(std::fs::remove_file)?)
    }

    /// Like [`Site::resume`], but leaves the other failpoints set.
    pub(crate) fn resume_from(&self, failpoint: &str) -> Outcome {
        Ok(std::fs::remove_file(self.failpoints.path().join(failpoint))?)
    }

    /// A database with an empty table `t`, and a local repository of the same name.
    pub(crate) async fn database(&self, name: &str) -> Result<Database<'_>> {
        let create = format!("CREATE REPOSITORY {name} WITH LOCAL ON LOCATION '{}'", self.cluster.location(name));
        let mut db = self.database_with(name, create).await?;
        db.root = Some(self.cluster.repos().join(name).join(format!("__coffer_repository_{name}")));
        Ok(db)
    }

    /// Like [`Site::database`], for any storage. `root` stays unset, so tests cannot inspect the repository's files.
    pub(crate) async fn database_with(&self, name: &str, create_repository: String) -> Result<Database<'_>> {
        let db = Database {
            site: self,
            name: name.to_owned(),
            repository: name.to_owned(),
            create_repository,
            root: None,
            snapshots: BTreeMap::new(),
            last: Sizes::default(),
            loads: 0,
        };
        db.create().await?;
        db.create_table("t", "DUPLICATE").await?;
        Ok(db)
    }
}

/// `NewBytes` and `ReusedBytes` of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) new: u64,
    pub(crate) reused: u64,
}

impl Sizes {
    fn of(row: &Row) -> Result<Sizes> {
        Ok(Sizes { new: number(row, "NewBytes")?, reused: number(row, "ReusedBytes")? })
    }

    pub(crate) fn total(self) -> u64 {
        self.new + self.reused
    }

    /// Asserts that the backup reused all of `base` and uploaded something.
    #[track_caller]
    pub(crate) fn assert_extends(self, base: Sizes) {
        assert!(self.new > 0 && self.reused == base.total(), "{self:?} does not extend {base:?}");
    }
}

#[derive(Clone)]
pub(crate) struct Database<'a> {
    pub(crate) site: &'a Site,
    pub(crate) name: String,
    pub(crate) repository: String,
    pub(crate) create_repository: String,
    root: Option<PathBuf>,
    /// What each snapshot must restore, by label.
    pub(crate) snapshots: BTreeMap<String, Contents>,
    /// The sizes of the latest backup.
    pub(crate) last: Sizes,
    loads: u64,
}

impl<'a> Database<'a> {
    async fn create(&self) -> Outcome {
        self.site.cluster.sql().run(&format!("CREATE DATABASE {}", self.name)).await?;
        self.run(&self.create_repository).await
    }

    /// Attaches the repository to another cluster and restores a snapshot there, into a database of the same name.
    pub(crate) async fn copy_to(&self, site: &'a Site, label: &str) -> Result<Database<'a>> {
        let copy = Database { site, ..self.clone() };
        copy.create().await?;
        copy.run(&format!("RESTORE SNAPSHOT {label} FROM {}", copy.repository)).await?;
        copy.sql().job_finished("SHOW RESTORE").await?;
        Ok(copy)
    }

    pub(crate) fn sql(&self) -> Sql {
        self.site.cluster.sql().in_database(&self.name)
    }

    pub(crate) async fn run(&self, statement: &str) -> Outcome {
        self.sql().run(statement).await
    }

    /// Creates a table with two partitions of one tablet each, and two replicas if the cluster has enough backends.
    pub(crate) async fn create_table(&self, table: &str, model: &str) -> Outcome {
        let [sum, max, replace] = if model == "AGGREGATE" { ["SUM", "MAX", "REPLACE"] } else { [""; 3] };
        let replicas = self.site.cluster.of("be-").count().min(2);
        self.run(&format!(
            "CREATE TABLE {table} (k INT, a SMALLINT {sum}, b SMALLINT {max}, c SMALLINT {replace}) {model} KEY(k)
             PARTITION BY RANGE(k) (PARTITION p1 VALUES LESS THAN ('1000'), PARTITION p2 VALUES LESS THAN (MAXVALUE))
             DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '{replicas}')"
        ))
        .await
    }

    /// Runs `count` distinct loads into both partitions. Each repeats half the keys of the previous one.
    pub(crate) async fn load(&mut self, table: &str, count: u64) -> Outcome {
        let mut sql = self.sql();
        let columns = sql.query(&format!("DESCRIBE {table}")).await?.len() as u64;
        for load in self.loads..self.loads + count {
            let row = |key: u64| {
                let value = |column: u64| ((key * 7_919 + load * 104_729) * column % 32_749).to_string();
                format!("({key}, {})", (1..columns).map(value).collect::<Vec<_>>().join(", "))
            };
            let rows: Vec<String> = (load * 10..load * 10 + 20).flat_map(|key| [key, key + 1_000]).map(row).collect();
            sql.run(&format!("INSERT INTO {table} VALUES {}", rows.join(", "))).await?;
        }
        self.loads += count;
        Ok(())
    }

    /// Waits until every replica of `t` is current and has too few rowsets for another compaction.
    pub(crate) async fn wait_for_compaction(&self) -> Outcome {
        eventually("every replica is compacted", TIMEOUT, || async {
            for replica in self.sql().query("SHOW TABLETS FROM t").await? {
                let compacted = (1..COMPACTION_ROWSETS).contains(&number(&replica, "VersionCount")?);
                ensure!(compacted && replica.get("LstFailedVersion") == "-1", "{replica:?}");
            }
            Ok(())
        })
        .await
    }

    /// Takes two backups, loads once more, and waits until compaction has replaced all the backed-up files on the
    /// replicas. A later backup then cannot reuse those files merely by matching their hashes.
    pub(crate) async fn back_up_and_compact(&mut self) -> Outcome {
        self.load("t", COMPACTION_ROWSETS - 1).await?;
        self.incremental("base1").await?;
        self.load_and_back_up("base2").await?;
        self.load("t", 1).await?;
        self.wait_for_compaction().await
    }

    /// Submits a backup and records the rows of all tables.
    pub(crate) async fn start_backup(&mut self, label: &str, clauses: &str) -> Outcome {
        let rows = contents(self.sql()).await?;
        self.snapshots.insert(label.to_owned(), rows);
        self.run(&format!("BACKUP SNAPSHOT {label} TO {} {clauses}", self.repository)).await
    }

    /// Submits an incremental backup and waits until it pauses in the job state that `failpoint` names.
    pub(crate) async fn start_paused(&mut self, label: &str, failpoint: &str) -> Outcome {
        self.site.pause_at(failpoint)?;
        self.start_backup(label, INCREMENTAL).await?;
        self.wait_for_state("SHOW BACKUP", failpoint.trim_end_matches(".begun")).await
    }

    pub(crate) async fn wait_for_state(&self, show: &str, state: &str) -> Outcome {
        eventually(&format!("{show} reports {state}"), TIMEOUT, || async {
            let job = self.sql().query(show).await?.pop().context("no job")?;
            ensure!(job.get("State") == state, "{job:?}");
            Ok(())
        })
        .await
    }

    /// Waits for the backup, and checks that SHOW BACKUP and SHOW SNAPSHOT agree.
    pub(crate) async fn finish_backup(&mut self) -> Result<Sizes> {
        let job = self.sql().job_finished("SHOW BACKUP").await?;
        let snapshot = self.show_snapshot(job.get("SnapshotName")).await?;
        self.last = Sizes::of(&job)?;
        assert_eq!((snapshot.get("Type"), Sizes::of(&snapshot)?), (job.get("Type"), self.last), "{job:?}");
        Ok(self.last)
    }

    /// Runs a backup, and checks `NewBytes` against the packs that it wrote.
    pub(crate) async fn backup(&mut self, label: &str, clauses: &str) -> Result<Sizes> {
        let before = self.root.is_some().then(|| self.files("packs"));
        self.start_backup(label, clauses).await?;
        let sizes = self.finish_backup().await?;
        if let Some(before) = before {
            let written = &self.files("packs") - &before;
            let bytes = written.iter().map(|pack| blob_bytes(pack)).sum::<Result<u64>>()?;
            assert_eq!((bytes, written.is_empty()), (sizes.new, sizes.new == 0), "{}.{label}: {written:?}", self.name);
        }
        Ok(sizes)
    }

    pub(crate) async fn incremental(&mut self, label: &str) -> Result<Sizes> {
        self.backup(label, INCREMENTAL).await
    }

    /// An incremental backup that must reuse all of the previous backup, if any, and upload something.
    pub(crate) async fn back_up_new_rows(&mut self, label: &str) -> Result<Sizes> {
        let (base, sizes) = (self.last, self.incremental(label).await?);
        ensure!(sizes.new > 0 && sizes.reused == base.total(), "{}.{label}: {sizes:?} after {base:?}", self.name);
        Ok(sizes)
    }

    /// One load into `t`, then [`Database::back_up_new_rows`].
    pub(crate) async fn load_and_back_up(&mut self, label: &str) -> Result<Sizes> {
        self.load("t", 1).await?;
        self.back_up_new_rows(label).await
    }

    /// An incremental backup that must reuse all of the previous backup and upload nothing.
    pub(crate) async fn back_up_without_upload(&mut self, label: &str) -> Outcome {
        let expected = Sizes { new: 0, reused: self.last.total() };
        assert_eq!(self.incremental(label).await?, expected, "{}.{label}", self.name);
        Ok(())
    }

    /// Restores a snapshot into a new database and compares its rows.
    pub(crate) async fn check_restore(&self, label: &str) -> Outcome {
        let target = format!("restored_{}", self.site.restores.fetch_add(1, Ordering::Relaxed));
        self.run(&format!("CREATE DATABASE {target}")).await?;
        let mut sql = self.site.cluster.sql().in_database(&target);
        sql.run(&format!("RESTORE SNAPSHOT {label} FROM {} {FORCE_DOWNLOAD}", self.repository)).await?;
        sql.job_finished("SHOW RESTORE").await?;
        assert_eq!(contents(sql).await?, self.snapshots[label], "{}.{label}", self.name);
        Ok(())
    }

    pub(crate) async fn check_all_restores(&self) -> Outcome {
        for label in self.snapshots.keys() {
            self.check_restore(label).await?;
        }
        Ok(())
    }

    pub(crate) async fn show_snapshot(&self, label: &str) -> Result<Row> {
        let show = format!("SHOW SNAPSHOT ON {} WHERE SNAPSHOT = '{label}'", self.repository);
        self.sql().query(&show).await?.pop().with_context(|| format!("{show}: no row"))
    }

    pub(crate) async fn set_hold(&self, label: &str, hold: bool) -> Outcome {
        self.run(&format!("ALTER SNAPSHOT {label} ON {} SET ('hold' = '{hold}')", self.repository)).await
    }

    pub(crate) async fn drop_snapshot(&mut self, label: &str) -> Outcome {
        self.snapshots.remove(label);
        self.run(&format!("DROP SNAPSHOT {label} ON {}", self.repository)).await
    }

    pub(crate) async fn check_drop_refused(&self, label: &str, reason: &str) -> Outcome {
        let error = self.sql().error(&format!("DROP SNAPSHOT {label} ON {}", self.repository)).await?;
        ensure!(error.message.contains(reason), "expected '{reason}': {}", error.message);
        Ok(())
    }

    /// Runs PRUNE and returns its rows. Asserts that the set of actions before the TOTAL row equals `expected`.
    pub(crate) async fn prune(&self, expected: &[&str]) -> Result<Vec<Row>> {
        let rows = self.sql().query(&format!("PRUNE REPOSITORY {}", self.repository)).await?;
        let (total, items) = rows.split_last().context("PRUNE returned no row")?;
        let actions: BTreeSet<&str> = items.iter().map(|row| row.get("Action")).collect();
        let expected: BTreeSet<&str> = expected.iter().copied().collect();
        assert_eq!((&actions, total.get("Action")), (&expected, "TOTAL"), "{}: {rows:?}", self.name);
        assert_eq!(number(total, "Bytes")? > 0, expected.contains("DELETE"), "{}: {rows:?}", self.name);
        Ok(rows)
    }

    pub(crate) fn root(&self) -> &Path {
        self.root.as_deref().expect("a repository made by Site::database")
    }

    /// The files in a folder of the repository; `""` for all.
    pub(crate) fn files(&self, folder: &str) -> BTreeSet<PathBuf> {
        files(&self.root().join(folder))
    }

    /// Waits until the repository has `count` leases. Leases change asynchronously: a restore acquires its lease in the
    /// background, and a cancelled job releases its lease after cleanup.
    pub(crate) async fn wait_for_leases(&self, count: usize) -> Outcome {
        eventually(&format!("the repository has {count} leases"), TIMEOUT, || async {
            let leases = self.files("leases");
            let writing = leases.iter().any(|path| path.to_string_lossy().contains(".coffer-tmp-"));
            ensure!(leases.len() == count && !writing, "{leases:?}");
            Ok(())
        })
        .await
    }
}

/// The rows of the session's current database.
pub(crate) async fn contents(mut sql: Sql) -> Result<Contents> {
    let mut all = Contents::new();
    for table in sql.table("SHOW TABLES").await? {
        let mut rows = sql.table(&format!("SELECT * FROM {}", table[0])).await?;
        rows.sort();
        all.insert(table[0].clone(), rows);
    }
    Ok(all)
}

pub(crate) fn number(row: &Row, column: &str) -> Result<u64> {
    row.get(column).parse().with_context(|| format!("{column} of {row:?}"))
}

/// The files below `dir`, without a repository's log, which is written in the background.
pub(crate) fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = paths.filter(|path| !path.ends_with("__coffer_repository_.log"));
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { BTreeSet::from([path]) }).collect()
}

/// The size of a pack's blobs: from its 16-byte header to the trailer, whose offset starts the 64-byte footer.
fn blob_bytes(pack: &Path) -> Result<u64> {
    let bytes = std::fs::read(pack)?;
    Ok(u64::from_le_bytes(bytes[bytes.len() - 64..][..8].try_into()?) - 16)
}
