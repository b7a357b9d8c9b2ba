//! SHOW PROC `/repositories`: the space that a repository takes in its storage.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::privilege;
use crate::exec::session::Session;
use coffer_fe_cluster::repositories::{Purpose, Repositories, within};
use coffer_fe_meta::error::Result;
use coffer_store::Entry;
use futures::TryStreamExt;

/// The part of `path` below `/repositories`, or `None` for another path.
pub(in crate::exec) fn name_in(path: &str) -> Option<&str> {
    let path = path.trim().trim_matches('/');
    let (root, name) = path.split_once('/').unwrap_or((path, ""));
    (root == "repositories").then_some(name)
}

/// Lists the repositories, or measures the one that `path` names by listing all its objects.
pub(in crate::exec) async fn show(context: &Context, session: &Session, path: &str) -> Result<Answer> {
    privilege::need_admin(context, session)?;
    let Some(name) = name_in(path).filter(|name| !name.is_empty()) else {
        let mut set = RowSet::new(["RepoName"]);
        context.meta.view(|state| state.repositories.values().for_each(|one| set.push([one.name.as_str()])));
        return Ok(Answer::Rows(set));
    };
    let record = context.meta.view(|state| state.repository(name).cloned())?;
    let measure = async {
        let repositories = Repositories::new(&context.meta, &context.backends, &context.config);
        // Open it first, because a location that is not mounted lists as empty.
        let open = repositories.open(&record, Purpose::Statement).await?;
        let (store, _) = repositories.connect(&record, Purpose::Statement).await?;
        let mut entries = store.entries(open.layout().root(), true).await?;
        let (mut objects, mut bytes) = (0_u64, 0_u64);
        while let Some(entry) = entries.try_next().await? {
            if let Entry::Object(object) = entry {
                (objects, bytes) = (objects + 1, bytes.saturating_add(object.bytes));
            }
        }
        Ok([objects, bytes])
    };
    let [objects, bytes] = within("the repository", measure).await?;
    let mut set = RowSet::new(["RepoName", "Objects", "Bytes"]);
    set.push([record.name, objects.to_string(), bytes.to_string()]);
    Ok(Answer::Rows(set))
}
