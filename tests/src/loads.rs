//! Numbered, retried loads into tables of [`crate::data::create`], and a check of the resulting rows.

use crate::data::{create, csv, fingerprint};
use crate::http::StreamLoad;
use crate::{Cluster, Outcome, eventually};
use std::time::Duration;

/// Timeout for a load to be acknowledged, allowing for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);
pub const ROWS: u64 = 60;

/// Send the rows of load `number` to `d.<table>`, retrying with the same label until the load is acknowledged.
pub async fn load(cluster: &Cluster, table: &str, number: u64) -> Outcome {
    eventually(&format!("load {number} into {table}"), TIMEOUT, || async {
        let load = StreamLoad::new(cluster.leader().await?, "d", table).header("timeout", "30");
        let load = load.header("label", &format!("{table}_{number}"));
        let answer = load.send(csv(number + 1, number * ROWS, ROWS)).await?;
        let known = answer["ExistingJobStatus"] == "FINISHED";
        anyhow::ensure!(known || answer["Status"] == "Success" || answer["Status"] == "Publish Timeout", "{answer}");
        Ok(())
    })
    .await
}

/// Fail unless `table` holds exactly the rows that [`load`] sends for the numbers `0..loads`.
pub async fn compare(cluster: &Cluster, table: &str, loads: u64) -> Outcome {
    let mut sql = cluster.sql();
    sql.run("DROP TABLE IF EXISTS d.reference FORCE").await?;
    sql.run(&create("d.reference", 2, 1)).await?;
    let all: String = (0..loads).map(|number| csv(number + 1, number * ROWS, ROWS)).collect();
    StreamLoad::new(cluster.leader().await?, "d", "reference").must_succeed(all).await?;
    let (wanted, found) = (fingerprint(&mut sql, "d.reference").await?, fingerprint(&mut sql, table).await?);
    anyhow::ensure!(wanted[0] == (loads * ROWS).to_string() && wanted == found, "{table}: {found:?}, not {wanted:?}");
    Ok(())
}
