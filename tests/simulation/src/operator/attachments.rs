//! Attached snapshots, and the invariant `leases`: no cluster removes a snapshot while it is attached.

use super::repositories::Access;
use super::steps::Taken;
use super::{Operator, now, tolerate};
use crate::checks::Check;
use crate::model::DAY_MS;
use crate::model::snapshots::Snapshot;
use crate::sql::Failed;
use anyhow::{Result, ensure};

/// An attachment that Coffer has acknowledged with a lease.
pub(super) struct Attachment {
    snapshot: Snapshot,
    sent_ms: u64,
}

impl Operator<'_> {
    pub(super) async fn attach(&self) -> Taken {
        match self.any_snapshot_with_rows() {
            Some(snapshot) => self.attach_through(&Access::writable(snapshot.repository), snapshot).await,
            None => Ok(None),
        }
    }

    /// Reads a snapshot in place. Often the other cluster then tries to drop it.
    pub(super) async fn attach_through(&self, access: &Access, snapshot: Snapshot) -> Taken {
        let (name, label, sent_ms) = (self.new_name('r'), snapshot.label.clone(), now());
        let reading = async {
            let answer =
                self.sql.run(&format!("CREATE DATABASE {name} FROM SNAPSHOT {label} ON {}", access.name)).await?;
            anyhow::Ok((answer.warnings == 0, self.read(&name).await?))
        };
        let (is_leased, found) = match reading.await {
            Ok(read) => read,
            Err(error) => {
                let why = self.refusal(error.downcast::<Failed>()?, sent_ms)?;
                return self.judge_unusable(Check::Attached, &snapshot, sent_ms, &why).await.map(Some);
            }
        };
        ensure!(!is_leased || !access.is_read_only(), "read only: {snapshot} is attached without a lease or a warning");
        let expected = self.model().contents_of(&label).unwrap_or_default();
        let is_right = found.as_ref().map_or_else(|| self.model().time_has_jumped(), |found| expected.contains(found));
        ensure!(is_right, "snapshots: attached, {label} has {found:?}, not one of {expected:?}");
        Check::Attached.passed();
        let attachment = Attachment { snapshot, sent_ms };
        if is_leased && self.random.percent(60) {
            let other = self.world.clusters.iter().find(|other| other.name != self.cluster.name).expect("two clusters");
            tolerate(self.drop_through(&other.client(), &attachment.snapshot).await)?;
            self.check_attachment(&attachment)?;
        }
        if is_leased && self.random.percent(30) {
            self.attachments.borrow_mut().push(attachment);
            return Ok(Some(()));
        }
        self.send(&format!("DROP DATABASE {name}")).await
    }

    pub(super) fn check_attachment(&self, Attachment { snapshot, sent_ms }: &Attachment) -> Result<()> {
        let model = self.model();
        match model.find(snapshot.repository, &snapshot.label).and_then(|stored| stored.removed_ms) {
            None => Check::Leased.passed(),
            Some(removed_ms) if removed_ms + 2 * model.tolerance_ms() >= sent_ms + DAY_MS => {
                Check::Leased.excuse("the attachment had expired")
            }
            Some(_) if model.failed.contains(&snapshot.label) => {
                Check::Leased.excuse("its backup failed, and withdrew it")
            }
            Some(_) => anyhow::bail!("leases: {snapshot} was removed while it was attached"),
        }
        Ok(())
    }
}
