//! The invariant `log`: a repository's log says that a backup is OK if and only if it has finished.

use super::Operator;
use crate::checks::Check;
use crate::world::REPOSITORIES;
use anyhow::{Result, ensure};

impl Operator<'_> {
    /// Call this when no job is left.
    pub(crate) async fn check_logs(&self) -> Result<()> {
        if self.model().has_rolled_back {
            Check::Logged.excuse("a metadata import may have lost or outdated entries of the log");
            return Ok(());
        }
        for repository in REPOSITORIES {
            let finished: Vec<String> = {
                let model = self.model();
                let here = model
                    .snapshots
                    .iter()
                    .filter(|one| one.repository == repository && one.label.starts_with(self.cluster.name));
                here.filter(|one| one.seen_ms.is_some()).map(|one| one.label.clone()).collect()
            };
            self.until("the log is readable", async || {
                let rows = self
                    .sql
                    .rows(&format!("SHOW BACKUP LOG ON {repository} WHERE Kind = 'BACKUP' AND Outcome = 'OK'"))
                    .await?;
                let wrong = rows.iter().find(|row| self.model().failed.contains(&row["Snapshot"]));
                ensure!(wrong.is_none(), "log: this backup has not finished: {wrong:?}");
                for label in &finished {
                    let count = rows.iter().filter(|row| row["Snapshot"] == *label).count();
                    ensure!(count == 1, "log: {repository} has {count} entries for the finished backup {label}");
                    Check::Logged.passed();
                }
                Ok(None)
            })
            .await?;
        }
        Ok(())
    }
}
