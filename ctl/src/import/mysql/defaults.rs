//! Corrects the column defaults that `information_schema` misreports. MySQL 8 shows a TIMESTAMP default in the time zone
//! of the session that defined it, and both servers replace characters outside utf8mb3 with `?`.

use super::column::SourceColumn;
use crate::import::lexer::{Token, tokens, unhex};
use crate::import::table::Dialect;
use crate::sql::Session;
use coffer_mysql::{quote, quote_identifier};
use coffer_stdx::Result;

/// `create` is the table's SHOW CREATE TABLE in a UTC session. Returns a note for each default that stays uncertain.
pub(super) async fn correct(
    session: &mut Session,
    dialect: Dialect,
    table: &str,
    create: &str,
    columns: &mut [SourceColumn],
) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for column in columns {
        let Some(printed) = printed_default(create, &column.name) else { continue };
        let mut exact = exact_value(column, &printed);
        let is_literal = printed.string().is_some() || printed.text.starts_with("0x");
        let may_be_lossy = !column.charset.is_empty() && column.default.as_ref().is_some_and(|text| text.contains('?'));
        if exact.is_none() && is_literal && may_be_lossy {
            let query = format!("SELECT DEFAULT({}) AS v FROM {table} LIMIT 1", quote_identifier(&column.name));
            exact = session.query(&query).await?.pop().map(|row| row.get("v").to_owned());
            if exact.is_none() {
                notes.push(format!(
                    "column {}: a ? in its DEFAULT may stand for another character; check it",
                    column.name
                ));
            }
        }
        if let Some(value) = exact {
            column.default = Some(if dialect == Dialect::MariaDb { quote(&value) } else { value });
        }
    }
    Ok(notes)
}

/// The token after DEFAULT in the column's line.
fn printed_default<'a>(create: &'a str, column: &str) -> Option<Token<'a>> {
    let start = format!("  {} ", quote_identifier(column));
    let line = create.lines().find(|line| line.starts_with(&start))?;
    tokens(line).into_iter().skip_while(|token| !token.is("DEFAULT")).nth(1)
}

fn exact_value(column: &SourceColumn, printed: &Token<'_>) -> Option<String> {
    if column.data_type == "timestamp" {
        return printed.string();
    }
    let hex = printed.text.strip_prefix("0x").filter(|_| column.charset == "utf8mb4")?;
    String::from_utf8(unhex(hex.as_bytes())?).ok()
}
