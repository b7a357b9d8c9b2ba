//! EXPLAIN BACKUP SCHEDULE ... WHERE Kind = 'TRAFFIC': the bytes that a schedule moves in a month.
//!
//! Modules, bottom to top: `change` measures how fast a database changes, `model` calculates, `rows` says what that assumed,
//! and `survey` collects the inputs. Only `survey` does I/O.

mod change;
mod model;
mod rows;
pub(super) mod survey;
#[cfg(test)]
mod tests;

pub use rows::Traffic;
