//! The gRPC service through which backends begin and end the loads that they coordinate. Any frontend serves it.

use super::leader_forwarding::{leader, marked};
use super::ledger::{LoadDetails, statement};
use super::{Begin, Loads};
use crate::audit::Record;
use crate::login::host_of;
use coffer_fe_meta::catalog::history::Author;
use coffer_fe_meta::error::Error;
use coffer_fe_raft::authored_by;
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::ids::TransactionId;
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::frontend_client::FrontendClient;
use coffer_proto::v1::frontend_server::{Frontend, FrontendServer};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub fn service(loads: Loads) -> FrontendServer<Service> {
    FrontendServer::new(Service { loads })
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

pub struct Service {
    loads: Loads,
}

impl Service {
    fn audit_second_phase(&self, request: &v1::EndLoadRequest, host: &str, took: Duration, error: Option<&Error>) {
        let deed = if request.commit { "COMMIT" } else { "ABORT" };
        let which = match request.transaction_id {
            0 => format!("LABEL {}", request.label),
            id => format!("TRANSACTION {id}"),
        };
        let statement = format!("STREAM LOAD {deed} {which}");
        let (user, database) = (request.user.as_str(), Some(request.database.as_str()));
        let record =
            Record { kind: "load", user, host, database, statement: &statement, took, error, ..Record::default() };
        self.loads.shared.audit.write(&record);
    }

    #[allow(clippy::result_large_err, reason = "the trait's own error type")]
    fn leader_client<T>(&self, request: &Request<T>) -> Result<Option<FrontendClient<Channel>>, Status> {
        leader(self.loads.meta(), request).map_err(|error| to_status(&error))
    }
}

#[tonic::async_trait]
impl Frontend for Service {
    async fn begin_load(&self, request: Request<v1::BeginLoadRequest>) -> Result<Response<v1::LoadPlan>, Status> {
        if let Some(mut leader) = self.leader_client(&request)? {
            return leader.begin_load(marked(request)).await;
        }
        let since = Instant::now();
        self.loads.newest().await.map_err(|error| to_status(&error))?;
        let request = request.into_inner();
        let host = host_of(&request.client);
        let checked =
            self.loads.authorize(&request.user, &request.password, &host, &request.database, &request.table).await;
        let begin = Begin {
            database: request.database,
            table: request.table,
            label: request.label,
            timeout_s: request.timeout_s,
        };
        let begun = match checked {
            Ok(_) => {
                let author = Author { user: request.user.clone(), kind: "STREAM LOAD".to_owned() };
                authored_by(author, self.loads.begin_once(&request.request_id, &begin)).await
            }
            Err(error) => Err(error),
        };
        let statement = statement(&begin.database, &begin.table, &begin.label);
        let load = LoadDetails { user: request.user, host, database: begin.database.clone(), statement, since };
        self.loads.audit_begin(load, begun.as_ref().map(|plan| plan.transaction_id));
        let plan = begun.map_err(|error| to_status(&error))?;
        tracing::info!(
            transaction = plan.transaction_id,
            label = begin.label,
            table = format!("{}.{}", begin.database, begin.table),
            client = request.client,
            "load begins"
        );
        Ok(Response::new(plan))
    }

    async fn finish_load(
        &self,
        request: Request<v1::FinishLoadRequest>,
    ) -> Result<Response<v1::FinishLoadReply>, Status> {
        if let Some(mut leader) = self.leader_client(&request)? {
            return leader.finish_load(marked(request)).await;
        }
        self.loads.newest().await.map_err(|error| to_status(&error))?;
        let request = request.into_inner();
        let finished = self.loads.finish(&request).await;
        match &finished {
            Ok(_) => self.loads.audit_end(request.transaction_id, request.rows, None),
            // The backend will retry, so the load has not ended yet.
            Err(error) if error.kind().is_transient() => {}
            Err(error) => self.loads.audit_end(request.transaction_id, 0, Some(error)),
        }
        let visible = finished.map_err(|error| to_status(&error))?;
        tracing::info!(transaction = request.transaction_id, rows = request.rows, visible, "load committed");
        Ok(Response::new(v1::FinishLoadReply { visible }))
    }

    async fn end_load(&self, request: Request<v1::EndLoadRequest>) -> Result<Response<v1::EndLoadReply>, Status> {
        if let Some(mut leader) = self.leader_client(&request)? {
            return leader.end_load(marked(request)).await;
        }
        let since = Instant::now();
        self.loads.newest().await.map_err(|error| to_status(&error))?;
        let request = request.into_inner();
        let host = host_of(&request.client);
        let login = self.loads.shared.login.check(&request.user, &request.password, &host).await;
        let ended = match login {
            Ok(who) => self.loads.end_precommitted(&who, &request).await,
            Err(error) => Err(error),
        };
        self.audit_second_phase(&request, &host, since.elapsed(), ended.as_ref().err());
        let id = ended.map_err(|error| to_status(&error))?;
        tracing::info!(transaction = %id, commit = request.commit, client = request.client, "second half of a load");
        Ok(Response::new(v1::EndLoadReply { transaction_id: id.0 }))
    }

    async fn check_login(
        &self,
        request: Request<v1::CheckLoginRequest>,
    ) -> Result<Response<v1::CheckLoginReply>, Status> {
        if let Some(mut leader) = self.leader_client(&request)? {
            return leader.check_login(marked(request)).await;
        }
        self.loads.newest().await.map_err(|error| to_status(&error))?;
        let request = request.into_inner();
        let (user, password, host) = (request.user.as_str(), request.password.as_str(), host_of(&request.client));
        let checked = match request.table.is_empty() {
            true => self.loads.shared.login.check(user, password, &host).await,
            false => self.loads.authorize(user, password, &host, &request.database, &request.table).await,
        };
        checked.map(|_| Response::new(v1::CheckLoginReply {})).map_err(|error| to_status(&error))
    }

    async fn abort_load(&self, request: Request<v1::AbortLoadRequest>) -> Result<Response<v1::AbortLoadReply>, Status> {
        if let Some(mut leader) = self.leader_client(&request)? {
            return leader.abort_load(marked(request)).await;
        }
        self.loads.newest().await.map_err(|error| to_status(&error))?;
        let request = request.into_inner();
        let id = TransactionId(request.transaction_id);
        self.loads.abort(id, &request.reason).await.map_err(|error| to_status(&error))?;
        self.loads.audit_end(id.0, 0, Some(&Error::cancelled(request.reason.as_str())));
        tracing::info!(transaction = request.transaction_id, reason = request.reason, "load aborted");
        Ok(Response::new(v1::AbortLoadReply {}))
    }
}
