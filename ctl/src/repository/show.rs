//! `repository show`: the tables, partitions and views of a snapshot.

use super::list::{self, Row};
use super::outcome::{Outcome, Verdict};
use super::snapshot;
use crate::cli::ShowArgs;
use crate::screen;
use coffer_repo::{PartitionMeta, Repository, SnapshotMeta, TableMeta, TableSummary};
use coffer_stdx::Result;
use coffer_table::Column;
use serde_json::{Value, json};

pub(super) async fn run(repository: &Repository, args: &ShowArgs) -> Result<Outcome> {
    let (listed, info) = snapshot::find(repository, args).await?;
    let row = Row::new(&listed);
    let (mut json, verdict) = (json!(row), Verdict::damaged_if(row.damage.is_some()));
    let native = row.native.as_ref().map(|one| format!("{} backup {} ({})", one.product, one.label, one.info));
    let mut text = list::text(&[row]);
    json["cluster_id"] = json!(info.cluster_id);
    json["format"] = json!(info.format);
    json["totals"] = json!(info.totals);
    // A global snapshot's metadata holds password hashes and credentials, so it is not read.
    let (tables, views) = if info.is_global() {
        text.push_str(
            "\n\nA global snapshot has no tables. RESTORE GLOBAL SNAPSHOT restores its accounts and definitions.",
        );
        (Vec::new(), Vec::new())
    } else if let Some(native) = native {
        let names =
            |table: &TableSummary| Vec::from_iter(table.partitions.iter().map(|partition| partition.name.clone()));
        let rows = Vec::from_iter(info.tables.iter().map(|table| vec![table.name.clone(), names(table).join(", ")]));
        let (tables, files) = (screen::table(&["name", "partitions"], &rows), info.totals.files);
        text.push_str(&format!(
            "\n\n{tables}\n\n{files} files of the {native}. `cofferctl native restore` writes them back."
        ));
        (info.tables.iter().map(|table| json!(table)).collect(), Vec::new())
    } else {
        let meta = snapshot::meta(repository, &info).await?;
        let totals = info.totals;
        let (contents, files, rows) = (contents(&meta), totals.files, totals.rows);
        text.push_str(&format!("\n\n{contents}\n\n{files} files with {rows} rows, before DELETEs and merging"));
        let views = meta.views.iter().map(|view| json!({"name": view.name, "query": view.query}));
        (meta.tables.iter().map(table).collect(), views.collect())
    };
    json["tables"] = Value::Array(tables);
    json["views"] = Value::Array(views);
    Ok(Outcome { text, json, verdict })
}

fn table(table: &TableMeta) -> Value {
    let column = |column: &Column| json!({"name": column.name, "type": column.kind.to_string(), "key": column.key});
    let partition = |partition: &PartitionMeta| json!({"name": partition.name, "version": partition.visible_version, "tablets": partition.tablets.len()});
    json!({
        "name": table.name,
        "model": table.schema.model.to_string(),
        "columns": table.schema.columns.iter().map(column).collect::<Vec<_>>(),
        "partitions": table.partitions.iter().map(partition).collect::<Vec<_>>(),
    })
}

fn contents(meta: &SnapshotMeta) -> String {
    let tables = meta.tables.iter().map(|table| {
        let tablets: usize = table.partitions.iter().map(|partition| partition.tablets.len()).sum();
        let counts = [table.schema.columns.len(), table.partitions.len(), tablets].map(|count| count.to_string());
        [table.name.clone(), format!("{} KEY", table.schema.model)].into_iter().chain(counts).collect()
    });
    let views =
        meta.views.iter().map(|view| vec![view.name.clone(), "view".to_owned(), view.columns.len().to_string()]);
    screen::table(&["name", "kind", "columns", "partitions", "tablets"], &tables.chain(views).collect::<Vec<_>>())
}
