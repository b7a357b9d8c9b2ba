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
        /// The options to set, with their values.
        options: Properties,
        /// Whether ALL FRONTENDS was given.
        all: bool,
    },
    /// ADMIN SHOW and SET BACKEND or BROKER CONFIG.
    NodeConfig(NodeConfig),
    /// ADMIN CLEAN TRASH [ON (...)], with backends by address or id. An empty list means all backends.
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
    /// DROP BACKEND, which is always refused with a warning.
    DropBackend(Vec<String>),
    /// DROPP BACKEND, the deliberate misspelling that really drops the backends.
    ForceDropBackend(Vec<String>),
    /// DECOMMISSION BACKEND: moves the replicas away, then drops the backends.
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
