//! Byte-level tests of the image format: golden files, round trips, bit flips and truncation.

use super::*;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::cluster::{Access, User};
use coffer_fe_meta::catalog::job::BackupState;
use coffer_fe_meta::catalog::schedule::{ScheduleSpec, Selection, Timing};
use coffer_fe_meta::command::{Command, NewBackup, NewPartition, NewRepository, NewTable, Outcome, ScheduleChange};
use coffer_proto::ids::{BackendId, RepositoryId, TableId};
use coffer_stdx::ErrorKind;
use coffer_table::{Bound, Column, ColumnType, KeyRange, Scalar, Schema};
use openraft::{BasicNode, CommittedLeaderId, LogId, Membership, StoredMembership};
use std::collections::{BTreeMap, BTreeSet};

fn created(state: &mut State, command: &Command) -> u64 {
    match apply(state, command) {
        Outcome::Created(id) => id,
        other => panic!("{other:?}"),
    }
}

fn table(db: DbId, backend: BackendId) -> NewTable {
    let column = Column {
        name: "k".to_owned(),
        kind: ColumnType::Int,
        nullable: false,
        default: None,
        key: true,
        comment: String::new(),
        aggregate: None,
    };
    let bound = |n| vec![Bound::Value(Scalar::Int(n))];
    let partition = NewPartition {
        name: "p".to_owned(),
        range: Some(KeyRange::new(bound(0), bound(10))),
        replication_num: 1,
        placement: vec![vec![backend]; 2],
    };
    NewTable {
        db,
        name: "t".to_owned(),
        schema: Schema {
            columns: vec![column],
            model: coffer_table::Model::Duplicate,
            past: coffer_table::Past::default(),
        },
        partition_columns: vec!["k".to_owned()],
        partitioning: Default::default(),
        bucket_columns: vec!["k".to_owned()],
        properties: BTreeMap::from([("replication_num".to_owned(), "1".to_owned())]),
        comment: "c".to_owned(),
        partitions: vec![partition],
        now_ms: 5,
    }
}

/// A state with one object of every kind.
fn sample() -> State {
    let mut state = State::default();
    apply(&mut state, &Command::Bootstrap { cluster_id: "c".to_owned() });
    apply(&mut state, &Command::AddBackends { addresses: vec![("b".to_owned(), 9050)], now_ms: 1 });
    let backend = *state.backends.keys().next().unwrap();
    apply(&mut state, &Command::AddBrokers { name: "br".to_owned(), addresses: vec!["h:8000".to_owned()] });
    let repository = RepositoryId(created(
        &mut state,
        &Command::CreateRepository(NewRepository {
            name: "r".to_owned(),
            remote_name: "r".to_owned(),
            read_only: false,
            access: Access::Broker("br".to_owned()),
            location: "file:///r".to_owned(),
            properties: BTreeMap::from([("s3.secret_key".to_owned(), "hidden".to_owned())]),
            now_ms: 3,
            limits: None,
        }),
    ));
    apply(&mut state, &Command::SetUser { name: "u".to_owned(), user: User { admin: true, ..User::default() } });
    let db = DbId(created(&mut state, &Command::CreateDatabase { name: "d".to_owned() }));
    created(&mut state, &Command::CreateDatabase { name: "empty".to_owned() });
    let table = TableId(created(&mut state, &Command::CreateTable(table(db, backend))));
    let begin = Command::BeginTransaction { label: "l".to_owned(), db, table, now_ms: 10, deadline_ms: 1_000 };
    created(&mut state, &begin);
    created(&mut state, &Command::CreateBackup(backup(db, repository)));
    state
}

fn backup(db: DbId, repository: RepositoryId) -> NewBackup {
    NewBackup {
        db,
        label: "s".to_owned(),
        repository,
        objects: Vec::new(),
        timestamp: "2024-01-01-00-00-00".to_owned(),
        timeout_s: 600,
        pack_prefix: "ab".to_owned(),
        now_ms: 100,
        metadata_only: false,
        warnings: Vec::new(),
        incremental: false,
    }
}

fn meta() -> SnapshotMeta {
    let last = Some(LogId::new(CommittedLeaderId::new(2, 1), 40));
    let nodes = BTreeMap::from([(1, BasicNode::new("127.0.0.1:9010"))]);
    let members = Membership::new(vec![BTreeSet::from([1])], nodes);
    SnapshotMeta {
        last_log_id: last,
        last_membership: StoredMembership::new(last, members),
        snapshot_id: "40-x".to_owned(),
    }
}

fn image() -> Vec<u8> {
    let mut bytes = Vec::new();
    let length = write(&mut bytes, &meta(), &sample()).unwrap();
    assert_eq!(length, bytes.len() as u64);
    bytes
}

fn read_back(bytes: &[u8]) -> Result<(SnapshotMeta, State)> {
    read(bytes, Path::new("/meta/snapshot"))
}

#[test]
fn an_image_reads_back() {
    let bytes = image();
    assert_eq!(read_back(&bytes).unwrap(), (meta(), sample()));
    assert_eq!(read_meta(&bytes[..], Path::new("s")).unwrap(), meta());
    // The encoding is deterministic, so every frontend writes the same bytes.
    assert_eq!(image(), bytes);
}

#[test]
fn an_image_includes_the_recycle_bin_and_views() {
    use coffer_fe_meta::definition::{Definition, NewView};
    let mut state = sample();
    let (db, table) = {
        let database = state.find_database("d").unwrap();
        (database.id, database.tables.keys().next().copied().unwrap())
    };
    let view = coffer_fe_meta::catalog::view::View {
        id: TableId(0),
        name: "v".to_owned(),
        columns: Vec::new(),
        query: "SELECT 1".to_owned(),
        comment: String::new(),
        created_ms: 1,
    };
    created(&mut state, &Command::Define(Definition::CreateView(NewView { db, view, replace: false })));
    apply(&mut state, &Command::Define(Definition::RecycleTable { db, table, now_ms: 9 }));
    assert_eq!(state.bin.len(), 1);
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &state).unwrap();
    assert_eq!(read_back(&bytes).unwrap().1, state);
}

#[test]
fn images_of_version_2_are_read() {
    // The golden file dates from the introduction of the format. New state fields need defaults to keep it readable.
    let golden = include_bytes!("../golden/image-v2.bin");
    let (found, state) = read_back(golden).unwrap();
    assert_eq!(found, meta());
    let sample = sample();
    assert_eq!((&state.databases, &state.transactions), (&sample.databases, &sample.transactions));
    assert_eq!((&state.backups, &state.repositories), (&sample.backups, &sample.repositories));
    assert_eq!((state.next_id, &state.backends, &state.brokers), (sample.next_id, &sample.backends, &sample.brokers));
}

/// The sample plus the additions of feature version 5: the earlier types of a SUM column.
fn sample_of_rules_5() -> State {
    let mut state = State { rules: feature_version::COLUMN_HISTORY, ..sample() };
    let table = state.databases.values_mut().flat_map(|database| database.tables.values_mut()).next().unwrap();
    let schema = &mut table.schema;
    let sum = Column { aggregate: Some(coffer_table::Aggregate::Sum), ..Column::new("total", ColumnType::Int) };
    schema.model = coffer_table::Model::Aggregate;
    schema.columns.push(sum);
    schema.widen_column(schema.columns.len() - 1, ColumnType::BigInt).unwrap();
    assert!(schema.has_widened_sums());
    state
}

#[test]
fn images_of_rules_5_are_read() {
    let (_, state) = read_back(include_bytes!("../golden/image-rules-5.bin")).unwrap();
    assert_eq!((state.rules, state.databases), (5, sample_of_rules_5().databases));
}

/// The sample plus the additions of feature version 6: a backup history, and a schedule with a running incremental
/// backup.
fn sample_of_rules_6() -> State {
    let mut state = State { rules: feature_version::INCREMENTAL, ..sample() };
    let job = state.backups.values_mut().next().unwrap();
    job.tables[0].partitions.values_mut().for_each(|partition| partition.visible_version = 7);
    job.state = BackupState::UploadInfo { manifests: Vec::new(), meta: String::new() };
    let (from, to, job) = (job.state.name().to_owned(), BackupState::Finished, job.clone());
    apply(
        &mut state,
        &Command::AdvanceBackup { job: job.id, from, to, counts: None, now_ms: 200, passed_over: Vec::new() },
    );
    let spec = ScheduleSpec {
        name: "hourly".to_owned(),
        database: Some(job.db_name),
        repository: job.repository,
        selection: Selection::default(),
        timing: Timing::Cron("0 * * * *".to_owned()),
        properties: BTreeMap::from([("keep_last".to_owned(), "24".to_owned())]),
    };
    let backup =
        Box::new(NewBackup { label: "hourly_1".to_owned(), incremental: true, ..backup(job.db, job.repository) });
    for change in
        [ScheduleChange::Create(Box::new(spec)), ScheduleChange::Run, ScheduleChange::Start { ticket: 1, backup }]
    {
        apply(&mut state, &Command::Schedule { id: "a1".to_owned(), change, now_ms: 300 }).into_result().unwrap();
    }
    assert_eq!((state.backup_history.len(), state.schedules.len(), state.backups.len()), (1, 1, 2));
    state
}

#[test]
fn images_of_rules_6_are_read() {
    let ((_, state), sample) = (read_back(include_bytes!("../golden/image-rules-6.bin")).unwrap(), sample_of_rules_6());
    assert_eq!((state.rules, state.backup_history), (6, sample.backup_history));
    assert_eq!((state.schedules, state.backups), (sample.schedules, sample.backups));
}

/// The sample plus the additions of feature version 7: a finished and a running verification, and the progress of a
/// schedule's continuous verification.
fn sample_of_rules_7() -> State {
    use coffer_fe_meta::catalog::verify::*;
    use coffer_fe_meta::command::VerifyChange;
    let mut state = State { rules: feature_version::PROTECTION, ..sample_of_rules_6() };
    let schedule = state.schedules.values_mut().next().unwrap();
    schedule.rotation.backups = 1;
    let turn = VerifySpec {
        repository: schedule.spec.repository,
        target: VerifyTarget::Schedule { id: schedule.id.clone(), name: schedule.spec.name.clone() },
        mode: VerifyMode::Full,
        share: Share::Turn { first: 0, last: 99, cycle: None },
        timeout_s: 600,
    };
    let target = VerifyTarget::Snapshot { label: "l".to_owned(), timestamp: None };
    let repair = VerifySpec { target, mode: VerifyMode::Repair, share: Share::All, ..turn.clone() };
    let job = coffer_proto::ids::JobId(state.next_id);
    let checkpoint = Checkpoint { position: 7, suspects: ["ab".to_owned()].into(), ..Checkpoint::default() };
    let damage = vec![DamagedObject { object: "p".to_owned(), snapshots: vec!["l".to_owned()], ..Default::default() }];
    let result = VerifyResult { damaged_objects: 1, damage, damaged_snapshots: 1, ..VerifyResult::default() };
    for change in [
        VerifyChange::Create(turn),
        VerifyChange::Checkpoint { job, checkpoint },
        VerifyChange::Finish { job, result },
        VerifyChange::Create(repair),
    ] {
        apply(&mut state, &Command::Verify { change, now_ms: 400 }).into_result().unwrap();
    }
    state
}

#[test]
fn images_of_rules_7_are_read() {
    let ((_, state), sample) = (read_back(include_bytes!("../golden/image-rules-7.bin")).unwrap(), sample_of_rules_7());
    assert_eq!((state.rules, state.verifications), (7, sample.verifications));
    assert_eq!((state.schedules, state.repository_health), (sample.schedules, sample.repository_health));
}

/// The sample plus the additions of feature version 8: a standby with a copied and a pending label, a mirror restore,
/// and copied accounts.
fn sample_of_rules_8() -> State {
    use coffer_fe_meta::catalog::database::{STANDBY, STANDBY_OWNER};
    use coffer_fe_meta::catalog::job::{RestoreOptions, RestoredBytes, TransferPlan};
    use coffer_fe_meta::command::NewRestore;
    use coffer_fe_meta::command::RestoreStep::*;
    use coffer_fe_meta::definition::{DatabaseChange, Definition};
    use coffer_proto::ids::{JobId, TabletId};
    let mut state = State { rules: feature_version::STANDBY, ..sample() };
    let (db, backend) = (state.database("empty").unwrap().id, *state.backends.keys().next().unwrap());
    created(&mut state, &Command::CreateTable(table(db, backend)));
    let owner = BTreeMap::from([(STANDBY_OWNER.to_owned(), "o".to_owned())]);
    let properties = owner.clone().into_iter().chain([(STANDBY.to_owned(), "true".to_owned())]).collect();
    let add = |label: &str| {
        let change = DatabaseChange::AddLabels(vec![label.to_owned()]);
        Command::Define(Definition::AlterDatabaseIf { db, expected: owner.clone(), change })
    };
    for command in [Command::Define(Definition::SetDatabase { db, properties }), add("copied")] {
        apply(&mut state, &command).into_result().unwrap();
    }
    let donors = BTreeMap::from([(TabletId(1), vec![TabletId(2)])]);
    let transfer = TransferPlan { donors, pack_prefix: "ab".to_owned(), source_cluster: 7, ..TransferPlan::default() };
    let restore = NewRestore {
        db,
        label: "s".to_owned(),
        timestamp: "2024-01-01-00-00-00".to_owned(),
        repository: state.repository("r").unwrap().id,
        objects: String::new(),
        properties: owner.clone(),
        timeout_s: 600,
        targets: Vec::new(),
        views: Vec::new(),
        manifests: Vec::new(),
        bytes: 6,
        files: 1,
        shares: Vec::new(),
        now_ms: 500,
        options: RestoreOptions { mirror: true, purge: true, transfer: Some(transfer), ..RestoreOptions::default() },
        warnings: Vec::new(),
    };
    let job = JobId(created(&mut state, &Command::CreateRestore(restore)));
    for to in [Snapshoting, Download, Downloading, Commit, Committing] {
        let from = state.restores[&job].state.name().to_owned();
        apply(&mut state, &Command::AdvanceRestore { job, from, to, now_ms: 600 }).into_result().unwrap();
    }
    apply(&mut state, &add("pending")).into_result().unwrap();
    let job = state.restores.get_mut(&job).unwrap();
    job.restored.insert(0, RestoredBytes { downloaded: 1, peer_copied: 2, reused: 3 });
    assert_eq!((job.purged.len(), state.transactions.len()), (1, 2));
    state.users.get_mut("u").unwrap().copied_from = Some("other".to_owned());
    state.roles.entry("copy".to_owned()).or_default().copied_from = Some("other".to_owned());
    state
}

#[test]
fn images_of_rules_8_are_read() {
    let golden = include_bytes!("../golden/image-rules-8.bin");
    assert_eq!(read_back(golden).unwrap().1, sample_of_rules_8());
}

/// The sample plus the additions of feature version 9: a table that CREATE TABLE AS SELECT is filling, with the new
/// column types and reserved ids, an overwrite, and a Broker Load.
fn sample_of_rules_9() -> State {
    use coffer_fe_meta::catalog::broker_load::BrokerLoadJob;
    use coffer_fe_meta::command::write::{Rewrite, Write};
    use coffer_proto::ids::TransactionId;
    use coffer_table::nested::{Container, Nested};
    let mut state = State { rules: feature_version::ADOPTION, ..sample() };
    let (db, backend) = (state.database("empty").unwrap().id, *state.backends.keys().next().unwrap());
    let open = state.transactions.values().next().unwrap().clone();
    let mut new = table(db, backend);
    let array = ColumnType::Nested(Nested::new(Container::Array(ColumnType::Int)).unwrap());
    let kinds = [ColumnType::Json, ColumnType::Variant, ColumnType::Binary { length: 4 }, array];
    new.schema.model = coffer_table::Model::Primary;
    new.schema.columns.extend(kinds.iter().zip(["j", "v", "b", "a"]).map(|(kind, name)| Column::new(name, *kind)));
    new.schema.columns.push(Column {
        default: Some(coffer_table::auto_increment::default_text(5)),
        aggregate: Some(coffer_table::Aggregate::Sequence),
        ..Column::new("id", ColumnType::BigInt)
    });
    let create = Write::CreateTableAs { table: new, label: "filling".to_owned(), deadline_ms: 1_000 };
    let transaction = TransactionId(created(&mut state, &Command::Write(create)));
    let overwrite = Rewrite {
        transaction: open.id,
        partitions: state.table_by_id(open.db, open.table).unwrap().1.partitions.keys().map(|id| (*id, 1)).collect(),
        remove: Some(coffer_table::Predicate::ALL),
        seen: (0, 0),
        rows: 0,
        tablets: Vec::new(),
        missed: Vec::new(),
        now_ms: 20,
    };
    let job = Box::new(BrokerLoadJob { user: "u".to_owned(), files: 2, read_files: 1, ..BrokerLoadJob::default() });
    for command in [
        Command::Write(Write::ReserveIds { transaction, count: 3, above: 7 }),
        Command::DescribeBrokerLoad { transaction, job },
        Command::Write(Write::CommitRewrite(overwrite)),
    ] {
        apply(&mut state, &command).into_result().unwrap();
    }
    state
}

#[test]
fn images_of_rules_9_are_read() {
    let golden = include_bytes!("../golden/image-rules-9.bin");
    assert_eq!(read_back(golden).unwrap().1, sample_of_rules_9());
}

/// The sample plus the additions of feature version 10: a schedule's list of owned snapshots, and a recovery epoch in
/// which a partition advanced to its replicas' version.
fn sample_of_rules_10() -> State {
    use coffer_fe_meta::command::{LedgerChange, RollForward, ScheduleChange, Settlement};
    let mut state = sample_of_rules_6();
    coffer_fe_meta::apply::begin_epoch(&mut state, 1_800_000_000_000);
    let id = state.schedules.keys().next().unwrap().clone();
    let change = ScheduleChange::Ledger(LedgerChange::Adopt(vec![("adopted".to_owned(), 7)]));
    let partition = state.all_partitions().next().unwrap().partition.id;
    let forward = vec![RollForward { partition, version: 9, lineage: Default::default() }];
    let settlement = Settlement { forward, now_ms: 30, ..Settlement::default() };
    for command in [Command::Schedule { id, change, now_ms: 20 }, Command::Settle(settlement)] {
        apply(&mut state, &command).into_result().unwrap();
    }
    (state.rules, state.resilience) = (feature_version::RECOVERY, Default::default());
    state
}

#[test]
fn images_of_rules_10_are_read() {
    let (_, state) = read_back(include_bytes!("../golden/image-rules-10.bin")).unwrap();
    assert_eq!(state.recovery.rolled_forward().count(), 1);
    assert_eq!(state, sample_of_rules_10());
}

/// The sample plus the additions of feature version 11: hours for a rate limit, a stalled backup that gave way, a paused
/// one, and a notification with queued events and a delivery error.
fn sample_of_rules_11() -> State {
    use coffer_fe_meta::catalog::job::JobError;
    use coffer_fe_meta::catalog::job_condition::{ConditionChange, Pause, Stall};
    use coffer_fe_meta::catalog::notification::EventKind;
    use coffer_fe_meta::command::NotificationChange;
    let mut state = sample_of_rules_6();
    let run = |state: &mut State, command| drop(apply(state, &command).into_result().unwrap());
    run(&mut state, Command::UseRules { rules: feature_version::UNATTENDED });
    let scheduled = state.backups.values().next_back().unwrap().clone();
    let hours = (coffer_fe_meta::catalog::rate::HOURS.to_owned(), "08:00-18:00".to_owned());
    state.repositories.get_mut(&scheduled.repository).unwrap().properties.extend([hours]);
    let (id, text) = ("n1".to_owned(), str::to_owned);
    let (secrets, events) = (BTreeMap::from([(text("url"), text("sealed"))]), EventKind::ALL.into());
    let databases = vec![(scheduled.db, BTreeMap::from([(EventKind::Stalled, text("safe mode"))]))];
    for change in [
        NotificationChange::Create {
            id: id.clone(),
            name: text("ops"),
            origin: text("https://h"),
            secrets,
            events,
            now_ms: 400,
        },
        NotificationChange::Health { databases, now_ms: 401 },
        NotificationChange::Undelivered { id, error: text("HTTP 503"), now_ms: 402 },
    ] {
        run(&mut state, Command::Notification(change));
    }
    let stall = Stall {
        awaits_backend: true,
        since_ms: 350,
        error: JobError { kind: text("UNAVAILABLE"), message: text("safe mode") },
    };
    run(&mut state, Command::JobCondition { job: scheduled.id, change: ConditionChange::Stall(stall) });
    run(
        &mut state,
        Command::CreateBackup(NewBackup { label: text("manual"), ..backup(scheduled.db, scheduled.repository) }),
    );
    let job = state.running_job(scheduled.db).unwrap().id;
    let pause = Pause { since_ms: 500, until_ms: 900, bytes: 7, files: 1 };
    run(&mut state, Command::JobCondition { job, change: ConditionChange::Pause(pause) });
    let ticket = state.find_schedule("hourly").unwrap().targets[&scheduled.db_name].ticket.unwrap();
    let change =
        ScheduleChange::NotStarted { database: scheduled.db_name, ticket, error: Some(text("full")), retry: true };
    run(&mut state, Command::Schedule { id: text("a1"), change, now_ms: 600 });
    state
}

#[test]
fn images_of_rules_11_are_read() {
    let (_, state) = read_back(include_bytes!("../golden/image-rules-11.bin")).unwrap();
    assert_eq!((state.job_conditions.len(), state.notifications.find("ops").unwrap().outbox.len()), (2, 2));
    assert_eq!(state, sample_of_rules_11());
}

/// The sample plus the additions of feature version 12: a journal, an archive with a stored record, and an attachment.
fn sample_of_rules_12() -> State {
    use coffer_fe_meta::catalog::attachment::Attachment;
    use coffer_fe_meta::catalog::history::Author;
    use coffer_fe_meta::command::{ArchiveStep, UndoChange};
    let (mut state, text, now_ms) = (State { rules: feature_version::UNDO, ..sample() }, str::to_owned, 300);
    let run = |state: &mut State, command| {
        let (author, command) = (Author { user: text("u"), kind: text("INSERT") }, Box::new(command));
        apply(state, &Command::Stamped { now_ms, author, command }).into_result().unwrap();
    };
    let repository = std::mem::take(&mut state.backups).values().next().unwrap().repository;
    let load = state.transactions.values().next().unwrap().clone();
    let (db, table, transaction) = (load.db, load.table, load.id);
    let mut database = Box::new(state.databases[&db].clone());
    let partitions: Vec<_> = database.tables[&table].partitions.keys().copied().collect();
    let spec = ScheduleSpec {
        name: text("s"),
        database: Some(text("d")),
        repository,
        selection: Selection::default(),
        timing: Timing::Cron(text("0 * * * *")),
        properties: BTreeMap::from([(text("continuous"), text("10 SECOND"))]),
    };
    let start = ScheduleChange::Start { ticket: 1, backup: Box::new(backup(db, repository)) };
    for change in [ScheduleChange::Create(Box::new(spec)), ScheduleChange::Run, start] {
        run(&mut state, Command::Schedule { id: text("a1"), change, now_ms });
    }
    let step = ArchiveStep::Stored { segment: text("ab"), number: 0, checksum: text("00"), changes: 0, items: 0 };
    database.name = text("monday");
    let attachment = Box::new(Attachment {
        repository,
        label: text("s"),
        timestamp: text("2024-01-01-00-00-00"),
        manifests: vec![text("m")],
        lease: Some(text("l")),
        expires_ms: 900,
        tablets: partitions.iter().map(|id| (*id, vec![coffer_proto::ids::TabletId(7)])).collect(),
    });
    for command in [
        Command::Undo(UndoChange::Archive { db, schedule: text("a1"), step, now_ms }),
        Command::CommitTransaction { transaction, partitions, rows: 1, tablets: vec![], missed: vec![], now_ms },
        Command::MakeVisible { transaction, now_ms },
        Command::SetProperties { db, table, properties: BTreeMap::from([(text("history_retention"), text("2h"))]) },
        Command::BeginTransaction { label: text("open"), db, table, now_ms, deadline_ms: 1_000 },
        Command::Undo(UndoChange::Attach { database, attachment }),
    ] {
        run(&mut state, command);
    }
    state
}

#[test]
fn images_of_rules_12_are_read() {
    let (_, state) = read_back(include_bytes!("../golden/image-rules-12.bin")).unwrap();
    let (db, ..) = state.history.archives().next().unwrap();
    assert_eq!((state.history.journal(db).unwrap().entries_from(0).count(), state.attachments.len()), (2, 1));
    assert_eq!(state, sample_of_rules_12());
}

#[test]
fn releases_without_feature_versions_refuse_a_versioned_state() {
    let ruled = State { rules: feature_version::KNOWN, ..sample() };
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &ruled).unwrap();
    assert_eq!((u32_at(&image(), MAGIC.len()), u32_at(&bytes, MAGIC.len())), (2, 3));
    assert_eq!(read_back(&bytes).unwrap().1, ruled);
}

#[test]
fn every_flipped_or_missing_byte_is_detected() {
    let bytes = image();
    for at in 0..bytes.len() {
        let mut broken = bytes.clone();
        broken[at] ^= 0x20;
        let error = read_back(&broken).unwrap_err();
        assert!(error.message().contains("/meta/snapshot"), "byte {at}: {error}");
        assert!(matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotSupported), "byte {at}: {error}");
    }
    for length in 0..bytes.len() {
        assert_eq!(read_back(&bytes[..length]).unwrap_err().kind(), ErrorKind::Corrupt, "{length}");
    }
    let longer = [&bytes[..], b"x"].concat();
    assert!(read_back(&longer).unwrap_err().message().contains("follows its end"));
}

#[test]
fn a_removed_or_reordered_section_is_detected() {
    let bytes = image();
    let mut starts = Vec::new();
    let mut at = MAGIC.len() + 4;
    while at < bytes.len() {
        starts.push(at);
        at += SECTION_HEAD_BYTES + u32_at(&bytes, at + 1) as usize;
    }
    for pair in starts.windows(2) {
        let without = [&bytes[..pair[0]], &bytes[pair[1]..]].concat();
        assert_eq!(read_back(&without).unwrap_err().kind(), ErrorKind::Corrupt);
        let twice = [&bytes[..pair[1]], &bytes[pair[0]..]].concat();
        assert_eq!(read_back(&twice).unwrap_err().kind(), ErrorKind::Corrupt);
    }
}

mod export;
mod migrations;
mod notes;
mod rules_13;
mod rules_14;
mod rules_15;
mod rules_16;
mod rules_17;
mod rules_18;
mod rules_19;
mod rules_20;
mod wrong_rows;
