//! Accepts, authenticates and limits MySQL connections, and closes them gracefully at shutdown.
//!
//! A client beyond `max_connections` gets its error after logging in. Unauthenticated connections have their own limit
//! ([`PendingLogins`]), so they can neither exhaust memory nor lock out other clients.

use super::errors::to_server_error;
use super::session::ClientSession;
use super::unauthenticated::{MAX_PENDING_LOGINS, PendingLogins};
use crate::exec::{Context, Session, variables};
use crate::metrics::Metrics;
use async_trait::async_trait;
use coffer_fe_meta::account::Digests;
use coffer_fe_meta::error::Error;
use coffer_mysql::error::TOO_MANY_CONNECTIONS;
use coffer_mysql::{Account, Client, Credentials, Peer, ServerError, ServerOptions, Service, serve};
use coffer_proto::listener::tune;
use coffer_proto::messages::CATALOG_NOT_READY;
use coffer_stdx::net::{Listener, Socket};
use coffer_stdx::shutdown::Shutdown;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Extra connection permits for connections that are closing.
const MAX_CLOSING: usize = 64;
/// How long a login waits for the read barrier.
const LOGIN_WAIT: Duration = Duration::from_secs(3);
/// Delay before retrying a failed accept, such as when out of sockets.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Number of high bits of a connection id that identify the frontend.
const FRONTEND_BITS: u32 = 4;

#[derive(Clone)]
pub struct Server {
    context: Context,
    metrics: Metrics,
    options: Arc<ServerOptions>,
    shutdown: Shutdown,
    numbers: Arc<AtomicU32>,
    pending_logins: PendingLogins,
    fixed: Arc<BTreeMap<&'static str, String>>,
}

impl Server {
    pub fn new(context: Context, metrics: Metrics, shutdown: Shutdown) -> Server {
        let options = ServerOptions {
            version: variables::SERVER_VERSION.to_owned(),
            idle_timeout: Duration::from_secs(context.config.wait_timeout_s),
            tls: coffer_proto::tls::mysql(),
            tls_required: context.config.tls.mysql_required,
            started: Instant::now().into_std(),
            ..ServerOptions::default()
        };
        let fixed = Arc::new(variables::of_process(&context.config, options.tls.is_some()));
        Server {
            context,
            metrics,
            options: Arc::new(options),
            shutdown,
            numbers: Arc::default(),
            pending_logins: PendingLogins::default(),
            fixed,
        }
    }

    /// Accepts connections until shutdown. Open connections close after their current statement.
    pub async fn run(self, listener: impl Into<Listener>) {
        let listener = listener.into();
        let places = Arc::new(Semaphore::new(self.context.config.max_connections + MAX_PENDING_LOGINS + MAX_CLOSING));
        loop {
            let accepted = tokio::select! {
                () = self.shutdown.begun() => return,
                accepted = accept(&listener, &places) => accepted,
            };
            match accepted {
                Ok((stream, address, place)) => {
                    let server = self.clone();
                    self.shutdown.spawn(async move {
                        server.serve_connection(stream, address).await;
                        drop(place);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "accept a MySQL connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    async fn serve_connection(&self, stream: Socket, address: SocketAddr) {
        let accepted = self.numbers.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        let connection = connection_id(self.context.meta.node_id(), accepted);
        let host = address.ip().to_canonical().to_string();
        let (stop, _) = self.context.processes.open(connection, &address.to_string());
        let sent_away = self.pending_logins.register(connection, address.ip());
        self.metrics.connections.inc();
        let ended = async {
            stream.tcp().map(tune).transpose()?;
            let stop = async {
                tokio::select! {
                    () = self.shutdown.begun() => {}
                    () = stop.cancelled() => {}
                }
            };
            tokio::select! {
                ended = serve(stream, Peer { connection, host }, &self.options, self, stop) => ended,
                () = sent_away.cancelled() => Ok(()),
            }
        };
        if let Err(error) = ended.await {
            tracing::debug!(connection, %error, "connection broke");
        }
        self.metrics.connections.dec();
        self.pending_logins.unregister(connection);
        self.context.processes.close(connection);
    }
}

/// The id of a frontend's n-th connection. Ids are unique across up to sixteen frontends, so a KILL that reaches a
/// different frontend after an address change cannot close the wrong connection.
fn connection_id(node_id: u64, accepted: u32) -> u32 {
    let frontend = u32::try_from(node_id.saturating_sub(1) % (1 << FRONTEND_BITS)).unwrap_or_default();
    (frontend << (u32::BITS - FRONTEND_BITS)) | (accepted & (u32::MAX >> FRONTEND_BITS))
}

fn catalog_not_ready() -> Error {
    Error::unavailable(CATALOG_NOT_READY)
}

/// Acquires a connection permit, then accepts a client.
async fn accept(
    listener: &Listener,
    places: &Arc<Semaphore>,
) -> std::io::Result<(Socket, SocketAddr, OwnedSemaphorePermit)> {
    let place = Arc::clone(places).acquire_owned().await.map_err(std::io::Error::other)?;
    let (stream, address) = listener.accept().await?;
    Ok((stream, address, place))
}

#[async_trait]
impl Service for Server {
    async fn refresh(&self) -> Result<(), ServerError> {
        // Wait for current metadata. Without a leader, use the local copy, so that operators can still log in.
        let newest = tokio::time::timeout(LOGIN_WAIT, self.context.meta.barrier()).await;
        if self.context.meta.view(|state| state.cluster_id.is_empty())
            && let Err(error) = newest.unwrap_or_else(|_| Err(catalog_not_ready()))
        {
            return Err(to_server_error(&error));
        }
        Ok(())
    }

    fn account(&self, user: &str, host: &str) -> Result<Option<Account>, ServerError> {
        let found = self.context.login.account(user, host).map_err(|error| to_server_error(&error))?;
        let known = |(key, digests): (_, Digests)| Account {
            key,
            credentials: Credentials::from_digests(digests.sha1, digests.sha256),
        };
        Ok(found.map(known))
    }

    async fn refused(&self, user: &str, host: &str) {
        self.context.login.refused(user, host).await;
    }

    async fn open(&self, client: Client) -> Result<Box<dyn coffer_mysql::Session>, ServerError> {
        let processes = &self.context.processes;
        let Some((_, interrupt)) = processes.handles(client.connection) else {
            return Err(to_server_error(&Error::bug("a session without a connection")));
        };
        let who = self.context.login.admitted(&client.user, &client.host, client.account);
        if !processes.admit(client.connection, who.account.as_deref(), self.context.config.max_connections) {
            return Err(TOO_MANY_CONNECTIONS.error("Too many connections"));
        }
        self.pending_logins.unregister(client.connection);
        let mut session = Session::new(client.connection, client.user, client.host);
        session.account = who.account;
        session.fixed = Arc::clone(&self.fixed);
        session.tls = client.tls;
        Ok(Box::new(ClientSession::new(self.context.clone(), self.metrics.clone(), session, interrupt)))
    }
}

#[cfg(test)]
mod tests {
    use super::connection_id;

    #[test]
    fn connection_ids_differ_between_frontends() {
        // The first frontend's connection ids start at 1.
        assert_eq!((connection_id(1, 1), connection_id(1, 70_000), connection_id(0, 1)), (1, 70_000, 1));
        assert_eq!(
            (connection_id(2, 1), connection_id(16, 1), connection_id(17, 1)),
            ((1 << 28) + 1, (15 << 28) + 1, 1)
        );
        assert_eq!(connection_id(2, u32::MAX), (2 << 28) - 1);
    }
}
