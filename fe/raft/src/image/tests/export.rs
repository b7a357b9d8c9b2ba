//! An export from a node that keeps committing.

use super::*;
use crate::Meta;
use std::io::{BufReader, BufWriter};
use std::time::{Duration, Instant};

/// Each table has 1,000 tablets. Returns a line with the export's size and time, and the longest commit meanwhile.
async fn export_while_committing(tables: usize) -> String {
    let dir = tempfile::tempdir().unwrap();
    let meta = Meta::open(&dir.path().join("meta"), "127.0.0.1:9010").await.unwrap();
    meta.propose(Command::AddBackends {
        addresses: ["a", "b", "c"].map(|host| (host.to_owned(), 9050)).into(),
        now_ms: 1,
    })
    .await
    .unwrap();
    meta.propose(Command::CreateDatabase { name: "d".to_owned() }).await.unwrap();
    let (db, backends) =
        meta.view(|state| (state.database("d").unwrap().id, Vec::from_iter(state.backends.keys().copied())));
    let create = async |number: usize, tablets| {
        let mut new = NewTable { name: format!("t{number}"), ..table(db, backends[0]) };
        (new.partitions[0].replication_num, new.partitions[0].placement) = (3, vec![backends.clone(); tablets]);
        meta.propose(Command::CreateTable(new)).await.unwrap();
    };
    for number in 0..tables {
        create(number, 1_000).await;
    }
    let (path, exporter, index, begun) =
        (dir.path().join("export"), meta.clone(), *meta.applied().borrow(), Instant::now());
    let file = std::fs::File::create(&path).unwrap();
    let export = tokio::task::spawn_blocking(move || exporter.export(BufWriter::new(file)).unwrap());
    let mut commits = Vec::<Duration>::new();
    while commits.is_empty() || !export.is_finished() {
        let asked = Instant::now();
        create(tables + commits.len(), 1).await;
        commits.push(asked.elapsed());
    }
    let (mib, took) = (export.await.unwrap() >> 20, begun.elapsed());
    let (position, state) = read(BufReader::new(std::fs::File::open(&path).unwrap()), &path).unwrap();
    assert_eq!(state.databases[&db].tables.len() - tables, (position.last_log_id.unwrap().index - index) as usize);
    meta.stop().await;
    format!(
        "{mib} MiB in {took:.1?}; the longest of {} commits meanwhile took {:.1?}",
        commits.len(),
        commits.iter().max().unwrap()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_exactly_the_entries_up_to_its_position() {
    export_while_committing(5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
#[allow(clippy::print_stdout, reason = "it reports figures")]
async fn export_of_a_million_tablets() {
    println!("{}", export_while_committing(1_000).await);
}
