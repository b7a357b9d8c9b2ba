//! The login options that `doctor`, `backup`, `restore` and `verify` share.

use crate::sql::Login;
use crate::url;
use clap::Args;
use coffer_stdx::Result;
use std::path::PathBuf;

/// Login options. Each command declares `--mysql` itself, because `doctor` has no default address.
#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// User with the ADMIN privilege.
    #[arg(long, default_value = "root")]
    user: String,
    /// The user's password.
    #[arg(long, env = "COFFER_PASSWORD", hide_env_values = true, default_value = "")]
    password: String,
    /// Connect over TLS and trust this CA certificate (ca.pem from `cofferctl certs`).
    #[arg(long)]
    ca: Option<PathBuf>,
}

impl LoginArgs {
    pub(crate) fn at(&self, address: &str) -> Result<Login> {
        Ok(Login { ca: self.ca.clone(), ..url::parse(address, &self.user, &self.password)? })
    }
}
