//! Tests of the backup history's records and limits.

use crate::apply::fixtures::{Sample, new_repository};
use crate::catalog::backup_history::PastBackup;
use crate::catalog::job::{BackupState, JobError, ManifestPart};
use crate::command::{Command, NewBackup};
use crate::{feature_version, fixtures};
use coffer_proto::ids::{JobId, RepositoryId};

const FINISHED_MS: u64 = 200;

/// A sample cluster in which both partitions are at version 2.
fn loaded() -> Sample {
    let mut sample = Sample::new();
    load(&mut sample, "p1");
    load(&mut sample, "p2");
    sample
}

fn load(sample: &mut Sample, name: &str) {
    let id = sample.partition(name);
    let table = sample.state.databases.get_mut(&sample.db).unwrap().tables.get_mut(&sample.table).unwrap();
    let partition = table.partitions.get_mut(&id).unwrap();
    partition.visible_version += 1;
    partition.committed_version += 1;
}

/// Runs a backup to completion. Its manifest has 100 bytes of data, of which 70 are reused.
fn back_up_with(sample: &mut Sample, change: impl FnOnce(&mut NewBackup)) -> JobId {
    let mut new = sample.new_backup();
    change(&mut new);
    let job = JobId(sample.create(&Command::CreateBackup(new)));
    let part = ManifestPart { name: "m".to_owned(), bytes: 1, tablets: 1, data_bytes: 100, reused_bytes: 70, files: 3 };
    for to in [
        BackupState::Snapshoting,
        BackupState::UploadSnapshot { holders: Vec::new() },
        BackupState::Uploading { parts: Default::default() },
        BackupState::SaveMeta { manifests: vec![part.clone()] },
        BackupState::UploadInfo { manifests: vec![part], meta: "meta".to_owned() },
        BackupState::Finished,
    ] {
        let from = sample.state.backups[&job].state.name().to_owned();
        sample.ok(&Command::AdvanceBackup {
            job,
            from,
            to,
            counts: None,
            now_ms: FINISHED_MS,
            passed_over: Vec::new(),
        });
    }
    sample.ok(&Command::JobCleaned { job });
    job
}

fn back_up(sample: &mut Sample) -> JobId {
    back_up_with(sample, |_| {})
}

fn back_up_partition(sample: &mut Sample, table: &str, partition: &str) -> JobId {
    back_up_with(sample, |new| new.objects = vec![(table.to_owned(), vec![partition.to_owned()])])
}

fn switch_repository(sample: &mut Sample, name: &str) {
    sample.repository = RepositoryId(sample.create(&Command::CreateRepository(new_repository(name))));
}

fn history(sample: &Sample) -> Vec<PastBackup> {
    sample.state.backup_history[&sample.db].in_repository(&sample.state.repositories[&sample.repository])
}

fn jobs_oldest_first(sample: &Sample) -> Vec<JobId> {
    history(sample).iter().rev().map(|past| past.job).collect()
}

fn boundaries(sample: &Sample, partition: &str, now_ms: u64) -> Vec<u64> {
    sample.state.backup_history[&sample.db].boundaries(sample.partition(partition), now_ms).collect()
}

#[test]
fn only_finished_backups_with_rows_are_recorded() {
    let mut sample = loaded();
    back_up_with(&mut sample, |new| new.metadata_only = true);
    let (job, error) = (sample.backup(), JobError { kind: "TIMEOUT".to_owned(), message: "late".to_owned() });
    sample.ok(&Command::CancelJob { job, error, now_ms: 150 });
    assert!(sample.state.backup_history.is_empty());
    let job = back_up_with(&mut sample, |new| new.incremental = true);
    assert_eq!(jobs_oldest_first(&sample), [job]);
    let job = &sample.state.backups[&job];
    assert_eq!((job.new_bytes(), job.reused_bytes(), job.files), (30, 70, 3));
}

#[test]
fn feature_version_5_rejects_incremental_backups_and_records_nothing() {
    let mut sample = loaded();
    sample.state.rules = 5;
    let incremental = Command::CreateBackup(NewBackup { incremental: true, ..sample.new_backup() });
    assert!(feature_version::check(&sample.state, &incremental).unwrap_err().message().contains("upgrade all"));
    feature_version::check(&sample.state, &Command::CreateBackup(sample.new_backup())).unwrap();
    let job = back_up(&mut sample);
    assert!(sample.state.backup_history.is_empty());
    assert_eq!((sample.state.backups[&job].bytes, sample.state.backups[&job].reused), (0, 0));
    sample.ok(&Command::UseRules { rules: feature_version::INCREMENTAL });
    feature_version::check(&sample.state, &incremental).unwrap();
}

#[test]
fn the_round_counts_backups_with_changes_per_repository() {
    let mut sample = loaded();
    for (has_changes, round) in [(true, 1), (false, 1), (true, 2), (false, 2), (true, 3)] {
        if has_changes {
            load(&mut sample, "p1");
        }
        back_up(&mut sample);
        assert_eq!(history(&sample)[0].round, round);
    }
    switch_repository(&mut sample, "other");
    back_up(&mut sample);
    assert_eq!(history(&sample)[0].round, 1);
}

#[test]
fn eight_recent_backups_stay_beside_the_newest_of_each_partition() {
    let mut sample = loaded();
    let mut jobs = vec![back_up(&mut sample)];
    load(&mut sample, "p1");
    jobs.extend((0..10).map(|_| back_up_partition(&mut sample, "t", "p1")));
    jobs.drain(1..3);
    assert_eq!(jobs_oldest_first(&sample), jobs);
    assert_eq!(boundaries(&sample, "p1", FINISHED_MS), [3]);
    assert_eq!(boundaries(&sample, "p2", FINISHED_MS), [2]);
    jobs.push(back_up(&mut sample));
    assert_eq!(jobs_oldest_first(&sample), &jobs[2..]);
}

#[test]
fn a_repository_has_at_most_256_records_and_forgets_dropped_partitions() {
    let mut sample = loaded();
    let names: Vec<String> = (0..260).map(|number| format!("p{number}")).collect();
    let table = fixtures::table("wide", &names.iter().map(String::as_str).collect::<Vec<_>>());
    let id = table.id;
    sample.state.databases.get_mut(&sample.db).unwrap().tables.insert(id, table);
    let jobs: Vec<JobId> = names.iter().map(|name| back_up_partition(&mut sample, "wide", name)).collect();
    assert_eq!(jobs_oldest_first(&sample), &jobs[4..]);
    sample.ok(&Command::DropTable { db: sample.db, table: id });
    back_up(&mut sample);
    assert_eq!(history(&sample).len(), 8);
}

#[test]
fn only_the_last_eight_repositories_have_boundaries() {
    let mut sample = loaded();
    for number in 0..10 {
        switch_repository(&mut sample, &format!("r{number}"));
        back_up(&mut sample);
        load(&mut sample, "p1");
    }
    assert_eq!(boundaries(&sample, "p1", FINISHED_MS), [11, 10, 9, 8, 7, 6, 5, 4]);
}

#[test]
fn a_boundary_expires_after_35_days() {
    let mut sample = loaded();
    back_up(&mut sample);
    let expiry_ms = FINISHED_MS + 35 * 86_400_000;
    assert_eq!(boundaries(&sample, "p1", 0), [2], "the clock went back");
    assert_eq!(boundaries(&sample, "p1", expiry_ms - 1), [2]);
    assert!(boundaries(&sample, "p1", expiry_ms).is_empty());
}

#[test]
fn a_repository_that_is_created_again_keeps_its_bases() {
    let mut sample = loaded();
    let job = back_up(&mut sample);
    sample.ok(&Command::DropRepository { repository: sample.repository, leave: false });
    switch_repository(&mut sample, "other");
    assert!(history(&sample).is_empty());
    switch_repository(&mut sample, "repo");
    assert_eq!(jobs_oldest_first(&sample), [job]);
    back_up(&mut sample);
    assert!(history(&sample)[1].versions.is_empty(), "the old boundary is released");
}

#[test]
fn a_table_in_the_recycle_bin_keeps_its_base() {
    let mut sample = loaded();
    back_up(&mut sample);
    let before = history(&sample)[0].clone();
    let recycle = crate::definition::Definition::RecycleTable { db: sample.db, table: sample.table, now_ms: 1 };
    sample.ok(&Command::Define(recycle));
    back_up(&mut sample);
    assert!(!before.versions.is_empty() && history(&sample)[1] == before);
}

#[test]
fn a_broken_lineage_affects_only_earlier_backups() {
    let mut sample = loaded();
    back_up(&mut sample);
    sample.state.backup_history.get_mut(&sample.db).unwrap().break_lineage();
    back_up(&mut sample);
    assert_eq!(history(&sample).iter().map(|past| past.same_lineage).collect::<Vec<_>>(), [true, false]);
}
