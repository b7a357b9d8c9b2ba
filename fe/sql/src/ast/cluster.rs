//! Nodes, their configuration and their replicas.

use super::ObjectName;
use super::clauses::{Properties, RowFilter};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterStatement {
    AlterSystem(AlterSystem),
    /// ADMIN SET FRONTEND CONFIG ("key" = "value").
    SetFrontendConfig {
        options: Properties,
        /// Whether ALL FRONTENDS was given.
        all: bool,
    },
    /// ADMIN SHOW and SET BACKEND or BROKER CONFIG.
    NodeConfig(NodeConfig),
    /// ADMIN CLEAN TRASH [ON (...)], with backends by address or id. An empty list means all backends.
    CleanTrash(Vec<String>),
    ShowFrontends,
    ShowBackends,
    ShowBrokers,
    ShowFrontendConfig {
        like: Option<String>,
    },
    ShowProc(String),
    ShowReplicaStatus {
        table: ObjectName,
        partitions: Vec<String>,
        filter: RowFilter,
    },
    ShowReplicaDistribution {
        table: ObjectName,
        partitions: Vec<String>,
    },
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
    /// DROP BACKEND, which is always refused with a warning.
    DropBackend(Vec<String>),
    /// DROPP BACKEND, the deliberate misspelling that really drops the backends.
    ForceDropBackend(Vec<String>),
    /// DECOMMISSION BACKEND: moves the replicas away, then drops the backends.
    DecommissionBackend(Vec<String>),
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
    /// MODIFY BROKER name ["host:port", ...] SET (...). Without addresses it applies to all brokers of the name.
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
    /// True for brokers, false for backends.
    pub brokers: bool,
    /// The nodes' "host:port" addresses; empty means all nodes.
    pub addresses: Vec<String>,
    /// The options to set; empty for SHOW.
    pub set: Properties,
    /// The LIKE pattern that selects the options to show.
    pub like: Option<String>,
}
