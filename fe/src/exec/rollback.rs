//! Warns when ROLLBACK follows a write, because every statement has already committed. No I/O.

use super::answer::Answer;
use coffer_fe_meta::error::{ErrorKind, Result};
use coffer_fe_sql::TransactionStep;
use coffer_fe_sql::ast::{SessionStatement, Statement, TableStatement, UndoStatement};

/// MySQL's ER_WARNING_NOT_COMPLETE_ROLLBACK.
pub(super) const WARNING_CODE: &str = "1196";
pub(super) const WARNING: &str = "Some non-transactional changed tables couldn't be rolled back: every statement commits \
    by itself, so ROLLBACK undid nothing. Use SHOW HISTORY to find an earlier state of a table";

/// What a statement means for a later ROLLBACK.
pub(crate) enum Effect {
    Write,
    Step(TransactionStep),
    Nothing,
}

impl Effect {
    pub(crate) fn of(statement: &Statement, text: &str) -> Effect {
        match statement {
            Statement::Insert(_)
            | Statement::Delete(_)
            | Statement::Rewrite(_)
            | Statement::Undo(UndoStatement::ForceOverwrite(_))
            | Statement::Table(TableStatement::TruncateTable { .. }) => Effect::Write,
            Statement::Session(SessionStatement::Transaction) => {
                TransactionStep::of(text).map_or(Effect::Nothing, Effect::Step)
            }
            _ => Effect::Nothing,
        }
    }
}

/// Whether a connection has written rows since its last BEGIN, COMMIT or ROLLBACK.
#[derive(Default)]
pub(crate) struct WriteTracker {
    written: bool,
}

impl WriteTracker {
    /// Records a finished statement, and adds the warning to its answer if it is due.
    pub(crate) fn record(&mut self, effect: Effect, answer: &mut Result<Answer>) {
        match (effect, answer) {
            (Effect::Write, Ok(_)) => self.written = true,
            // A write whose leader was lost may have taken effect.
            (Effect::Write, Err(error)) => self.written |= error.kind() == ErrorKind::Unavailable,
            (Effect::Step(step), Ok(Answer::Done(done))) => {
                if self.written && step != TransactionStep::Commit {
                    done.warnings.push(WARNING.to_owned());
                }
                self.written &= step == TransactionStep::RollbackToSavepoint;
            }
            _ => {}
        }
    }
}
