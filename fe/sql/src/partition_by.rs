//! PARTITION BY and partition definitions, in the forms of Doris and StarRocks.

use crate::ast::{BoundText, PartitionBy, PartitionDef, PartitionValues, Properties, StepUnit};
use crate::cursor::Cursor;
use crate::names;
use coffer_fe_meta::error::{Error, Result};
use sqlparser::tokenizer::Token;

/// Parses the rest of `[AUTO] PARTITION BY`. Also returns the rule by which loads create missing partitions, if any:
/// `list`, a time unit such as `day`, or a count and a unit such as `7 day`.
pub(super) fn parse(cursor: &mut Cursor<'_>, auto: bool) -> Result<(PartitionBy, Option<String>)> {
    let has_keyword = cursor.is_one_of(&["RANGE", "LIST"]);
    let range = has_keyword && cursor.need_one_of(&["RANGE", "LIST"])? == "RANGE";
    let mut keys = if *cursor.peek() == Token::LParen { cursor.parenthesised(key)? } else { cursor.list(key)? };
    let unit = match &mut keys[..] {
        [only] => only.unit.take(),
        several if several.iter().any(|key| key.unit.is_some()) => {
            return Err(Error::not_supported("a function beside other partition columns is not supported"));
        }
        _ => None,
    };
    let rule = match unit {
        Some(_) if has_keyword && !range => return Err(Error::invalid("date_trunc needs RANGE partitions, not LIST")),
        Some(unit) => Some(unit),
        None if auto && range => {
            return Err(Error::invalid("AUTO PARTITION BY RANGE needs date_trunc(column, 'unit')"));
        }
        None => (auto || !has_keyword).then(|| "list".to_owned()),
    };
    let list = rule.as_ref().map_or(!range, |rule| rule == "list");
    let columns = keys.into_iter().map(|key| key.column).collect();
    Ok((PartitionBy { columns, list, partitions: definitions(cursor)? }, rule))
}

struct Key {
    column: String,
    unit: Option<String>,
}

/// A column, `date_trunc(column, 'unit')`, `date_trunc('unit', column)` or `time_slice(...)`.
fn key(cursor: &mut Cursor<'_>) -> Result<Key> {
    let Some(function) = cursor.peek_word().filter(|_| *cursor.nth(1) == Token::LParen) else {
        return Ok(Key { column: cursor.column_name()?, unit: None });
    };
    let refusal = Error::not_supported(format!(
        "this use of {function}() in PARTITION BY is not supported: partition by columns, or by date_trunc or time_slice of a column"
    ));
    if cursor.eat("time_slice") {
        return time_slice(cursor).ok().flatten().ok_or(refusal);
    }
    let is_text = |token: &Token| matches!(token, Token::SingleQuotedString(_) | Token::DoubleQuotedString(_));
    if !cursor.is("date_trunc") || *cursor.nth(3) != Token::Comma || *cursor.nth(5) != Token::RParen {
        return Err(refusal);
    }
    let unit_first = is_text(cursor.nth(2));
    cursor.skip();
    let [first, second]: [String; 2] = cursor.names("a column name or a unit")?.try_into().map_err(|_| refusal)?;
    let (unit, column) = if unit_first { (first, second) } else { (second, first) };
    if unit.eq_ignore_ascii_case("list") || unit.contains(' ') {
        return Err(Error::invalid(format!("'{unit}' is not a unit of date_trunc")));
    }
    Ok(Key { column, unit: Some(unit.to_ascii_lowercase()) })
}

/// `(column, INTERVAL n unit [, FLOOR])`, or as StarRocks prints it, `(column, n, 'unit', 'floor')`.
fn time_slice(cursor: &mut Cursor<'_>) -> Result<Option<Key>> {
    cursor.need_token(&Token::LParen)?;
    let column = cursor.column_name()?;
    cursor.need_token(&Token::Comma)?;
    cursor.eat("INTERVAL");
    let count: u64 = cursor.number("a number")?;
    cursor.eat_token(&Token::Comma);
    let unit = cursor.value("a unit")?.to_ascii_lowercase();
    let is_floor = !cursor.eat_token(&Token::Comma) || cursor.value("FLOOR")?.eq_ignore_ascii_case("floor");
    cursor.need_token(&Token::RParen)?;
    Ok(is_floor.then(|| Key { column, unit: Some(format!("{count} {unit}")) }))
}

/// `[([partition [, ...]])]`.
fn definitions(cursor: &mut Cursor<'_>) -> Result<Vec<PartitionDef>> {
    if !cursor.eat_token(&Token::LParen) || cursor.eat_token(&Token::RParen) {
        return Ok(Vec::new());
    }
    let partitions = cursor.list(|cursor| partition(cursor).inspect(|_| cursor.eat_trailing_comma()))?;
    cursor.need_token(&Token::RParen)?;
    let mut seen = std::collections::BTreeSet::new();
    for partition in &partitions {
        let steps = matches!(partition.values, PartitionValues::Steps { .. });
        if !steps && !seen.insert(partition.name.to_ascii_lowercase()) {
            return Err(Error::invalid(format!("Duplicated partition name: {}", partition.name)));
        }
    }
    Ok(partitions)
}

/// `PARTITION [IF NOT EXISTS] name VALUES ...`, or `FROM ... TO ... INTERVAL ...`.
fn partition(cursor: &mut Cursor<'_>) -> Result<PartitionDef> {
    if !cursor.is_one_of(&["FROM", "START"]) {
        cursor.need("PARTITION")?;
    } else if cursor.eat("START") {
        return every(cursor);
    }
    partition_after_word(cursor)
}

/// After PARTITION: `[IF NOT EXISTS] name VALUES {LESS THAN bounds | [bounds, bounds) | IN (keys)} [(properties)]`, or
/// `FROM (value) TO (value) INTERVAL n [unit]`.
pub(super) fn partition_after_word(cursor: &mut Cursor<'_>) -> Result<PartitionDef> {
    if cursor.eat("FROM") {
        return steps(cursor);
    }
    cursor.if_not_exists();
    let name = cursor.name("a partition name")?;
    names::check_partition(&name)?;
    cursor.need("VALUES")?;
    let values = if cursor.eat("IN") {
        PartitionValues::In(cursor.parenthesised(list_key)?)
    } else if cursor.eat_all(&["LESS", "THAN"]) {
        if cursor.eat("MAXVALUE") {
            PartitionValues::LessThan(vec![BoundText::MaxValue])
        } else {
            PartitionValues::LessThan(cursor.parenthesised(bound)?)
        }
    } else {
        cursor.need_token(&Token::LBracket)?;
        let lower = cursor.parenthesised(bound)?;
        cursor.need_token(&Token::Comma)?;
        let upper = cursor.parenthesised(bound)?;
        cursor.need_token(&Token::RParen)?;
        PartitionValues::Range { lower, upper }
    };
    let properties = if *cursor.peek() == Token::LParen { cursor.properties()? } else { Properties::new() };
    Ok(PartitionDef { name, values, properties })
}

fn single_value(cursor: &mut Cursor<'_>) -> Result<String> {
    let mut values = cursor.parenthesised(|cursor| cursor.value("a value"))?;
    match (values.pop(), values.is_empty()) {
        (Some(value), true) => Ok(value),
        _ => Err(Error::invalid("partitions by FROM ... TO ... INTERVAL have one partition column")),
    }
}

fn step_unit(cursor: &mut Cursor<'_>) -> Option<StepUnit> {
    let units = [
        ("HOUR", StepUnit::Hour),
        ("DAY", StepUnit::Day),
        ("WEEK", StepUnit::Week),
        ("MONTH", StepUnit::Month),
        ("YEAR", StepUnit::Year),
    ];
    units.into_iter().find(|(word, _)| cursor.eat(word)).map(|(_, unit)| unit)
}

/// After FROM: `(value) TO (value) INTERVAL n [unit] [(properties)]`.
fn steps(cursor: &mut Cursor<'_>) -> Result<PartitionDef> {
    let from = single_value(cursor)?;
    cursor.need("TO")?;
    let to = single_value(cursor)?;
    cursor.need("INTERVAL")?;
    let (every, unit) = (cursor.number("a number")?, step_unit(cursor));
    let properties = if *cursor.peek() == Token::LParen { cursor.properties()? } else { Properties::new() };
    Ok(PartitionDef { name: String::new(), values: PartitionValues::Steps { from, to, every, unit }, properties })
}

/// StarRocks' form, after START: `(value) END (value) EVERY ([INTERVAL] n [unit])`.
fn every(cursor: &mut Cursor<'_>) -> Result<PartitionDef> {
    let from = single_value(cursor)?;
    cursor.need("END")?;
    let to = single_value(cursor)?;
    cursor.need("EVERY")?;
    cursor.need_token(&Token::LParen)?;
    cursor.eat("INTERVAL");
    let (every, unit) = (cursor.number("a number")?, step_unit(cursor));
    cursor.need_token(&Token::RParen)?;
    let values = PartitionValues::Steps { from, to, every, unit };
    Ok(PartitionDef { name: "p".to_owned(), values, properties: Properties::new() })
}

/// Parses a LIST key: one value, or a parenthesized value per column.
fn list_key(cursor: &mut Cursor<'_>) -> Result<Vec<BoundText>> {
    let value = |cursor: &mut Cursor<'_>| {
        if cursor.eat("NULL") { Ok(BoundText::Null) } else { cursor.value("a value").map(BoundText::Value) }
    };
    if *cursor.peek() == Token::LParen { cursor.parenthesised(value) } else { Ok(vec![value(cursor)?]) }
}

fn bound(cursor: &mut Cursor<'_>) -> Result<BoundText> {
    if cursor.eat("MAXVALUE") {
        return Ok(BoundText::MaxValue);
    }
    match cursor.peek() {
        Token::Word(_) => Err(cursor.expected("a value or MAXVALUE")),
        _ => cursor.value("a value or MAXVALUE").map(BoundText::Value),
    }
}
