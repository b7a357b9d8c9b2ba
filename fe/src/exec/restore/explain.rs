//! EXPLAIN RESTORE: formats the plan of a restore as result rows.

use crate::exec::answer::RowSet;
use coffer_fe_backup::restore::submit::changes::{self, Action, Change, Object};
use coffer_fe_backup::restore::submit::prepare::Prepared;
use coffer_fe_backup::restore::submit::sizes::once;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::history::exact_time;

/// Rows for the snapshot, each change, each warning and the total bytes. Fails if the job would be refused.
pub(super) fn rows(prepared: &Prepared) -> Result<RowSet> {
    prepared.check()?;
    let Prepared { new, new_database, catalog, sizes, .. } = prepared;
    let database = catalog.databases.get(&new.db).ok_or_else(|| Error::bug("a restore plan has no database"))?;
    let mut set = RowSet::new(["Action", "Type", "Table", "Partition", "Bytes", "Detail"]);
    set.rows.push(general_row("READ", Some("SNAPSHOT"), 0, &format!("'{}' of {}", new.label, new.timestamp)));
    let archived = prepared.archived_until_ms().map(|ms| format!("changes up to {}", exact_time(ms)));
    set.rows.extend(archived.map(|detail| general_row("READ", Some("ARCHIVE"), 0, &detail)));
    set.rows.extend(new_database.iter().map(|_| general_row("CREATE", Some("DATABASE"), 0, &database.name)));
    let changes = changes::list(database, &new.targets, &new.views, &new.options, sizes.as_ref());
    set.rows.extend(changes.into_iter().map(change_row));
    set.rows.extend(new.warnings.iter().map(|warning| general_row("WARNING", None, 0, warning)));
    set.rows.push(general_row("TOTAL", None, new.bytes, &sources(prepared)));
    Ok(set)
}

/// Describes where the restored bytes will come from, as far as is known without reading local files.
fn sources(prepared: &Prepared) -> String {
    let Prepared { new, sizes, reusable, .. } = prepared;
    let mut detail = match (&new.options.transfer, sizes) {
        (None, _) => "to download".to_owned(),
        (Some(_), None) => "on all replicas".to_owned(),
        (Some(_), Some(sizes)) => format!("on all replicas; at most {} to download", once(&new.targets, sizes)),
    };
    if *reusable > 0 {
        detail += &format!("; up to {reusable} may be reused from local files");
    }
    if sizes.is_none() {
        detail += "; estimated, the manifests were not read";
    }
    detail
}

/// A row that is not about one table or view.
fn general_row(action: &str, kind: Option<&str>, bytes: u64, detail: &str) -> Vec<Option<String>> {
    vec![Some(action.to_owned()), kind.map(str::to_owned), None, None, Some(bytes.to_string()), Some(detail.to_owned())]
}

fn change_row(change: Change) -> Vec<Option<String>> {
    let (action, detail) = match change.action {
        Action::Create => ("CREATE", None),
        Action::Replace => ("REPLACE", None),
        Action::Drop(property) => ("DROP", Some(property.to_owned())),
    };
    let (kind, partition) = match change.object {
        Object::Table => ("TABLE", None),
        Object::Partition(name) => ("PARTITION", Some(name)),
        Object::View => ("VIEW", None),
    };
    let bytes = change.bytes.map(|bytes| bytes.to_string());
    vec![Some(action.to_owned()), Some(kind.to_owned()), Some(change.table), partition, bytes, detail]
}
