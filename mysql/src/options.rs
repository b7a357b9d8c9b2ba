//! Server options, and the identity of a connection's peer.

use crate::auth::Plugin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A server's limits and settings.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// The server version reported to clients. Drivers use it to decide which features to use.
    pub version: String,
    /// The authentication plugin offered in the greeting. Clients may also use the other [`Plugin`].
    pub plugin: Plugin,
    /// Maximum size of a client packet in bytes. It also limits the total size of a connection's prepared statements.
    pub max_packet: usize,
    /// Maximum prepared statements per connection.
    pub max_statements: usize,
    /// How long a client may take to log in.
    pub handshake_timeout: Duration,
    /// How long a client may be idle.
    pub idle_timeout: Duration,
    /// Timeout for a client that stops reading its socket or fetching from a cursor.
    pub write_timeout: Duration,
    /// The TLS configuration. If set, clients may request TLS.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// Whether clients that do not ask for TLS are refused.
    pub tls_required: bool,
    /// When the server started, for the uptime in its statistics.
    pub started: Instant,
}

impl Default for ServerOptions {
    fn default() -> ServerOptions {
        ServerOptions {
            version: "8.0.33-Coffer".to_owned(),
            plugin: Plugin::Native,
            max_packet: 64 * 1024 * 1024,
            max_statements: 1024,
            // Exceeds the service's wait for a Raft leader, so that a login gets the "no leader" error, not a timeout.
            handshake_timeout: Duration::from_secs(20),
            idle_timeout: Duration::from_secs(8 * 3600),
            write_timeout: Duration::from_secs(600),
            tls: None,
            tls_required: false,
            started: tokio::time::Instant::now().into_std(),
        }
    }
}

/// The other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The connection id, unique among open connections.
    pub connection: u32,
    /// The address of the client, without its port.
    pub host: String,
}
