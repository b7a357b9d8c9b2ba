//! The HTTP requests with which Doris' connectors look up a table's columns, a label's state and the backends.
//!
//! Replies have Doris' envelope. Unlike in Doris, a failure also has an HTTP error status, because some connectors read
//! `data` without checking `code`.

use super::Loads;
use crate::login::{basic_credentials, host_of};
use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::header::WWW_AUTHENTICATE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use coffer_fe_meta::account::{Privilege, Who};
use coffer_fe_meta::error::table_denied;
use coffer_fe_meta::state::State as Catalog;
use coffer_fe_sql::ast::ObjectName;
use coffer_proto::ids::BackendId;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_table::nested::Container;
use coffer_table::{Column, ColumnType, Model};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::net::SocketAddr;

pub(super) fn routes() -> Router<Loads> {
    Router::new()
        .route("/api/{db}/{table}/_schema", get(schema))
        .route("/api/{db}/get_load_state", get(load_state))
        .route("/api/backends", get(backends))
}

/// Authenticates the request and answers it from current metadata.
async fn answer(
    loads: &Loads,
    client: SocketAddr,
    headers: &HeaderMap,
    data: impl FnOnce(&Who) -> Result<Value>,
) -> Response {
    let login = async {
        let missing = || Error::denied("a user and a password are needed (HTTP Basic)");
        let (user, password) = basic_credentials(headers).ok_or_else(missing)?;
        loads.newest().await?;
        loads.shared.login.check(&user, password.reveal(), &host_of(&client.to_string())).await
    };
    let found = match login.await {
        Err(error) if error.kind() == ErrorKind::Denied => {
            return ([(WWW_AUTHENTICATE, "Basic realm=\"coffer\"")], failure(StatusCode::UNAUTHORIZED, &error))
                .into_response();
        }
        login => login.and_then(|who| data(&who)),
    };
    match found {
        Ok(data) => Json(json!({ "msg": "success", "code": 0, "data": data, "count": 0 })).into_response(),
        Err(error) => match error.kind() {
            ErrorKind::Denied => failure(StatusCode::FORBIDDEN, &error),
            ErrorKind::NotFound => failure(StatusCode::NOT_FOUND, &error),
            ErrorKind::Invalid | ErrorKind::NotSupported => failure(StatusCode::BAD_REQUEST, &error),
            _ => failure(StatusCode::SERVICE_UNAVAILABLE, &error),
        },
    }
}

fn failure(status: StatusCode, error: &Error) -> Response {
    (status, Json(json!({ "msg": error.message(), "code": status.as_u16(), "data": null, "count": 0 }))).into_response()
}

async fn schema(
    State(loads): State<Loads>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    Path((database, table)): Path<(String, String)>,
    headers: HeaderMap,
) -> Response {
    answer(&loads, client, &headers, |who| loads.meta().view(|state| describe_table(state, who, &database, &table)))
        .await
}

fn describe_table(state: &Catalog, who: &Who, database: &str, table: &str) -> Result<Value> {
    let rights = state.rights(who)?;
    if ![Privilege::Select, Privilege::Load]
        .into_iter()
        .any(|privilege| rights.holds_on_table(privilege, database, table))
    {
        return Err(table_denied("SELECT or LOAD", &who.name(), table));
    }
    let name = ObjectName { database: Some(database.to_owned()), name: table.to_owned() };
    let schema = &state.table(&name, None)?.1.schema;
    let keys = match schema.model {
        Model::Duplicate => "DUP_KEYS",
        Model::Aggregate => "AGG_KEYS",
        // Connectors send deletes only to a table of this type.
        Model::Unique | Model::Primary => "UNIQUE_KEYS",
    };
    let describe = |(at, column): (usize, &Column)| {
        let aggregate = schema.aggregate(at).map(|aggregate| aggregate.to_string()).unwrap_or_default();
        let mut field = json!({
            "name": column.name,
            "type": type_name(column.kind),
            "comment": column.comment,
            "aggregation_type": aggregate,
        });
        if let ColumnType::Decimal { precision, scale } = column.kind {
            field["precision"] = precision.to_string().into();
            field["scale"] = scale.to_string().into();
        }
        field
    };
    let columns: Vec<Value> = schema.columns.iter().enumerate().map(describe).collect();
    Ok(json!({ "status": 200, "keysType": keys, "properties": columns }))
}

/// The name of Doris' primitive type.
fn type_name(kind: ColumnType) -> &'static str {
    match kind {
        ColumnType::Boolean => "BOOLEAN",
        ColumnType::TinyInt => "TINYINT",
        ColumnType::SmallInt => "SMALLINT",
        ColumnType::Int => "INT",
        ColumnType::BigInt => "BIGINT",
        ColumnType::LargeInt => "LARGEINT",
        ColumnType::Float => "FLOAT",
        ColumnType::Double => "DOUBLE",
        ColumnType::String => "STRING",
        ColumnType::Json => "JSON",
        ColumnType::Variant => "VARIANT",
        ColumnType::Decimal { precision: ..=9, .. } => "DECIMAL32",
        ColumnType::Decimal { precision: 10..=18, .. } => "DECIMAL64",
        ColumnType::Decimal { .. } => "DECIMAL128",
        ColumnType::Date => "DATEV2",
        ColumnType::DateTime { .. } => "DATETIMEV2",
        ColumnType::Char { .. } => "CHAR",
        ColumnType::Varchar { .. } => "VARCHAR",
        // The Spark connector cannot open a table with a type name that it does not know.
        ColumnType::Binary { .. } => "BINARY",
        ColumnType::Nested(nested) => match nested.container() {
            Container::Array(_) => "ARRAY",
            Container::Map { .. } => "MAP",
            Container::Struct(_) => "STRUCT",
        },
    }
}

async fn load_state(
    State(loads): State<Loads>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    Path(database): Path<String>,
    Query(query): Query<HashMap<String, String>>,
    headers: HeaderMap,
) -> Response {
    let find = |who: &Who| {
        let label =
            query.get("label").ok_or_else(|| Error::invalid("no label is given; add ?label=<label> to the URL"))?;
        loads.meta().view(|state| label_state(state, who, &database, label)).map(Value::from)
    };
    answer(&loads, client, &headers, find).await
}

fn label_state(state: &Catalog, who: &Who, database: &str, label: &str) -> Result<&'static str> {
    let rights = state.rights(who)?;
    let denied =
        || Error::denied(format!("the state of a label needs the LOAD privilege on its table in '{database}'"));
    if !rights.sees_database(database) {
        return Err(denied());
    }
    let database = state.database(database)?;
    let aborted = || state.transactions.values().rev().find(|load| load.db == database.id && load.label == label);
    let Some(load) = state.transaction_by_label(database.id, label).or_else(aborted) else { return Ok("UNKNOWN") };
    // For a dropped table, only a privilege on the database matches.
    let table = database.tables.get(&load.table).map_or("", |table| table.name.as_str());
    if rights.holds_on_table(Privilege::Load, &database.name, table) { Ok(load.state.name()) } else { Err(denied()) }
}

/// Any user may ask, because the redirect of a two-phase commit gives any user these addresses too.
async fn backends(
    State(loads): State<Loads>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    Query(query): Query<HashMap<String, String>>,
    headers: HeaderMap,
) -> Response {
    let only_alive = query.get("is_alive").is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
    let list = |_: &Who| {
        let backends = &loads.shared.backends;
        let rows = backends.addresses().into_iter().filter_map(|address| {
            let (host, port) = address.http.rsplit_once(':')?;
            let (port, is_alive) = (port.parse::<u16>().ok()?, backends.alive(BackendId(address.backend_id)));
            (is_alive || !only_alive).then(|| json!({ "ip": host, "http_port": port, "is_alive": is_alive }))
        });
        Ok(json!({ "backends": rows.collect::<Vec<_>>() }))
    };
    answer(&loads, client, &headers, list).await
}
