//! Deprecated paths of earlier releases.

use crate::{Caller, Engine, QueryStream, Request};
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;

#[deprecated(note = "moved to `coffer_fe_sql::view_text`")]
#[allow(deprecated, reason = "new_texts has the released signature")]
pub use coffer_fe_sql::view_text::{
    in_database as view_in_database, is_same as is_same_view, named as named_by_view, new_texts as new_view_texts,
    reads as view_reads,
};

impl Engine {
    /// Like [`Engine::query`], but backends read the rows at the low priority of backups.
    #[deprecated(note = "drills use the backends' `Checksums` service")]
    pub async fn query_in_background(&self, caller: &Caller, sql: &str) -> Result<QueryStream> {
        self.run(Request { background: true, ..Request::new(caller, sql, now_ms()) }).await
    }
}
