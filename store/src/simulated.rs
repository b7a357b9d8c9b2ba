//! The storage service of a simulation. It takes the place of S3, below the retries, rate limits and brokers.

use crate::Store;
use coffer_stdx::Result;
use std::sync::{Arc, OnceLock};

/// Opens a location for the simulated process that is running.
pub type Opener = fn(&str) -> Result<Arc<dyn Store>>;

static OPENER: OnceLock<Opener> = OnceLock::new();

/// Makes `opener` serve every location that this program opens without a broker. Returns false if another one does.
pub fn install(opener: Opener) -> bool {
    OPENER.set(opener).is_ok()
}

pub(crate) fn opener() -> Option<Opener> {
    OPENER.get().copied()
}
