//! Statements about repositories.

mod show;

pub use crate::compat::in_repository::*;
pub use show::{show, show_create};

use crate::exec::answer::{Answer, Done};
use crate::exec::backup::accepted;
use crate::exec::context::Context;
use coffer_fe_backup::repository::change::{self, Created};
use coffer_fe_meta::error::Result;
use coffer_fe_sql::ast::{CreateRepository, Properties};

pub async fn create(context: &Context, statement: CreateRepository) -> Result<Answer> {
    let Created { info, warnings } = change::create(&context.backup(), statement).await?;
    Ok(Answer::Done(Done { affected: 0, warnings, info }))
}

pub async fn alter(context: &Context, name: &str, properties: Properties) -> Result<Answer> {
    change::alter(&context.backup(), name, properties).await.map(accepted)
}

pub async fn drop(context: &Context, name: &str, if_exists: bool) -> Result<Answer> {
    change::drop(&context.backup(), name, if_exists).await.map(accepted)
}
