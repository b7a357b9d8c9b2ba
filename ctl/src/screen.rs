//! Terminal output: results on standard output, diagnostics on standard error, and text tables.
//!
//! Write errors are ignored, because a closed pipe means that the reader wants no more output.

use coffer_stdx::Error;
use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

static STDOUT_RESERVED: AtomicBool = AtomicBool::new(false);

/// Reserve standard output for the machine-readable result; other lines then go to standard error.
pub fn reserve_stdout() {
    STDOUT_RESERVED.store(true, Ordering::Relaxed);
}

/// Print a line to standard output, or to standard error if standard output is reserved.
pub fn line(text: &str) {
    if STDOUT_RESERVED.load(Ordering::Relaxed) { stderr_line(text) } else { stdout_line(text) }
}

pub fn stdout_line(text: &str) {
    write_line(std::io::stdout().lock(), text);
}

pub(crate) fn json_error(error: &Error) {
    stdout_line(&serde_json::json!({"error": {"kind": error.kind().name(), "message": error.message()}}).to_string());
}

pub fn stderr_line(text: &str) {
    write_line(std::io::stderr().lock(), text);
}

fn write_line(mut to: impl Write, text: &str) {
    match crate::simulated::host() {
        Some(host) => host.print(text),
        None => _ = writeln!(to, "{text}"),
    }
}

pub(crate) fn colours() -> bool {
    std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

/// Wrap `word` in an ANSI colour escape sequence if `wanted`.
pub(crate) fn coloured(word: &str, colour: &str, wanted: bool) -> String {
    if wanted { format!("\u{1b}[{colour}m{word}\u{1b}[0m") } else { word.to_owned() }
}

pub fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = header.iter().map(|name| name.chars().count()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let format_row = |cells: &[String]| {
        let padded: Vec<String> = cells
            .iter()
            .zip(&widths)
            .map(|(cell, width)| cell.clone() + &" ".repeat(width - cell.chars().count()))
            .collect();
        padded.join("  ").trim_end().to_owned()
    };
    let head: Vec<String> = header.iter().map(|name| (*name).to_owned()).collect();
    std::iter::once(format_row(&head)).chain(rows.iter().map(|row| format_row(row))).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_aligns_its_columns() {
        let rows = vec![vec!["fe-1".to_owned(), "x".to_owned()], vec!["broker-1".to_owned(), String::new()]];
        assert_eq!(table(&["name", "y"], &rows), "name      y\nfe-1      x\nbroker-1");
    }
}
