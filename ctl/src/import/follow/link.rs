//! The servers and settings that all steps of a pass share, and the parallel reads and loads between them.

use super::state::Store;
use crate::import::checksum::Checksum;
use crate::import::chunk::{self, Transfer};
use crate::import::journal::unique_name;
use crate::import::pool::{Pool, RETRIES};
use crate::import::server::Server;
use crate::import::split::partition_chunk;
use crate::import::stream_load::Client;
use crate::import::table::Table;
use crate::sql::Session;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, Result};
use std::sync::Arc;

pub(super) struct Link {
    pub(super) source: Server,
    pub(super) target: Server,
    /// The staging database, in the target cluster.
    pub(super) staging: Server,
    pub(super) at_source: Session,
    pub(super) at_target: Session,
    pub(super) client: Arc<Client>,
    pub(super) pool: Pool,
    pub(super) store: Store,
    pub(super) chunk_rows: u64,
}

impl Link {
    /// Runs a statement in the target cluster.
    pub(super) async fn execute(&mut self, statement: String) -> Result<()> {
        self.at_target.query(&statement).await.map(drop)
    }

    /// Loads source chunks into the staging table `table.target_name`, and returns their checksum at the source.
    pub(super) async fn load(&self, table: &Arc<Table>, chunks: &[String]) -> Result<Checksum> {
        let loads = chunks.iter().map(|chunk| {
            let (source, target, client) = (self.source.clone(), self.staging.clone(), Arc::clone(&self.client));
            let (table, chunk, label) = (Arc::clone(table), chunk.clone(), unique_name("follow"));
            async move {
                let transfer = Transfer {
                    source: &source,
                    target: &target,
                    client: &client,
                    table: &table,
                    chunk: &chunk,
                    label: &label,
                };
                Ok(RETRIES.run(|| transfer.run()).await?.checksum)
            }
        });
        self.pool.sum(table, loads).await
    }

    /// Checksums partitions of the table `name`, which has the columns of `table`.
    pub(super) async fn read_back(
        &self,
        server: &Server,
        name: &str,
        table: &Table,
        partitions: &[String],
    ) -> Result<Checksum> {
        let table = Arc::new(Table { name: name.to_owned(), ..table.at_target() });
        let reads = partitions.iter().map(|partition| {
            let (server, table, chunk) = (server.clone(), Arc::clone(&table), partition_chunk(partition));
            async move { RETRIES.run(|| chunk::checksum(&server, &table, &chunk)).await }
        });
        self.pool.sum(&table, reads).await
    }
}

/// Whether a server could not be reached or has no leader.
pub(super) fn is_outage(error: &Error) -> bool {
    error.kind().is_transient() || error.reason() == Some(Reason::NoLeader)
}
