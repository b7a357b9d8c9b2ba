//! Backup schedules.

use super::{good, not_supported, only, properties, refused, syntax};
use crate::ast::{
    CreateSchedule, Objects, RowFilter, RowOperator, ScheduleStatement, ScheduleTiming, ScheduleUnit, Statement,
    TableRef,
};

fn parses_as(sql: &str, expected: ScheduleStatement) {
    assert_eq!(good(sql).is_show(), sql.starts_with("show"), "{sql}");
    assert_eq!(good(sql), Statement::Schedule(expected), "{sql}");
}

#[test]
fn create_takes_a_scope_a_repository_and_a_timing() {
    let all = CreateSchedule {
        name: "s".to_owned(),
        if_not_exists: false,
        database: None,
        repository: "r".to_owned(),
        objects: Objects::All,
        timing: ScheduleTiming::Cron("*/5 * * * *".to_owned()),
        properties: properties(&[]),
    };
    for (word, unit) in [
        ("second", ScheduleUnit::Second),
        ("MINUTE", ScheduleUnit::Minute),
        ("hour", ScheduleUnit::Hour),
        ("day", ScheduleUnit::Day),
        ("week", ScheduleUnit::Week),
    ] {
        for plural in ["", "s"] {
            let timing = ScheduleTiming::Every { count: 15, unit };
            let sql = format!("create backup schedule s for all databases to r every 15 {word}{plural}");
            parses_as(&sql, ScheduleStatement::Create(CreateSchedule { timing, ..all.clone() }));
        }
    }
    parses_as(
        "create backup schedule if not exists s for database d to r exclude (t) cron '*/5 * * * *' properties (a = 1)",
        ScheduleStatement::Create(CreateSchedule {
            if_not_exists: true,
            database: Some("d".to_owned()),
            objects: Objects::Exclude(vec![TableRef { table: "t".to_owned(), partitions: Vec::new(), alias: None }]),
            properties: properties(&[("a", "1")]),
            ..all
        }),
    );
    refused(&[
        ("create backup schedule `a b` for database d to r every 1 day", "Incorrect backup schedule name"),
        ("create backup schedule s for database d to r on (t as u) every 1 day", "Can not set alias"),
    ]);
    syntax(&[
        ("create backup schedule s for d to r every 1 day", "d to"),
        ("create backup schedule s for database d to r", "'"),
        ("create backup schedule s for database d to r every -1 day", "-1"),
        ("create backup schedule s for database d to r every 1.5 day", "1.5"),
        ("create backup schedule s for database d to r every 99999999999999999999 day", "999"),
        ("create backup schedule s for database d to r every 1 month", "month'"),
        ("create backup schedule s for database d to r every 1 day cron 'x'", "cron"),
    ]);
}

#[test]
fn alter_needs_a_change() {
    for timing in ["", "cron 'x'", "set cron 'x'"] {
        for list in ["", "(a = 1)", "set (a = 1)", "properties (a = 1)", "set properties (a = 1)"] {
            let sql = format!("alter backup schedule s {timing} {list}");
            if timing.is_empty() && list.is_empty() {
                syntax(&[(sql.as_str(), "'")]);
                continue;
            }
            let timing = (!timing.is_empty()).then(|| ScheduleTiming::Cron("x".to_owned()));
            let properties = if list.is_empty() { properties(&[]) } else { properties(&[("a", "1")]) };
            parses_as(&sql, ScheduleStatement::Alter { name: "s".to_owned(), timing, properties });
        }
    }
    syntax(&[("alter backup schedule s set ()", "()'"), ("alter backup schedule s cron 'x' set", "'")]);
}

#[test]
fn the_other_statements_take_a_name_or_a_filter() {
    let name = || "s".to_owned();
    parses_as("pause backup schedule s", ScheduleStatement::Pause { name: name() });
    let like = Some("s_%".to_owned());
    parses_as("alter backup schedule s adopt snapshots", ScheduleStatement::Adopt { name: name(), like: None });
    parses_as("ALTER BACKUP SCHEDULE s ADOPT SNAPSHOTS LIKE 's_%'", ScheduleStatement::Adopt { name: name(), like });
    parses_as("resume backup schedule s", ScheduleStatement::Resume { name: name() });
    parses_as("RUN BACKUP SCHEDULE `s`;", ScheduleStatement::Run { name: name() });
    parses_as("drop backup schedule s", ScheduleStatement::Drop { name: name(), if_exists: false });
    parses_as("drop backup schedule if exists s", ScheduleStatement::Drop { name: name(), if_exists: true });
    parses_as("show create backup schedule s", ScheduleStatement::ShowCreate { name: name() });
    let show = |filter| ScheduleStatement::Show { filter };
    parses_as("show backup schedules", show(RowFilter::default()));
    parses_as("show backup schedules like 's%'", show(only("Name", RowOperator::Like, "s%")));
    parses_as("show backup schedules where Database = 'd'", show(only("Database", RowOperator::Equal, "d")));
    assert!(matches!(good("show backup from schedules"), Statement::Backup(_)));
    not_supported(&["pause routine load for x", "resume job x"]);
}
