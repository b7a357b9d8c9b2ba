//! Statements about backup schedules. Cron expressions, counts and properties are checked when the statement runs.

use crate::ast::{
    CreateSchedule, Properties, RowCondition, RowOperator, ScheduleStatement, ScheduleTiming, ScheduleUnit, Statement,
};
use crate::cursor::Cursor;
use crate::{backup, names, rows};
use coffer_fe_meta::error::Result;
use sqlparser::tokenizer::Token;

const VERBS: [&str; 6] = ["CREATE", "ALTER", "PAUSE", "RESUME", "RUN", "DROP"];
const UNITS: [([&str; 2], ScheduleUnit); 5] = [
    (["SECOND", "SECONDS"], ScheduleUnit::Second),
    (["MINUTE", "MINUTES"], ScheduleUnit::Minute),
    (["HOUR", "HOURS"], ScheduleUnit::Hour),
    (["DAY", "DAYS"], ScheduleUnit::Day),
    (["WEEK", "WEEKS"], ScheduleUnit::Week),
];
const NAME: &str = "a schedule name";

pub(super) fn starts(cursor: &Cursor<'_>) -> bool {
    cursor.is_one_of(&VERBS) && cursor.is_nth(1, "BACKUP") && cursor.is_nth(2, "SCHEDULE")
}

/// `{CREATE | ALTER | PAUSE | RESUME | RUN | DROP} BACKUP SCHEDULE ...`.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let verb = cursor.need_one_of(&VERBS)?;
    cursor.need("BACKUP")?;
    cursor.need("SCHEDULE")?;
    Ok(Statement::Schedule(match verb {
        "CREATE" => ScheduleStatement::Create(create(cursor)?),
        "ALTER" => alter(cursor)?,
        "PAUSE" => ScheduleStatement::Pause { name: cursor.name(NAME)? },
        "RESUME" => ScheduleStatement::Resume { name: cursor.name(NAME)? },
        "RUN" => ScheduleStatement::Run { name: cursor.name(NAME)? },
        _ => ScheduleStatement::Drop { if_exists: cursor.if_exists(), name: cursor.name(NAME)? },
    }))
}

/// `BACKUP SCHEDULES [LIKE ...] [WHERE ...]` or `CREATE BACKUP SCHEDULE name`, after SHOW.
pub(super) fn show(cursor: &mut Cursor<'_>) -> Result<Option<ScheduleStatement>> {
    if cursor.eat_all(&["CREATE", "BACKUP", "SCHEDULE"]) {
        return Ok(Some(ScheduleStatement::ShowCreate { name: cursor.name(NAME)? }));
    }
    if !cursor.eat_all(&["BACKUP", "SCHEDULES"]) {
        return Ok(None);
    }
    let like = rows::optional_like(cursor)?;
    let mut filter = rows::filter(cursor)?;
    if let Some(value) = like {
        filter.conditions.push(RowCondition { column: "Name".to_owned(), operator: RowOperator::Like, value });
    }
    Ok(Some(ScheduleStatement::Show { filter }))
}

fn create(cursor: &mut Cursor<'_>) -> Result<CreateSchedule> {
    let if_not_exists = cursor.if_not_exists();
    let name = cursor.name(NAME)?;
    names::check_common("backup schedule", &name)?;
    cursor.need("FOR")?;
    let database = if cursor.eat("DATABASE") {
        Some(cursor.name("a database name")?)
    } else if cursor.eat_all(&["ALL", "DATABASES"]) {
        None
    } else {
        return Err(cursor.expected("DATABASE or ALL DATABASES"));
    };
    cursor.need("TO")?;
    let repository = cursor.name("a repository name")?;
    let objects = backup::objects_to_back_up(cursor)?;
    let timing = timing(cursor)?.ok_or_else(|| cursor.expected("CRON or EVERY"))?;
    let properties = cursor.optional_properties()?;
    Ok(CreateSchedule { name, if_not_exists, database, repository, objects, timing, properties })
}

fn alter(cursor: &mut Cursor<'_>) -> Result<ScheduleStatement> {
    let name = cursor.name(NAME)?;
    if cursor.eat("ADOPT") {
        cursor.need("SNAPSHOTS")?;
        return Ok(ScheduleStatement::Adopt { name, like: rows::optional_like(cursor)? });
    }
    cursor.eat("SET");
    let no_change = cursor.expected("CRON, EVERY or at least one property");
    let timing = timing(cursor)?;
    let second_set = timing.is_some() && cursor.eat("SET");
    let has_properties = cursor.eat("PROPERTIES") || second_set || *cursor.peek() == Token::LParen;
    let properties = if has_properties { cursor.properties()? } else { Properties::new() };
    if timing.is_none() && properties.is_empty() {
        return Err(no_change);
    }
    Ok(ScheduleStatement::Alter { name, timing, properties })
}

/// `[CRON "expression" | EVERY count unit]`.
fn timing(cursor: &mut Cursor<'_>) -> Result<Option<ScheduleTiming>> {
    if cursor.eat("CRON") {
        return Ok(Some(ScheduleTiming::Cron(cursor.string("a quoted cron expression")?)));
    }
    if !cursor.eat("EVERY") {
        return Ok(None);
    }
    let count = cursor.number("a positive whole number")?;
    let unit = UNITS.into_iter().find(|(words, _)| cursor.eat_one_of(words));
    let (_, unit) = unit.ok_or_else(|| cursor.expected("SECOND, MINUTE, HOUR, DAY or WEEK"))?;
    Ok(Some(ScheduleTiming::Every { count, unit }))
}
