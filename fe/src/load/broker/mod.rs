//! Broker Load jobs on the leader.
//!
//! A job is an ordinary load transaction with a [`BrokerLoadJob`] attached. Paths and credentials stay in the memory of the
//! leader that accepted it, so a job does not outlive that leader: the next one aborts the transaction as an
//! [orphan](super::orphans), or publishes it if it was committed. Whatever aborts the transaction also stops the job.
//!
//! Modules: `pattern`, `shares` | `job` | this file.

mod job;
mod pattern;
mod shares;

pub(crate) use job::{QUALITY_ERROR, Spec};
pub(crate) use pattern::Pattern;

use super::{Begin, Loads};
use crate::load::probe::Port;
use coffer_fe_meta::catalog::broker_load::BrokerLoadJob;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::feature_version;
use coffer_fe_raft::preparatory;
use coffer_proto::ids::TransactionId;
use coffer_proto::v1;
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use std::time::Duration;

/// Maximum concurrent Broker Load jobs; further jobs stay pending.
pub(super) const RUNNING_JOBS: usize = 4;
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

impl Loads {
    /// Checks a job, opens its transaction and starts the job in the background.
    pub(crate) async fn submit(&self, begin: Begin, schema: &Schema, spec: Spec, record: BrokerLoadJob) -> Result<()> {
        let describe = |transaction| Command::DescribeBrokerLoad { transaction, job: Box::new(record.clone()) };
        self.meta().view(|state| feature_version::check(state, &describe(TransactionId(0))))?;
        self.check_on_backend(schema, &spec).await?;
        // If the leader fails between `begin` and `describe`, the retried statement reuses the open transaction.
        let plan = preparatory(self.begin(&begin)).await?;
        let id = TransactionId(plan.transaction_id);
        let coordinated = self.coordinate(id);
        self.meta().propose(describe(id)).await?;
        let job = job::Job { loads: self.clone(), begin, plan, spec, record };
        self.shared.shutdown.spawn(async move {
            job.run().await;
            drop(coordinated);
        });
        Ok(())
    }

    /// Validates the job on a backend, because only backends know the supported formats and expressions.
    async fn check_on_backend(&self, schema: &Schema, spec: &Spec) -> Result<()> {
        let schema = serde_json::to_string(schema).map_err(|error| Error::bug(format!("schema: {error}")))?;
        let as_file = |pattern: &Pattern| v1::SourceFile {
            location: pattern.location.clone(),
            path: pattern.relative.clone(),
            bytes: 0,
        };
        let groups = spec
            .groups
            .iter()
            .map(|(group, patterns)| v1::FileGroup { files: patterns.iter().map(as_file).collect(), ..group.clone() });
        let request = v1::CheckFilesRequest { schema, groups: groups.collect() };
        // Probe the HTTP port, because that probe also detects and skips a hung backend.
        let address = self.reachable_backend(Port::Http).await?.grpc;
        match tokio::time::timeout(CHECK_TIMEOUT, job::client(&address)?.check(request)).await {
            Ok(checked) => checked.map(drop).map_err(|status| job::backend_error(&status, &address)),
            Err(_) => Err(Error::timeout(format!("backend {address} did not check the load in time; submit it again"))),
        }
    }
}
