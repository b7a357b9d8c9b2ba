//! End-to-end tests of accounts, secrets, TLS and unauthenticated access.

mod accounts;
mod secrets;
mod strangers;
mod tls;
