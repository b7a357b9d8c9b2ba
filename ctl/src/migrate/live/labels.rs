//! Sends the standby the labels of exactly the loads in a snapshot. The labels take effect when it is restored.

use super::link::Link;
use super::marks::LABELS;
use crate::migrate::database::{self, Properties, STANDBY_OWNER, get};
use coffer_ddl::properties::quoted;
use coffer_stdx::Result;

const PAGE_ROWS: usize = 50_000;
/// Number of labels sent per statement; the target accepts 10,000.
const BATCH_LABELS: usize = 5_000;

/// Sends the labels of the loads in backup job `backup` that the standby lacks, and returns their number.
pub(super) async fn send(link: &mut Link, standby: &Properties, backup: u64) -> Result<usize> {
    let name = &link.request.database;
    let condition = database::clause(&database::of(&[(STANDBY_OWNER, get(standby, STANDBY_OWNER))]));
    // Start over unless the saved position is below `backup`: a 0.1.0 source reuses ids after a metadata recovery.
    let mut after = get(standby, LABELS).parse().ok().filter(|sent| *sent < backup).unwrap_or(0);
    let mut sent = 0;
    loop {
        let show = format!(
            "SHOW TRANSACTION FROM `{name}` WHERE VisibleSequence > {after} AND VisibleSequence < {backup} \
             ORDER BY VisibleSequence LIMIT {PAGE_ROWS}"
        );
        let page = link.source.query(&show).await?;
        for batch in page.chunks(BATCH_LABELS) {
            let labels: Vec<String> = batch.iter().map(|row| quoted(row.get("Label"))).collect();
            link.target
                .query(&format!("ALTER DATABASE `{name}` ADD LOAD LABELS ({}) IF{condition}", labels.join(", ")))
                .await?;
        }
        sent += page.len();
        match page.last() {
            Some(last) if page.len() == PAGE_ROWS => after = last.number("VisibleSequence")?,
            _ => return Ok(sent),
        }
    }
}
