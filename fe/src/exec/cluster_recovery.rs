//! RESTORE ALL DATABASES.

use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{global, restore};
use coffer_fe_backup::recover;
use coffer_fe_meta::catalog::history::Author;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_raft::authored_by;
use coffer_fe_sql::ast::RestoreAll;
use futures::FutureExt;
use tokio_util::task::AbortOnDropHandle;

pub(super) async fn restore_all(context: &Context, session: &Session, statement: RestoreAll) -> Result<Answer> {
    let (context, who, zone) = (context.backup(), session.who(), restore::zone(session).to_owned());
    let author = Author { user: session.user.clone(), ..Author::default() };
    // A task of its own is outside the request's deduplication. After a failover the statement plans different steps,
    // which must not get the recorded answers of the earlier ones.
    let work = async move { recover::restore_all(&context, &who, &zone, &statement).await }.boxed();
    let changes = AbortOnDropHandle::new(tokio::spawn(authored_by(author, work))).await;
    changes.map_err(|error| Error::bug(format!("RESTORE ALL DATABASES ended early: {error}")))?.map(global::rows)
}
