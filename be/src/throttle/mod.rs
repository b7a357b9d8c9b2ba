//! Slows backups, copies, verification and drills down while loads and queries compete with them for the host.
//!
//! Priorities alone do not protect users. Nice values count only within a process's scheduling group, brokers and storage have
//! the normal priority, and most disk schedulers ignore priorities.

mod pressure;
mod rate;

use crate::sync;
use coffer_proto::v1;
use coffer_stdx::per_process::PerProcess;
use coffer_stdx::{background, blocking};
use rate::{Pacer, Resource};
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

static PACER: PerProcess<Mutex<Pacer>> = PerProcess::new(|| {
    Mutex::new(Pacer::new(std::thread::available_parallelism().map_or(1, usize::from), Instant::now()))
});

/// Marks the time during which a load or query is being served.
pub(crate) struct UserWork(&'static Mutex<Pacer>);

impl UserWork {
    pub(crate) fn begin() -> UserWork {
        sync::lock(&PACER).begin_user();
        UserWork(&PACER)
    }
}

impl Drop for UserWork {
    fn drop(&mut self) {
        sync::lock(self.0).end_user(Instant::now());
    }
}

/// How long the caller has to wait before it passes on these bytes. Only background work ever waits.
pub(crate) fn delay(bytes: u64) -> Duration {
    match background::is_current() {
        true => sync::lock(&PACER).delay(bytes, Instant::now(), pressure::read),
        false => Duration::ZERO,
    }
}

/// Waits until the caller may pass on these bytes. Blocking.
pub(crate) fn admit(bytes: u64) {
    let delay = delay(bytes);
    if !delay.is_zero() {
        blocking::sleep(delay);
    }
}

pub(crate) struct PaceService;

#[tonic::async_trait]
impl v1::pace_server::Pace for PaceService {
    async fn get(&self, _: Request<v1::GetPace>) -> Result<Response<v1::CurrentPace>, Status> {
        let mut pace = v1::CurrentPace::default();
        if let Some((resource, limit)) = sync::lock(&PACER).holding_back(Instant::now()) {
            (pace.bytes_per_second, pace.is_for_disk) = (limit as u64, resource == Resource::Disk);
        }
        Ok(Response::new(pace))
    }
}
