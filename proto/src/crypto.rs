//! The cryptography behind every TLS connection.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but it also encrypts repositories: one library does both"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
