//! An import that is killed neither loses nor duplicates a row.

use super::{Importer, assert_table};
use anyhow::{Result, ensure};
use coffer_tests::{Outcome, Sql, eventually};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Child;

const ROWS: u64 = 6_000;
const OPTIONS: &str = "--database resumed --chunk-rows 100 --parallel 2";

fn records(journal: &Path) -> usize {
    std::fs::read_to_string(journal).unwrap_or_default().lines().count()
}

/// Start an import, and return once it has added at least eight records to the journal.
async fn start(importer: &Importer, journal: &Path) -> Result<Child> {
    let wanted = records(journal) + 8;
    let child = importer.command(OPTIONS)?.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    eventually("chunks are loaded", Duration::from_secs(60), || async {
        ensure!(records(journal) >= wanted, "{} records", records(journal));
        Ok(())
    })
    .await?;
    Ok(child)
}

pub(super) async fn an_import_resumes(importer: &Importer, source: &mut Sql, target: &mut Sql) -> Outcome {
    source.run("CREATE DATABASE resumed").await?;
    // The table has no primary key, so that the target would keep a row that is loaded twice.
    let create = format!("CREATE TABLE resumed.t (id INT, KEY (id)) SELECT seq id FROM resumed.seq_1_to_{ROWS}");
    source.run(&create).await?;
    let journal = importer.dir.path().join("coffer-import-resumed/journal.jsonl");
    start(importer, &journal).await?.kill().await?;
    let loaded: u64 = target.scalar("SELECT count(*) FROM resumed.t").await?.parse()?;
    assert!((1..ROWS).contains(&loaded), "{loaded}");

    // Truncate the journal inside its first chunk record, as if the tool had crashed after those chunks were loaded.
    let text = std::fs::read_to_string(&journal)?;
    std::fs::write(&journal, &text[..text.find("\"chunk\"").unwrap_or_default()])?;
    start(importer, &journal).await?.kill().await?;

    target.run("INSERT INTO resumed.t VALUES (0)").await?;
    assert_table(&importer.run(OPTIONS, 2).await?["t"], "refused", &["known to have loaded"]);
    target.run("DELETE FROM resumed.t WHERE id = 0").await?;

    for _ in 0..2 {
        assert_table(&importer.run(OPTIONS, 0).await?["t"], "equal", &[]);
        let found = target.table("SELECT count(*), count(DISTINCT id) FROM resumed.t").await?;
        assert_eq!(found, [[ROWS.to_string(), ROWS.to_string()]]);
    }
    Ok(())
}
