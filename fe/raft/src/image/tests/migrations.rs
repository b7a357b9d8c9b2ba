//! The golden image of the migrations of feature version 17: a standby whose pass has brought a table.

use super::*;
use coffer_fe_meta::catalog::database::{STANDBY, STANDBY_OWNER};
use coffer_fe_meta::catalog::job::{RestoreOptions, RestoreTarget};
use coffer_fe_meta::catalog::migration::{Mirrored, Pass};
use coffer_fe_meta::command::RestoreStep::{Commit, Committing, Download, Downloading, Snapshoting};
use coffer_fe_meta::command::{Extension, MigrationChange, NewRestore};
use coffer_fe_meta::definition::Definition;
use coffer_proto::ids::{JobId, TabletId};

pub(super) fn sample_with_standby() -> State {
    let mut state = State { rules: feature_version::MIGRATIONS, ..sample() };
    let (db, owner) =
        (state.database("empty").unwrap().id, BTreeMap::from([(STANDBY_OWNER.to_owned(), "o".to_owned())]));
    let properties = owner.clone().into_iter().chain([(STANDBY.to_owned(), "true".to_owned())]).collect();
    apply(&mut state, &Command::Define(Definition::SetDatabase { db, properties })).into_result().unwrap();
    let table = state.database("d").unwrap().tables.values().next().unwrap().clone();
    let (mut pass, mut source) = (Pass::default(), Mirrored::default());
    (source.id, source.version, source.content, source.lineage) = (70, 1, "c0".to_owned(), Some(9));
    (pass.tables, pass.partitions) = (vec![7], vec![(source, None); table.partitions.len()]);
    let sources = (0..table.tablets().count() as u64).map(|at| (TabletId(at), TabletId(at + 1_000))).collect();
    let restore = Box::new(NewRestore {
        db,
        label: "s".to_owned(),
        timestamp: "2024-01-01-00-00-00".to_owned(),
        repository: state.repository("r").unwrap().id,
        objects: String::new(),
        properties: owner,
        timeout_s: 600,
        targets: vec![RestoreTarget { table, into: None, sources, replaces: None }],
        views: Vec::new(),
        manifests: Vec::new(),
        bytes: 6,
        files: 1,
        shares: Vec::new(),
        now_ms: 500,
        options: RestoreOptions { mirror: true, purge: true, ..RestoreOptions::default() },
        warnings: Vec::new(),
    });
    let start = Extension::Migration(MigrationChange::Pass { restore, pass }).at(500);
    let earlier = State { rules: feature_version::LOSSES, ..state.clone() };
    assert!(feature_version::check(&earlier, &start).is_err(), "older frontends would reject a pass");
    let job = JobId(created(&mut state, &start));
    for to in [Snapshoting, Download, Downloading, Commit, Committing] {
        let from = state.restores[&job].state.name().to_owned();
        apply(&mut state, &Command::AdvanceRestore { job, from, to, now_ms: 600 }).into_result().unwrap();
    }
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-migrations.bin");

#[test]
fn images_with_a_standby_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let standby = state.database("empty").unwrap();
    let (mirror, table) =
        (&state.extensions().migrations.standbys[&standby.id], standby.tables.values().next().unwrap());
    assert_eq!(mirror.tables[&table.id], 7);
    assert_eq!(mirror.partitions[table.partitions.keys().next().unwrap()].lineage, Some(9));
    assert_eq!(state, sample_with_standby());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_with_standby()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
