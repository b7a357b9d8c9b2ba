//! Runs jobs without data to completion against a local directory repository.

use crate::backup::commit::Commit;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_meta::catalog::cluster::Access;
use coffer_fe_meta::catalog::job::{BackupState, JobError, Sweep};
use coffer_fe_meta::command::{AlteredRepository, Command, NewBackup, NewPartition, NewRepository, NewTable, Outcome};
use coffer_fe_meta::definition::Definition;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, DbId, JobId, RepositoryId, TransactionId};
use coffer_repo::{PackPrefix, Repository, SnapshotId, SnapshotStatus};
use coffer_stdx::ErrorKind;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use coffer_store::{LocalAccess, PutOptions, Store};
use coffer_table::{Column, ColumnType, Schema};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

struct Fixture {
    meta: Meta,
    config: Arc<Config>,
    db: DbId,
    repository: RepositoryId,
    store: Arc<dyn Store>,
    _dir: tempfile::TempDir,
}

async fn made(meta: &Meta, command: Command) -> u64 {
    match meta.propose(command).await.unwrap() {
        Outcome::Created(id) => id,
        other => panic!("{other:?}"),
    }
}

impl Fixture {
    /// A database `d` with an empty table `t`, and a repository `r`.
    async fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let config = Arc::new(Config { local_roots: vec![dir.path().to_owned()], ..Config::default() });
        let meta = Meta::in_memory();
        let location = format!("file://{}", dir.path().display());
        let spec = coffer_proto::v1::StorageSpec { location: location.clone(), ..Default::default() };
        let store =
            coffer_store::open(&spec, &LocalAccess { roots: config.local_roots.clone(), ..LocalAccess::default() })
                .unwrap();
        Repository::create(Arc::clone(&store), "r", 1).await.unwrap();
        let addresses = vec![("be1".to_owned(), 9050)];
        meta.propose(Command::AddBackends { addresses, now_ms: 1 }).await.unwrap();
        let backend: BackendId = meta.view(|state| *state.backends.keys().next().unwrap());
        let db = DbId(made(&meta, Command::CreateDatabase { name: "d".to_owned() }).await);
        let column = Column {
            name: "k".to_owned(),
            kind: ColumnType::Int,
            nullable: false,
            default: None,
            key: true,
            comment: String::new(),
            aggregate: None,
        };
        let partition =
            NewPartition { name: "t".to_owned(), range: None, replication_num: 1, placement: vec![vec![backend]] };
        let new = NewTable {
            db,
            name: "t".to_owned(),
            schema: Schema {
                columns: vec![column],
                model: coffer_table::Model::Duplicate,
                past: coffer_table::Past::default(),
            },
            partition_columns: Vec::new(),
            partitioning: Default::default(),
            bucket_columns: Vec::new(),
            properties: BTreeMap::new(),
            comment: String::new(),
            partitions: vec![partition],
            now_ms: 1,
        };
        meta.propose(Command::CreateTable(new)).await.unwrap();
        let new = NewRepository {
            name: "r".to_owned(),
            remote_name: "r".to_owned(),
            read_only: false,
            access: Access::Local,
            location,
            properties: BTreeMap::new(),
            now_ms: 1,
            limits: None,
        };
        let repository = RepositoryId(made(&meta, Command::CreateRepository(new)).await);
        Fixture { meta, config, db, repository, store, _dir: dir }
    }

    async fn submit(&self, label: &str) -> JobId {
        let new = NewBackup {
            db: self.db,
            label: label.to_owned(),
            repository: self.repository,
            objects: Vec::new(),
            timestamp: "2022-04-08-15-52-29".to_owned(),
            timeout_s: 86_400,
            pack_prefix: PackPrefix::random().to_string(),
            now_ms: now_ms(),
            metadata_only: false,
            warnings: Vec::new(),
            incremental: false,
        };
        JobId(made(&self.meta, Command::CreateBackup(new)).await)
    }

    fn drive(&self) -> Shutdown {
        let shutdown = Shutdown::new();
        let backends = Backends::disconnected(Arc::clone(&self.config));
        crate::start(self.meta.clone(), backends, Arc::clone(&self.config), shutdown.clone());
        shutdown
    }

    /// Waits until the job is cleaned up and returns the name of its final state.
    async fn cleaned(&self, job: JobId) -> &'static str {
        let mut applied = self.meta.applied();
        let wait = async {
            while !self.meta.view(|state| state.backups[&job].cleaned) {
                applied.changed().await.unwrap();
            }
        };
        tokio::time::timeout(Duration::from_secs(20), wait).await.unwrap();
        self.meta.view(|state| state.backups[&job].state.name())
    }

    async fn snapshots(&self) -> Vec<(String, SnapshotStatus)> {
        let repository = Repository::open(Arc::clone(&self.store), "r").await.unwrap();
        repository.snapshots().await.unwrap().into_iter().map(|entry| (entry.label, entry.status)).collect()
    }
}

#[tokio::test]
async fn an_empty_table_is_backed_up_without_any_backend() {
    let place = Fixture::new().await;
    let _shutdown = place.drive();
    let job = place.submit("s").await;
    assert_eq!(place.cleaned(job).await, "FINISHED");
    assert_eq!(place.snapshots().await, [("s".to_owned(), SnapshotStatus::Complete)]);
    let repository = Repository::open(Arc::clone(&place.store), "r").await.unwrap();
    let info = repository.read_info(&SnapshotId::new("s", "2022-04-08-15-52-29").unwrap()).await.unwrap();
    let meta = repository.read_meta(&info).await.unwrap();
    assert_eq!((meta.tables[0].name.as_str(), meta.tables[0].partitions[0].visible_version), ("t", 1));
}

/// A mock S3 server that sets the repository's access key to `new` and then denies a request signed with `old`. Returns
/// the job's state when the first request with the new key arrives.
async fn serve_s3_with_key_rotation(
    place: &Fixture,
    repository: RepositoryId,
    job: JobId,
    listener: TcpListener,
) -> &'static str {
    loop {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(connection.read_u8().await.unwrap());
        }
        if String::from_utf8_lossy(&request).contains("Credential=new/") {
            return place.meta.view(|state| state.backups[&job].state.name());
        }
        let properties = [("s3.access_key".to_owned(), "new".to_owned())].into();
        let change = AlteredRepository { repository, properties, limits: Default::default() };
        place.meta.propose(Command::AlterRepository(change)).await.unwrap();
        let body = "<?xml version=\"1.0\"?><Error><Code>ExpiredToken</Code><Message>expired</Message></Error>";
        let head = "HTTP/1.1 400 Bad Request\r\nconnection: close";
        let answer = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        connection.write_all(answer.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn expired_credentials_do_not_fail_a_job_that_has_new_ones() {
    let place = Fixture::new().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let properties = [
        ("s3.endpoint", endpoint.as_str()),
        ("s3.access_key", "old"),
        ("s3.secret_key", "s"),
        ("use_path_style", "true"),
    ];
    let new = NewRepository {
        name: "far".to_owned(),
        remote_name: "far".to_owned(),
        read_only: false,
        access: Access::S3,
        location: "s3://bucket/p".to_owned(),
        properties: properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        now_ms: 1,
        limits: None,
    };
    let repository = RepositoryId(made(&place.meta, Command::CreateRepository(new)).await);
    let place = Fixture { repository, ..place };
    let job = place.submit("s").await;
    let _shutdown = place.drive();
    let renewed =
        tokio::time::timeout(Duration::from_secs(20), serve_s3_with_key_rotation(&place, repository, job, listener))
            .await;
    assert_eq!(renewed.expect("nobody comes with the new key"), "SAVE_META");
}

#[tokio::test]
async fn a_label_that_another_cluster_took_meanwhile_ends_the_job_and_leaves_the_other_snapshot() {
    let place = Fixture::new().await;
    let shutdown = place.drive();
    let first = place.submit("s").await;
    assert_eq!(place.cleaned(first).await, "FINISHED");
    let second = place.submit("s").await;
    assert_eq!(place.cleaned(second).await, "CANCELLED");
    let error = place.meta.view(|state| state.backups[&second].error.clone());
    assert!(error.is_some_and(|error| error.message.contains("'s'")));
    assert_eq!(place.snapshots().await, [("s".to_owned(), SnapshotStatus::Complete)]);
    assert!(shutdown.finish(Duration::from_secs(10)).await);
}

#[tokio::test]
async fn elapsed_time_is_recorded_and_resumed_by_the_next_leader() {
    let place = Fixture::new().await;
    let (table, partition) = place.meta.view(|state| {
        let table = state.databases[&place.db].tables.values().next().unwrap();
        (table.id, *table.partitions.keys().next().unwrap())
    });
    let begin = Command::BeginTransaction { label: "l".to_owned(), db: place.db, table, now_ms: 1, deadline_ms: 9 };
    let transaction = TransactionId(made(&place.meta, begin).await);
    let partitions = vec![partition];
    for command in [
        Command::CommitTransaction {
            transaction,
            partitions,
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 1,
        },
        Command::MakeVisible { transaction, now_ms: 1 },
    ] {
        place.meta.propose(command).await.unwrap();
    }
    // The only backend with the rows is down.
    let first = place.drive();
    let job = place.submit("s").await;
    let mut applied = place.meta.applied();
    let written = async {
        while place.meta.view(|state| state.backups[&job].used_ms) == 0 {
            applied.changed().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(20), written).await.unwrap();
    assert_eq!(place.meta.view(|state| state.backups[&job].state.name()), "SNAPSHOTING");
    assert!(first.finish(Duration::from_secs(10)).await);
    place.meta.propose(Command::JobTime { job, used_ms: 86_400_000 }).await.unwrap();
    let _second = place.drive();
    assert_eq!(place.cleaned(job).await, "CANCELLED");
    let cause = place.meta.view(|state| state.backups[&job].error.clone()).unwrap();
    assert!(cause.message.contains("did not end within 86400 s"), "{cause:?}");
}

#[tokio::test]
async fn oversized_metadata_fails_the_job_before_any_work() {
    let place = Fixture::new().await;
    let table = place.meta.view(|state| state.databases[&place.db].tables.values().next().unwrap().id);
    // The table's only partition is renamed too, so the metadata holds this 40 MiB name twice.
    let name = "x".repeat(40 << 20);
    place.meta.propose(Command::Define(Definition::RenameTable { db: place.db, table, name })).await.unwrap();
    let job = place.submit("s").await;
    let _shutdown = place.drive();
    let mut applied = place.meta.applied();
    let ended = async {
        while !place.meta.view(|state| state.backups[&job].state.is_over()) {
            applied.changed().await.unwrap();
        }
    };
    // In a debug build, serializing the name several times is slow while other tests run.
    tokio::time::timeout(Duration::from_secs(180), ended).await.unwrap();
    let (snapshot_finished, error) = place.meta.view(|state| {
        let job = &state.backups[&job];
        (job.times.snapshot_finished, job.error.clone())
    });
    assert!(snapshot_finished == 0 && error.is_some_and(|error| error.message.contains("fewer tables at a time")));
}

#[tokio::test]
async fn a_cancelled_job_is_cleaned_by_the_next_leader() {
    let place = Fixture::new().await;
    let job = place.submit("s").await;
    let error = JobError { kind: "CANCELLED".to_owned(), message: "user cancelled".to_owned() };
    place.meta.propose(Command::CancelJob { job, error, now_ms: 2 }).await.unwrap();
    let _shutdown = place.drive();
    assert_eq!(place.cleaned(job).await, "CANCELLED");
    assert_eq!(place.snapshots().await, []);
}

/// Cancels a backup that made its snapshot visible at `now_ms`.
async fn cancel_after_commit(place: &Fixture, now_ms: u64) -> JobId {
    let (job, open) = (place.submit("s").await, Repository::open(Arc::clone(&place.store), "r").await.unwrap());
    let advance = async |to| {
        let from = place.meta.view(|state| state.backups[&job].state.name().to_owned());
        let step = Command::AdvanceBackup { job, from, to, counts: None, now_ms, passed_over: Vec::new() };
        place.meta.propose(step).await.unwrap();
    };
    advance(BackupState::Snapshoting).await;
    advance(BackupState::UploadSnapshot { holders: Vec::new() }).await;
    advance(BackupState::Uploading { parts: BTreeMap::new() }).await;
    advance(BackupState::SaveMeta { manifests: Vec::new() }).await;
    let state = place.meta.view(Clone::clone);
    let commit = Commit::new(&state, &state.backups[&job]).unwrap();
    advance(BackupState::UploadInfo { manifests: Vec::new(), meta: commit.save_meta(&open).await.unwrap() }).await;
    drop(commit.publish(&open, &Default::default()).await.unwrap());
    let error = JobError { kind: "CANCELLED".to_owned(), message: "user cancelled".to_owned() };
    place.meta.propose(Command::CancelJob { job, error, now_ms }).await.unwrap();
    job
}

#[tokio::test]
async fn only_a_prompt_cleanup_deletes_an_intact_snapshot() {
    for (age_ms, sweep, is_intact, stays) in [
        (0, Sweep::No, true, false),
        (3_600_000, Sweep::No, true, true),
        (0, Sweep::At(u64::MAX), true, true),
        (3_600_000, Sweep::No, false, false),
    ] {
        let place = Fixture::new().await;
        let job = cancel_after_commit(&place, now_ms() - age_ms).await;
        place.meta.propose(Command::PlanSweep { job, sweep }).await.unwrap();
        let open = Repository::open(Arc::clone(&place.store), "r").await.unwrap();
        let objects = open.objects(&SnapshotId::new("s", "2022-04-08-15-52-29").unwrap()).await.unwrap();
        for (path, _) in objects.iter().filter(|(path, _)| !is_intact && path.contains("__meta_")) {
            place.store.delete(path, false).await.unwrap();
        }
        let _shutdown = place.drive();
        assert_eq!(place.cleaned(job).await, "CANCELLED");
        let expected = Vec::from_iter(stays.then(|| ("s".to_owned(), SnapshotStatus::Complete)));
        assert_eq!(place.snapshots().await, expected, "{age_ms} {sweep:?}");
    }
}

#[tokio::test]
async fn the_sweep_removes_late_writes() {
    let place = Fixture::new().await;
    let job = place.submit("s").await;
    let error = JobError { kind: "CANCELLED".to_owned(), message: "user cancelled".to_owned() };
    let planned = Sweep::At(1);
    for command in [
        Command::CancelJob { job, error, now_ms: 1 },
        Command::PlanSweep { job, sweep: planned },
        Command::JobCleaned { job },
    ] {
        place.meta.propose(command).await.unwrap();
    }
    let prefix = place.meta.view(|state| state.backups[&job].pack_prefix.clone());
    let late = format!("__coffer_repository_r/packs/{prefix}/07/late");
    place.store.put(&late, coffer_store::from_bytes("late"), PutOptions::default()).await.unwrap();
    let _shutdown = place.drive();
    let mut applied = place.meta.applied();
    let wait = async {
        while place.meta.view(|state| state.backups[&job].sweep == planned || !state.backups[&job].cleaned) {
            applied.changed().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(20), wait).await.unwrap();
    assert_eq!(place.store.stat(&late).await.unwrap_err().kind(), ErrorKind::NotFound);
    // The job is not done, because the only backend is down and may still hold its files.
    assert!(place.meta.view(|state| !state.backups[&job].is_done()));
}
