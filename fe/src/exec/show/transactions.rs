//! SHOW TRANSACTION: a database's loads and their states.

use crate::exec::answer::RowSet;
use crate::exec::filter;
use coffer_fe_meta::account::Rights;
use coffer_fe_meta::catalog::transaction::{Transaction, TransactionState};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::{NONE, time};
use coffer_fe_sql::ast::RowFilter;

/// Column aliases accepted in WHERE and ORDER BY.
const ALIASES: [(&str, &str); 2] = [("id", "TransactionId"), ("status", STATUS)];
const STATUS: &str = "TransactionStatus";
const SEQUENCE: &str = "VisibleSequence";

/// One row per load that is open or whose label is still retained, newest first.
pub(in crate::exec) fn show(
    state: &State,
    rights: &Rights<'_>,
    current: Option<&str>,
    given: Option<&str>,
    wanted: &RowFilter,
) -> Result<RowSet> {
    let database = state.database_or_current(given, current)?;
    let mut set = RowSet::new([
        "TransactionId",
        "Label",
        "Coordinator",
        STATUS,
        "LoadJobSourceType",
        "PrepareTime",
        "PreCommitTime",
        "CommitTime",
        "FinishTime",
        "Reason",
        "ErrorReplicasCount",
        "ListenerId",
        "TimeoutMs",
        "ErrMsg",
        "TableName",
        "LoadedRows",
        SEQUENCE,
    ]);
    // Loads into a dropped table are visible only to users who may see the whole database.
    let table =
        |transaction: &Transaction| database.tables.get(&transaction.table).map_or("", |table| table.name.as_str());
    let seen = |transaction: &&Transaction| {
        transaction.db == database.id && rights.sees_table(&database.name, table(transaction))
    };
    let mut wanted = wanted.clone();
    let columns = wanted.conditions.iter_mut().map(|condition| &mut condition.column);
    for column in columns.chain(wanted.order_by.iter_mut().map(|(column, _)| column)) {
        if let Some((_, name)) = ALIASES.iter().find(|(alias, _)| column.eq_ignore_ascii_case(alias)) {
            *column = (*name).to_owned();
        }
    }
    let candidates = state.transactions.values().rev().filter(|transaction| may_match(transaction, &wanted));
    for transaction in candidates.filter(seen) {
        set.push(row(transaction, table(transaction)));
    }
    filter::apply(set, &wanted)
}

/// Tests only the conditions on status and sequence, so that millions of retained loads need not be formatted as rows
/// when a migration cutover polls with such conditions.
fn may_match(transaction: &Transaction, wanted: &RowFilter) -> bool {
    wanted.conditions.iter().all(|condition| match &condition.column {
        column if column.eq_ignore_ascii_case(STATUS) => filter::holds(transaction.state.name(), condition),
        column if column.eq_ignore_ascii_case(SEQUENCE) => filter::holds(&sequence(transaction), condition),
        _ => true,
    })
}

fn sequence(transaction: &Transaction) -> String {
    transaction.visible_position().unwrap_or(0).to_string()
}

fn row(transaction: &Transaction, table: &str) -> [String; 17] {
    let none = || NONE.to_owned();
    let (rows, finished, reason) = match &transaction.state {
        TransactionState::Prepared => (none(), none(), String::new()),
        TransactionState::Precommitted { rows, .. } | TransactionState::Committed { rows, .. } => {
            (rows.to_string(), none(), String::new())
        }
        TransactionState::Visible { rows, at_ms, .. } => (rows.to_string(), time(*at_ms), String::new()),
        TransactionState::Aborted { reason, at_ms } => (none(), time(*at_ms), reason.clone()),
    };
    [
        transaction.id.to_string(),
        transaction.label.clone(),
        none(),
        transaction.state.name().to_owned(),
        none(),
        time(transaction.begun_ms),
        time(transaction.precommitted_ms),
        time(transaction.committed_ms),
        finished,
        reason,
        "0".to_owned(),
        "-1".to_owned(),
        transaction.deadline_ms.saturating_sub(transaction.begun_ms).to_string(),
        String::new(),
        if table.is_empty() { none() } else { table.to_owned() },
        rows,
        sequence(transaction),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_fe_meta::account::Who;
    use coffer_fe_meta::apply::apply;
    use coffer_fe_meta::command::Command;
    use coffer_fe_sql::ast::{RowCondition, RowOperator};
    use coffer_proto::ids::TransactionId;

    #[test]
    fn loads_show_their_state_and_filter_by_label_or_state() {
        let mut state = sample::state();
        let database = state.find_database("db").unwrap();
        let table = database.tables.values().next().unwrap();
        let (db, table, name) = (database.id, table.id, table.name.clone());
        for label in ["a", "b"] {
            let begin =
                Command::BeginTransaction { label: label.to_owned(), db, table, now_ms: 1_000, deadline_ms: 3_000 };
            apply(&mut state, &begin);
        }
        let first = *state.transactions.keys().next().unwrap();
        let precommit = |transaction: TransactionId| Command::PrecommitTransaction {
            transaction,
            partitions: Vec::new(),
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 2_000,
            deadline_ms: 9_000,
        };
        apply(&mut state, &precommit(first));
        let root = Who { user: "root".to_owned(), ..Default::default() };
        let rights = state.rights(&root).unwrap();
        let find = |column: &str, value: &str| {
            let (column, value) = (column.to_owned(), value.to_owned());
            let conditions = vec![RowCondition { column, operator: RowOperator::Equal, value }];
            let wanted = RowFilter { conditions, ..RowFilter::default() };
            show(&state, &rights, Some("db"), None, &wanted).map(|set| set.rows)
        };
        let all = show(&state, &rights, None, Some("db"), &RowFilter::default()).unwrap();
        assert_eq!((all.columns.len(), all.rows.len()), (17, 2));
        assert_eq!(all.rows[0][1].as_deref(), Some("b"), "the newest first");
        let rows = find("status", "PRECOMMITTED").unwrap();
        assert!(rows.len() == 1 && rows[0][1].as_deref() == Some("a") && rows[0][12].as_deref() == Some("8000"));
        assert_eq!(rows[0][6].as_deref(), Some("1970-01-01 00:00:02"));
        assert_eq!(find("id", &first.to_string()).unwrap(), rows);
        assert!(find("label", "c").unwrap().is_empty());
        assert!(find("colour", "c").is_err());
        let commit = Command::CommitTransaction {
            transaction: first,
            partitions: Vec::new(),
            rows: 0,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 4_000,
        };
        apply(&mut state, &commit);
        let rights = state.rights(&root).unwrap();
        let visible = show(&state, &rights, Some("db"), None, &RowFilter::default()).unwrap().rows.remove(1);
        assert_eq!(visible[3].as_deref(), Some("VISIBLE"));
        assert_eq!(visible[7].as_deref(), Some("1970-01-01 00:00:04"), "it keeps the time of its commit");
        assert_eq!((visible[14].as_deref(), visible[15].as_deref()), (Some(name.as_str()), Some("1")));
    }
}
