//! SHOW PROC `/repositories`: the space that a repository takes in its storage, and the rows in its snapshots.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::privilege;
use crate::exec::session::Session;
use coffer_fe_backup::past_rows::{self, Counted};
use coffer_fe_cluster::repositories::{Purpose, Repositories, within};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::error::Error;
use coffer_fe_meta::error::Result;
use coffer_store::Entry;
use futures::TryStreamExt;

/// Lists the repositories, or describes what `rest`, the path below `/repositories`, names.
pub(in crate::exec) async fn show(context: &Context, session: &Session, rest: &str) -> Result<Answer> {
    privilege::need_admin(context, session)?;
    let find = |name: &str| context.meta.view(|state| state.repository(name).cloned());
    let set = match rest.split('/').collect::<Vec<_>>()[..] {
        [""] => {
            let mut set = RowSet::new(["RepoName"]);
            context.meta.view(|state| state.repositories.values().for_each(|one| set.push([one.name.as_str()])));
            set
        }
        [name] => size(context, find(name)?).await?,
        [name, "snapshots", labels] => snapshots(context, &find(name)?, labels).await?,
        [name, "snapshots", label, timestamp] => tables(context, &find(name)?, label, timestamp).await?,
        _ => return Err(super::proc::no_path(&format!("/repositories/{rest}"))),
    };
    Ok(Answer::Rows(set))
}

async fn snapshots(context: &Context, repository: &Repository, labels: &str) -> Result<RowSet> {
    let mut set = RowSet::new(["Snapshot", "Timestamp", "DbName", "Rows", "StoredRows", "Bytes"]);
    let labels: Vec<&str> = labels.split(',').collect();
    for Counted { info, rows, .. } in past_rows::in_snapshots(&context.backup(), repository, &labels).await? {
        let numbers = [rows.into_iter().sum(), Some(info.totals.rows), Some(info.totals.bytes)];
        let numbers = numbers.map(|number: Option<u64>| number.map(|number| number.to_string()));
        set.rows.push([info.label, info.timestamp, info.database].map(Some).into_iter().chain(numbers).collect());
    }
    Ok(set)
}

async fn tables(context: &Context, repository: &Repository, label: &str, timestamp: &str) -> Result<RowSet> {
    let found = past_rows::in_snapshots(&context.backup(), repository, &[label]).await?;
    let Counted { info, rows, .. } =
        found.into_iter().find(|one| one.info.timestamp == timestamp).ok_or_else(|| {
            Error::not_found(format!("Snapshot '{label}' of {timestamp} is missing or unreadable; see SHOW SNAPSHOT"))
        })?;
    let mut set = RowSet::new(["Table", "Rows"]);
    set.rows.extend(
        info.tables
            .into_iter()
            .zip(rows)
            .map(|(table, rows)| vec![Some(table.name), rows.map(|rows| rows.to_string())]),
    );
    Ok(set)
}

/// Measures a repository by listing all its objects.
async fn size(context: &Context, record: Repository) -> Result<RowSet> {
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
    Ok(set)
}
