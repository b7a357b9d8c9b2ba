//! Runs the queries of restore drills.

use coffer_fe_backup::drill::Query;
use coffer_fe_meta::account::{ROOT, Who};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_query::{Caller, Engine};
use coffer_fe_raft::Meta;
use coffer_mysql::Value;
use futures::{FutureExt, TryStreamExt};
use std::sync::Arc;

pub(crate) fn query(meta: Meta, engine: Engine) -> Query {
    Arc::new(move |sql| numbers(meta.clone(), engine.clone(), sql).boxed())
}

async fn numbers(meta: Meta, engine: Engine, sql: String) -> Result<Vec<u64>> {
    let account = meta.view(|state| state.users.get(ROOT).map(|root| root.ticket(ROOT)));
    let caller = Caller { who: Who { user: ROOT.to_owned(), host: String::new(), account }, ..Caller::default() };
    let rows = engine.query_in_background(&caller, &sql).await?.into_rows().try_concat().await?;
    let number = |value| match value {
        Value::UInt(number) => Ok(number),
        Value::Int(number) => Ok(number.cast_unsigned()),
        other => Err(Error::bug(format!("a drill's query returned {other:?}"))),
    };
    rows.into_iter().flatten().map(number).collect()
}
