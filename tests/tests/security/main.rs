//! End-to-end tests of accounts, secrets, encrypted and locked repositories, TLS and unauthenticated access.

mod accounts;
mod encryption;
mod object_lock;
mod secrets;
mod tls;
mod unauthenticated;
