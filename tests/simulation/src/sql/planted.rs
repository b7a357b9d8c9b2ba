//! The planted faults that change statements and replies on their way.

use super::protocol::{Answer, Failed, Row};
use crate::os::bucket;
use crate::planted::Plant;
use std::net::Ipv4Addr;

fn refusal(message: &str) -> Result<Answer, Failed> {
    Err(Failed { number: 1105, message: message.to_owned() })
}

/// The text between two markers.
fn between<'a>(text: &'a str, before: &str, after: char) -> Option<&'a str> {
    text.split_once(before)?.1.split(after).next()
}

/// Answers a statement as a Coffer with this fault would. `send` reaches the real one.
pub(super) async fn run(
    plant: Plant,
    statement: &str,
    send: impl AsyncFn(&str) -> Result<Answer, Failed>,
) -> Result<Answer, Failed> {
    let has = |text: &str| statement.contains(text);
    let is_restore = ["RESTORE SNAPSHOT", "RESTORE DATABASE"].iter().any(|verb| statement.starts_with(verb));
    match plant {
        Plant::RestoreChangesNothing | Plant::RestoreInPlaceFails if has("'mirror'") => {
            let answer = send(statement).await?;
            send(&format!("CANCEL RESTORE FROM {}", between(statement, "SNAPSHOT ", '.').unwrap_or_default()))
                .await
                .ok();
            Ok(answer)
        }
        Plant::DamageFailsRestores
            if is_restore && between(statement, "FROM ", ' ').is_some_and(|name| bucket::named(name).has_damage()) =>
        {
            refusal("Cannot restore: the snapshot is damaged; use REPAIR SNAPSHOT")
        }
        Plant::CopyDoesNothing if statement.starts_with("COPY") => {
            let answer = send(statement).await?;
            send("CANCEL COPY").await.ok();
            Ok(answer)
        }
        Plant::AsOfEndsShort if is_restore => {
            let answer = send(statement).await;
            let earlier = answer.as_ref().err().and_then(|failed| between(&failed.message, "Use AS OF \"", '"'));
            match between(statement, "AS OF '", '\'').zip(earlier) {
                Some((asked, earlier)) => send(&statement.replace(asked, earlier)).await,
                None => answer,
            }
        }
        Plant::TimeTravelRefused if has("FOR TIME AS OF") => {
            refusal("Cannot read table 'events' as of that time: the earliest time in its history is later")
        }
        Plant::FalseWeakening if has("'hold' = 'true'") => {
            send(statement).await?;
            send(&statement.replace("true", "false")).await.ok();
            send(statement).await
        }
        Plant::VerifyMissesBit if statement.starts_with("VERIFY") => {
            send(&statement.replace("'full'", "'quick'")).await
        }
        Plant::PruneTakesLostInfo if statement.starts_with("PRUNE") => {
            let bucket = bucket::named(between(statement, "REPOSITORY ", ' ').unwrap_or_default());
            for (folder, _) in bucket.lost().iter().filter_map(|path| path.split_once("/__info_")) {
                bucket.delete(folder, true, Ipv4Addr::UNSPECIFIED).expect("a valid path");
            }
            send(statement).await
        }
        Plant::NothingToCheck if has("'hold'") || has("DROP PARTITION") => refusal("Not now"),
        _ => {
            let mut answer = send(statement).await?;
            for row in &mut answer.rows {
                row.extend(
                    wrong_cells(plant, statement, row).into_iter().map(|(column, text)| (column.to_owned(), text)),
                );
            }
            Ok(answer)
        }
    }
}

/// The cells of a listing that the fault changes. A job's error has a wording that Coffer uses when it has a reason.
fn wrong_cells(plant: Plant, statement: &str, row: &Row) -> Vec<(&'static str, String)> {
    let has = |column: &str, text: &str| row.get(column).is_some_and(|cell| cell.contains(text));
    let failure = |status| vec![("State", "CANCELLED"), ("Activity", "FAILED"), ("Status", status)];
    let (is_health, is_drill, is_ok) =
        (statement.contains("/protection"), has("Mode", "RESTORE"), has("Status", "[OK]"));
    // Only the databases that restores create have a number in their names.
    let is_in_place = statement.starts_with("SHOW RESTORE") && !statement.ends_with(char::is_numeric);
    let cells = match plant {
        Plant::RestoreChangesNothing if is_in_place => vec![("State", "FINISHED"), ("Status", "[OK]")],
        Plant::RestoreInPlaceFails if is_in_place && !is_ok => failure("[CONFLICT, msg: the table has changed]"),
        Plant::AsOfEndsShort if statement.starts_with("SHOW RESTORE") => vec![("Warnings", "")],
        Plant::BackupConflicts if statement.starts_with("SHOW BACKUP FROM") && is_ok => {
            failure("[CONFLICT, msg: cannot commit snapshot: it is being dropped. Run the backup again]")
        }
        Plant::CopyFindsNothing if statement == "SHOW COPY" && is_ok => {
            failure("[NOT_FOUND, msg: it was dropped from the source]")
        }
        Plant::CopyDoesNothing if statement == "SHOW COPY" && has("State", "CANCELLED") => {
            vec![("State", "FINISHED"), ("Status", "[OK]")]
        }
        Plant::DrillIsInvalid if is_drill && is_ok => {
            failure("[INVALID, msg: Cannot drill snapshot: it has no rows to restore]")
        }
        Plant::HealthHidesDamage if is_health && has("Cause", "DAMAGED") => vec![("Status", "OK"), ("Cause", "")],
        Plant::HealthHidesOlderDamage if is_health && has("Cause", "DAMAGED") && !has("Status", "DAMAGED") => {
            vec![("Status", "OK"), ("Cause", ""), ("Verdict", "SAFE")]
        }
        Plant::ScheduleHidesDamage
            if statement == "SHOW VERIFY" && !has("Schedule", "NULL") && has("Damage", "/__ss_") =>
        {
            vec![("Status", "[OK]"), ("Damage", "")]
        }
        // Only the names of READ ONLY repositories have an underscore.
        Plant::ReadOnlyForgetsDamage
            if between(statement, "SHOW SNAPSHOT ON ", ' ').is_some_and(|name| name.contains('_')) =>
        {
            vec![("State", "OK")]
        }
        Plant::HealthHidesOverdue if is_health && has("Status", "OVERDUE") => vec![("Status", "OK"), ("Cause", "")],
        Plant::AlarmNeverClears if is_health && has("Status", "OK") => {
            vec![("Status", "WARNING"), ("Cause", "FAILING"), ("Verdict", "AT_RISK")]
        }
        Plant::FalseAlarm if is_health && has("Status", "OK") => vec![("Status", "OVERDUE"), ("Cause", "OVERDUE")],
        Plant::VerifyMissesBit if has("Mode", "QUICK") => vec![("Mode", "FULL")],
        Plant::DrillSkipsComparison if is_drill && is_ok => {
            vec![("RowsCompared", "0"), ("Warnings", "the live partition was dropped or replaced")]
        }
        Plant::DrillIgnoresValues if is_drill && has("Damage", "other values") => {
            vec![("Status", "[OK]"), ("Damage", ""), ("RowsCompared", &row["RowsRestored"])]
        }
        _ => Vec::new(),
    };
    cells.into_iter().map(|(column, text)| (column, text.to_owned())).collect()
}
