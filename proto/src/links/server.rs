//! The `Links` service.

use super::calls::{check, faults};
use super::fault::to_report;
use super::memory::MAX_LINKS;
use crate::status::to_status;
use crate::v1;
use crate::v1::links_server::{Links, LinksServer};
use coffer_stdx::Error;
use coffer_stdx::shutdown::Shutdown;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tonic::{Request, Response, Status};

/// The changes of this time share one report.
const REPORT_DELAY: Duration = Duration::from_millis(100);

static IS_WATCHED: AtomicBool = AtomicBool::new(false);

/// Whether a leader has ever asked for this process's reports. Tools have none.
pub fn is_watched() -> bool {
    IS_WATCHED.load(Ordering::Relaxed)
}

/// The service of a process. `all_peers` lists what it probes if a check names no peer.
pub fn service(
    shutdown: &Shutdown,
    all_peers: impl Fn() -> Vec<String> + Send + Sync + 'static,
) -> LinksServer<Service> {
    LinksServer::new(Service { shutdown: shutdown.clone(), all_peers: Box::new(all_peers) })
}

/// See [`service`].
#[non_exhaustive]
pub struct Service {
    shutdown: Shutdown,
    all_peers: Box<dyn Fn() -> Vec<String> + Send + Sync>,
}

#[tonic::async_trait]
impl Links for Service {
    type WatchStream = BoxStream<'static, Result<v1::LinkReport, Status>>;

    async fn echo(&self, request: Request<v1::LinkEcho>) -> Result<Response<v1::LinkEcho>, Status> {
        Ok(Response::new(request.into_inner()))
    }

    async fn watch(&self, _: Request<v1::WatchLinks>) -> Result<Response<Self::WatchStream>, Status> {
        IS_WATCHED.store(true, Ordering::Relaxed);
        let mut faults = faults();
        faults.mark_changed();
        let reports = stream::unfold(faults, |mut faults| async move {
            faults.changed().await.ok()?;
            tokio::time::sleep(REPORT_DELAY).await;
            let report = to_report(faults.borrow_and_update().clone());
            Some((Ok(report), faults))
        });
        Ok(Response::new(reports.take_until(self.shutdown.token().cancelled_owned()).boxed()))
    }

    async fn check(&self, request: Request<v1::CheckLinks>) -> Result<Response<v1::LinkReport>, Status> {
        let peers = request.into_inner().peers;
        if peers.len() > MAX_LINKS {
            return Err(to_status(&Error::invalid(format!("a check may name at most {MAX_LINKS} peers"))));
        }
        let peers = if peers.is_empty() { (self.all_peers)() } else { peers };
        let faults = self.shutdown.token().run_until_cancelled(check(&peers)).await;
        faults
            .map(|faults| Response::new(to_report(faults)))
            .ok_or_else(|| Status::unavailable("the process is stopping"))
    }
}
