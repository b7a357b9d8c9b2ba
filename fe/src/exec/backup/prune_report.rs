//! PRUNE REPOSITORY and its EXPLAIN form: the report as rows.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use coffer_fe_backup::repository::removal;
use coffer_fe_meta::error::Result;
use coffer_repo::PruneReport;

pub(crate) const PRUNE_COLUMNS: [&str; 5] = ["Action", "Path", "Objects", "Bytes", "Reason"];

/// PRUNE REPOSITORY, or with `dry_run` EXPLAIN PRUNE REPOSITORY.
pub(crate) async fn prune_repository(context: &Context, name: &str, dry_run: bool) -> Result<Answer> {
    let repository = context.meta.view(|state| state.repository(name).cloned())?;
    let report = removal::prune(&context.backup(), &repository, dry_run).await?;
    Ok(Answer::Rows(rows(report, dry_run)))
}

fn rows(report: PruneReport, dry_run: bool) -> RowSet {
    let mut set = RowSet::new(PRUNE_COLUMNS);
    let (mut objects, mut bytes) = (0_u64, 0_u64);
    for item in report.items {
        if item.deleted {
            objects += item.objects;
            bytes += item.bytes;
        }
        let action = if item.deleted { "DELETE" } else { "KEEP" };
        set.push([action.to_owned(), item.path, item.objects.to_string(), item.bytes.to_string(), item.reason]);
    }
    for problem in report.problems {
        set.rows.push(vec![Some("BLOCKED".to_owned()), None, None, None, Some(problem)]);
    }
    let outcome = if dry_run { "would be deleted" } else { "deleted" };
    let (objects, bytes) = (Some(objects.to_string()), Some(bytes.to_string()));
    set.rows.push(vec![Some("TOTAL".to_owned()), None, objects, bytes, Some(outcome.to_owned())]);
    set
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_repo::PruneItem;

    #[test]
    fn the_total_counts_only_what_is_deleted() {
        let item = |deleted| PruneItem { path: "p".to_owned(), deleted, objects: 2, bytes: 30, reason: "r".to_owned() };
        let report = PruneReport { items: vec![item(true), item(false)], problems: vec!["damaged".to_owned()] };
        let line = |row: Vec<Option<String>>| row.into_iter().flatten().collect::<Vec<_>>().join(" ");
        let lines: Vec<String> = rows(report, false).rows.into_iter().map(line).collect();
        assert_eq!(lines, ["DELETE p 2 30 r", "KEEP p 2 30 r", "BLOCKED damaged", "TOTAL 2 30 deleted"]);
    }
}
