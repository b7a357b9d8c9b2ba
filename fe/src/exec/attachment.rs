//! CREATE DATABASE ... FROM SNAPSHOT.

use crate::exec::answer::Answer;
use crate::exec::backup::accepted;
use crate::exec::context::Context;
use crate::exec::ddl;
use coffer_fe_backup::attachment;
use coffer_fe_meta::error::{ErrorKind, Result};
use coffer_fe_sql::ast::AttachSnapshot;

pub(super) async fn attach(context: &Context, statement: &AttachSnapshot) -> Result<Answer> {
    match attachment::attach(&context.backup(), statement).await {
        Err(error) if statement.if_not_exists && error.kind() == ErrorKind::AlreadyExists => {
            Ok(ddl::as_warning(&error))
        }
        attached => attached.map(accepted),
    }
}
