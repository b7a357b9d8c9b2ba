//! The cluster's frontends, backends, brokers and repositories.

pub use crate::account::User;
use crate::catalog::map::Map;
use crate::catalog::rate::RateLimits;
use coffer_proto::ids::{BackendId, DbId, RepositoryId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    pub id: BackendId,
    /// Host as written in ALTER SYSTEM.
    pub host: String,
    /// gRPC port.
    pub port: u16,
    pub added_ms: u64,
    /// Whether the backend is being decommissioned: its replicas move to other backends, and then it is removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub decommissioned: bool,
}

impl Backend {
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

/// A registered frontend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frontend {
    /// The Raft node id; never reused.
    pub id: u64,
    /// Host as written in ALTER SYSTEM.
    pub host: String,
    /// gRPC port.
    pub port: u16,
    /// Whether the frontend replicates the log without voting.
    pub observer: bool,
    pub added_ms: u64,
    /// The join token from the metadata directory of the process that claimed this id; `None` until a process joins. No
    /// other process may claim the id, because it would not know which Raft votes the first one cast.
    pub token: Option<String>,
}

impl Frontend {
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    pub fn role(&self) -> &'static str {
        if self.observer { "OBSERVER" } else { "FOLLOWER" }
    }
}

/// The brokers that share a name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BrokerGroup {
    /// The brokers' addresses as "host:port", in the order they were added.
    pub addresses: Vec<String>,
    /// Rate limits by broker address. Each applies across all repositories.
    #[serde(default)]
    pub limits: BTreeMap<String, RateLimits>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    pub id: RepositoryId,
    /// Name in this cluster.
    pub name: String,
    /// The name in the storage path. Clusters may attach the same repository under different names.
    pub remote_name: String,
    pub read_only: bool,
    pub access: Access,
    pub location: String,
    /// Storage properties. They contain secrets: print them only through `coffer_stdx::secret::masked`.
    pub properties: BTreeMap<String, String>,
    pub created_ms: u64,
    /// Rate limits for all processes combined; `None` if no limit was ever set.
    #[serde(default)]
    pub limits: Option<RateLimits>,
}

/// Omits the properties, which contain secrets.
impl std::fmt::Debug for Repository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Repository").field("name", &self.name).field("location", &self.location).finish_non_exhaustive()
    }
}

/// How a repository's storage is accessed: through a broker (WITH BROKER) or directly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Through brokers of this name.
    Broker(String),
    S3,
    Hdfs,
    Local,
}

/// What this cluster last found of a repository's Object Lock policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RepositoryLock {
    /// The lock that applies without properties: its period in milliseconds, and whether it has compliance mode.
    pub adopted: Option<(u64, bool)>,
    /// Why new snapshots get less than the policy asks for.
    pub shortfall: Option<String>,
    /// Why a database's last backup got less. The id of global snapshots also stands for other clusters' snapshots.
    pub unlocked: Map<DbId, String>,
}
