//! The leader's gRPC service for followers.

use super::remote::CAN_WAIT;
use super::route::{self, Place};
use super::{Attempt, here};
use crate::exec::{self, Answer, Context, RowSet, Session};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use coffer_fe_raft::Leader;
use coffer_fe_raft::service::check;
use coffer_fe_sql::ast::AnyStatement;
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::ids::BackendId;
use coffer_proto::status::{to_status, to_wire};
use coffer_proto::v1;
use coffer_proto::v1::forward_reply::Kind;
use coffer_proto::v1::leader_server::{self, LeaderServer};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use std::time::Duration;
use tonic::{Request, Response, Status};

const ROWS_PER_MESSAGE: usize = 1_000;

pub fn service(context: Context) -> LeaderServer<Service> {
    LeaderServer::new(Service { context })
        .max_decoding_message_size(limits::MAX_FORWARDED_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

pub struct Service {
    context: Context,
}

impl Service {
    /// Runs a forwarded statement. Returns the outcome and whether the session lost its current database.
    async fn execute(&self, request: v1::ForwardRequest) -> (Attempt, bool) {
        if self.context.meta.leader() != Leader::Here {
            return (Attempt::NotBegun(Error::not_leader("this frontend does not lead")), false);
        }
        let statement = match exec::query::parse(&request.statement).await {
            Ok(statement) => statement,
            Err(error) => return (Attempt::Answered(Err(error)), false),
        };
        let mut session = session(&request);
        if session.variables.remove(CAN_WAIT).is_none() && matches!(statement, AnyStatement::Wait(_)) {
            let text = "Cannot wait: the frontend that you are connected to runs an earlier release. Connect to an upgraded one";
            return (Attempt::Answered(Err(Error::not_supported(text))), false);
        }
        let had_database = session.database.is_some();
        // 0 comes from older frontends, which do not send a wait time.
        let wait = match request.wait_ms {
            0 => limits::LEADER_WAIT,
            ms => Duration::from_millis(ms).min(limits::LEADER_WAIT),
        };
        let tried = here::run(&self.context, &mut session, &request.request_id, wait, &mut Some(statement)).await;
        (tried, had_database && session.database.is_none())
    }
}

fn session(request: &v1::ForwardRequest) -> Session {
    let mut session = Session::new(request.connection, &request.user, &request.host);
    session.database = request.database.clone();
    session.account = request.account.clone();
    session.variables = request.variables.clone().into_iter().collect();
    session
}

fn error_reply(error: &Error, not_begun: bool) -> Kind {
    Kind::Error(v1::ForwardError { error: Some(to_wire(error)), number: u32::from(error.number()), not_begun })
}

fn done(done: crate::exec::Done, left_database: bool) -> Kind {
    Kind::Done(v1::ForwardDone { affected: done.affected, warnings: done.warnings, info: done.info, left_database })
}

fn rows(set: RowSet) -> Vec<Kind> {
    let columns = Kind::Columns(v1::ForwardColumns { names: set.columns });
    let row = |row: Vec<Option<String>>| v1::ForwardRow {
        cells: row.into_iter().map(|text| v1::ForwardCell { text }).collect(),
    };
    let mut kinds = vec![columns];
    let mut left = set.rows.into_iter().map(row).peekable();
    while left.peek().is_some() {
        kinds.push(Kind::Rows(v1::ForwardRows { rows: left.by_ref().take(ROWS_PER_MESSAGE).collect() }));
    }
    kinds
}

/// Encodes a result as reply messages, with query rows as text.
async fn replies((tried, left_database): (Attempt, bool)) -> Vec<Kind> {
    match tried {
        Attempt::NotBegun(error) => vec![error_reply(&error, true)],
        Attempt::Lost(error) | Attempt::Answered(Err(error)) => vec![error_reply(&error, false)],
        Attempt::Answered(Ok(Answer::Done(answer))) => vec![done(answer, left_database)],
        Attempt::Answered(Ok(Answer::Rows(set))) => rows(set),
        Attempt::Answered(Ok(Answer::Stream(query))) => match collect(query).await {
            Ok(set) => rows(set),
            Err(error) => vec![error_reply(&error, false)],
        },
    }
}

pub(crate) async fn collect(query: coffer_fe_query::QueryStream) -> Result<RowSet> {
    let mut set = RowSet::new(query.columns.iter().map(|column| column.name.clone()));
    let mut batches = query.into_rows();
    while let Some(batch) = batches.try_next().await? {
        let text = |value: coffer_mysql::Value| match value {
            coffer_mysql::Value::Null => None,
            value => Some(value.to_string()),
        };
        set.rows.extend(batch.into_iter().map(|row| row.into_iter().map(text).collect()));
        if set.rows.len() > limits::MAX_FORWARDED_ROWS {
            return Err(Error::limit(format!("a forwarded result has at most {} rows", limits::MAX_FORWARDED_ROWS)));
        }
    }
    Ok(set)
}

fn stream(kinds: Vec<Kind>) -> Response<BoxStream<'static, Result<v1::ForwardReply, Status>>> {
    let replies = kinds.into_iter().map(|kind| Ok(v1::ForwardReply { kind: Some(kind) }));
    Response::new(futures::stream::iter(replies).boxed())
}

#[tonic::async_trait]
impl leader_server::Leader for Service {
    type ForwardStream = BoxStream<'static, Result<v1::ForwardReply, Status>>;

    async fn forward(&self, request: Request<v1::ForwardRequest>) -> Result<Response<Self::ForwardStream>, Status> {
        let request = request.into_inner();
        check(&self.context.meta, request.peer.as_ref()).map_err(|error| to_status(&error))?;
        Ok(stream(replies(self.execute(request).await).await))
    }

    type ConnectionsStream = Self::ForwardStream;

    async fn connections(&self, request: Request<v1::ForwardRequest>) -> Result<Response<Self::ForwardStream>, Status> {
        let request = request.into_inner();
        check(&self.context.meta, request.peer.as_ref()).map_err(|error| to_status(&error))?;
        let answer = match coffer_fe_sql::parse(&request.statement) {
            Ok(statement) if route::of(&statement) == Place::Connections => {
                exec::execute(&self.context, &mut session(&request), statement).await
            }
            Ok(_) => Err(Error::invalid("this is no statement about connections")),
            Err(error) => Err(error),
        };
        Ok(stream(replies((Attempt::Answered(answer), false)).await))
    }

    async fn backends(&self, request: Request<v1::BackendsRequest>) -> Result<Response<v1::BackendsReply>, Status> {
        check(&self.context.meta, request.get_ref().peer.as_ref()).map_err(|error| to_status(&error))?;
        if self.context.meta.leader() != Leader::Here {
            return Err(to_status(&Error::not_leader("this frontend does not lead")));
        }
        // A new leader would otherwise report that no backend is alive.
        let all: Vec<BackendId> = self.context.meta.view(|state| state.backends.keys().copied().collect());
        self.context.backends.acquainted(&all, limits::STATUS_TIMEOUT / 2).await;
        let mut alive = self.context.backends.addresses();
        alive.retain(|backend| self.context.backends.alive(BackendId(backend.backend_id)));
        Ok(super::hints::reply(alive, &self.context.backends.poor_coordinators()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_go_in_bounded_messages() {
        let mut set = RowSet::new(["a"]);
        for n in 0..ROWS_PER_MESSAGE + 1 {
            set.push([n.to_string()]);
        }
        set.rows.push(vec![None]);
        let kinds = rows(set);
        let sizes: Vec<usize> = kinds
            .iter()
            .map(|kind| match kind {
                Kind::Rows(rows) => rows.rows.len(),
                _ => 0,
            })
            .collect();
        assert_eq!(sizes, [0, ROWS_PER_MESSAGE, 2]);
        assert_eq!(rows(RowSet::new(["a"])).len(), 1);
    }
}
