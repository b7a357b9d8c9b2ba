//! Prints CREATE VIEW statements.

use coffer_mysql::{quote, quote_identifier};
use coffer_table::Column;

pub fn create_view(name: &str, columns: &[Column], comment: &str, query: &str) -> String {
    let columns: Vec<String> = columns
        .iter()
        .map(|column| {
            let name = quote_identifier(&column.name);
            if column.comment.is_empty() { name } else { format!("{name} COMMENT {}", quote(&column.comment)) }
        })
        .collect();
    let comment = if comment.is_empty() { String::new() } else { format!(" COMMENT {}", quote(comment)) };
    format!("CREATE VIEW {} ({}){comment} AS {query}", quote_identifier(name), columns.join(", "))
}
