//! Brings the archive up to date before a statement reads it.

use crate::context::Context;
use coffer_fe_meta::state::State;
use coffer_proto::ids::RepositoryId;
use std::time::Duration;

/// How long a restore waits for this cluster to archive its latest changes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Archives this cluster's pending changes to `database`, or to all, since the mistake to undo may be seconds old.
/// Returns the metadata from before the flush.
pub(crate) async fn flush(context: &Context, repository: RepositoryId, database: Option<&str>) -> State {
    let asked = context.meta.view(State::clone);
    let mut pending = Vec::new();
    for (db, schedule, archive) in asked.archives_in(repository).filter(|(_, schedule, _)| !schedule.paused) {
        let anchors = archive.segment.iter().map(|open| &open.anchor).chain(&archive.anchors);
        let mut names = anchors.map(|anchor| &anchor.database).chain(asked.databases.get(&db).map(|found| &found.name));
        let last = asked.history.journal(db).and_then(|journal| journal.entries_from(0).next_back());
        if names.any(|name| database.is_none_or(|wanted| wanted == name)) {
            pending.push((db, &schedule.id, last.map(|(position, _)| position), &archive.error));
        }
    }
    let is_done = |state: &State| {
        pending.iter().all(|(db, schedule, last, earlier_error)| {
            state.history.archive(*db, schedule).is_none_or(|archive| {
                archive.due_anchor().is_none() && archive.next_position().is_none_or(|next| Some(next) > *last)
                    || archive.error.is_some() && archive.error != **earlier_error
            })
        })
    };
    if !is_done(&asked) {
        context.shared.flush_archives.send_replace(());
        // After a timeout, the statement reports the missing changes.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, context.until(|state| is_done(state).then_some(()))).await;
    }
    asked
}
