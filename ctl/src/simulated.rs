//! Lets the simulation run a command with its own network and terminal.

use futures::future::BoxFuture;
use std::sync::OnceLock;

/// The rows with their column names, or a MySQL error's number and text. The number is 0 if the connection has failed.
pub type Reply = Result<Vec<Vec<(String, Option<String>)>>, (u16, String)>;

/// What takes the place of the operating system.
pub trait Host: Sync {
    fn query<'a>(&'a self, address: &'a str, statement: &'a str) -> BoxFuture<'a, Reply>;

    fn print(&self, line: &str);
}

static HOST: OnceLock<&'static dyn Host> = OnceLock::new();

/// The first host serves the whole process.
pub(crate) fn install(host: &'static dyn Host) {
    HOST.get_or_init(|| host);
}

pub(crate) fn host() -> Option<&'static dyn Host> {
    HOST.get().copied().filter(|_| coffer_stdx::simulation::is_active())
}
