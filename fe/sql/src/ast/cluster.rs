//! Nodes, their configuration and their replicas.

use super::ObjectName;
use super::clauses::{Properties, RowFilter};

/// A statement about nodes, their configuration and their replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterStatement {
    /// ALTER SYSTEM ...
    AlterSystem(AlterSystem),
    /// ADMIN SET FRONTEND CONFIG ("key" = "value").
    SetFrontendConfig {
        /// Keys and values.
        options: Properties,
        /// ALL FRONTENDS.
        all: bool,
    },
    /// ADMIN SHOW and SET BACKEND or BROKER CONFIG.
    NodeConfig(NodeConfig),
    /// ADMIN CLEAN TRASH [ON (...)]: backends by address or id; none: all.
    CleanTrash(Vec<String>),
    /// SHOW FRONTENDS.
    ShowFrontends,
    /// SHOW BACKENDS.
    ShowBackends,
    /// SHOW BROKERS.
    ShowBrokers,
    /// ADMIN SHOW FRONTEND CONFIG [LIKE 'x'].
    ShowFrontendConfig { like: Option<String> },
    /// SHOW PROC 'path'.
    ShowProc(String),
    /// ADMIN SHOW REPLICA STATUS FROM t [PARTITION (...)] [WHERE STATUS = 'x'].
    ShowReplicaStatus { table: ObjectName, partitions: Vec<String>, filter: RowFilter },
    /// ADMIN SHOW REPLICA DISTRIBUTION FROM t [PARTITION (...)].
    ShowReplicaDistribution { table: ObjectName, partitions: Vec<String> },
}

impl ClusterStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::AlterSystem(_) | Self::SetFrontendConfig { .. } | Self::NodeConfig(_) | Self::CleanTrash(_) => false,
            Self::ShowFrontends
            | Self::ShowBackends
            | Self::ShowBrokers
            | Self::ShowFrontendConfig { .. }
            | Self::ShowProc(_)
            | Self::ShowReplicaStatus { .. }
            | Self::ShowReplicaDistribution { .. } => true,
        }
    }
}

/// ALTER SYSTEM. Addresses are "host:port" as written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlterSystem {
    AddBackend(Vec<String>),
    /// DROP: always refused with the known warning.
    DropBackend(Vec<String>),
    /// DROPP: really drops.
    ForceDropBackend(Vec<String>),
    /// DECOMMISSION: moves replicas away, then drops.
    DecommissionBackend(Vec<String>),
    /// CANCEL DECOMMISSION.
    CancelDecommission(Vec<String>),
    AddBroker {
        name: String,
        addresses: Vec<String>,
    },
    DropBroker {
        name: String,
        addresses: Vec<String>,
    },
    DropAllBroker(String),
    /// MODIFY BROKER name ["host:port", ...] SET (...); no address: all of the name.
    ModifyBroker {
        name: String,
        addresses: Vec<String>,
        properties: Properties,
    },
    AddFollower(Vec<String>),
    AddObserver(Vec<String>),
    DropFollower(Vec<String>),
    DropObserver(Vec<String>),
}

/// Options of backends or brokers, shown or changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Whether it is about brokers; else backends.
    pub brokers: bool,
    /// "host:port" of those it is about; all when empty.
    pub addresses: Vec<String>,
    /// What changes; empty when options are only shown.
    pub set: Properties,
    /// Which options are shown.
    pub like: Option<String>,
}
