//! The statements that recover from the recycle bin, and that attach and detach snapshots.

use crate::cluster::Row;
use crate::fields::Fields;
use coffer_mysql::{quote, quote_identifier as name};
use coffer_stdx::{Error, Result};

/// Whether recovering this row of `SHOW PROC '/recycle_bin'` takes rows out of a live table.
pub(crate) fn displaces_rows(entry: Row<'_>) -> bool {
    entry.get("Type") == "Partition" && matches!(entry.get("State"), "SWAPS_ROWS" | "NAME_TAKEN")
}

/// `new_name` is empty to keep the name.
pub(crate) fn recover(entry: Row<'_>, new_name: &str) -> Result<Vec<String>> {
    let id = entry.number("Id").ok_or_else(|| Error::bug("an entry of the recycle bin has no id"))?;
    let (object, database) = (name(entry.get("Name")), name(entry.get("DbName")));
    let table = format!("{database}.{}", name(entry.get("TableName")));
    let alias = if new_name.is_empty() { String::new() } else { format!(" AS {}", name(new_name)) };
    Ok(match entry.get("Type") {
        "Database" => vec![format!("RECOVER DATABASE {object} {id}{alias}")],
        "Partition" => {
            let replace = if entry.get("State") == "NAME_TAKEN" { " REPLACE" } else { "" };
            vec![format!("RECOVER PARTITION {object} {id} FROM {table}{replace}")]
        }
        _ => vec![format!("RECOVER TABLE {database}.{object} {id}{alias}")],
    })
}

pub(crate) fn attach(fields: &Fields) -> Result<String> {
    Ok(format!(
        "CREATE DATABASE {} FROM SNAPSHOT {} ON {} WHERE TIMESTAMP = {} PROPERTIES ('expire_after' = {})",
        name(fields.required("name")?.trim()),
        name(fields.required("label")?),
        name(fields.required("repository")?),
        quote(fields.required("timestamp")?),
        quote(fields.required("expire_after")?),
    ))
}

pub(crate) fn detach(database: &str) -> String {
    format!("DROP DATABASE {}", name(database))
}
