//! Deprecated paths of earlier releases. Each `in_*` module is re-exported by the module that used to hold its items.

use crate::authority::{Authority, Refused};
use coffer_stdx::Result;
use std::path::Path;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

#[deprecated(note = "renamed to `listener`")]
pub use crate::listener as door;

pub(crate) mod in_authority {
    #[deprecated(note = "renamed")]
    pub use crate::authority::check_http2 as goes_on;
}

pub(crate) mod in_channel {
    #[deprecated(note = "renamed")]
    pub use crate::channel::connect_bulk as connect_patient;
}

pub(crate) mod in_listener {
    #[deprecated(note = "renamed")]
    pub use crate::listener::{HANDSHAKE_TIMEOUT as GREET_WITHIN, WARN_INTERVAL as COMPLAIN_EVERY};
}

impl Authority {
    /// The former name of `with_client_certificate`.
    #[deprecated(note = "use `with_client_certificate`")]
    pub fn showing(file: &Path, own: Option<(&Path, &Path)>) -> Result<Authority> {
        Self::with_client_certificate(file, own)
    }

    /// The former name of `handshake`.
    #[deprecated(note = "use `handshake`")]
    pub async fn greet(&self, host: &str, port: TcpStream) -> Result<TlsStream<TcpStream>, Refused> {
        self.handshake(host, port).await
    }
}
