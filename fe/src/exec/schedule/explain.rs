//! EXPLAIN BACKUP SCHEDULE: what retention keeps, or a month's traffic.

use crate::exec::answer::RowSet;
use crate::exec::context::Context;
use crate::exec::filter;
use coffer_fe_backup::schedule::manage;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::history::exact_time;
use coffer_fe_schema::text::{NONE, size};
use coffer_fe_sql::ast::{Properties, RowCondition, RowFilter, RowOperator};

const TRAFFIC: &str = "TRAFFIC";

/// The traffic is shown only on request, because programs take every other row for a snapshot or a range.
pub(in crate::exec) async fn explain(
    context: &Context,
    name: &str,
    properties: &Properties,
    wanted: &RowFilter,
) -> Result<RowSet> {
    let asks_for_traffic = |condition: &RowCondition| {
        condition.column.eq_ignore_ascii_case("Kind")
            && condition.operator == RowOperator::Equal
            && condition.value.eq_ignore_ascii_case(TRAFFIC)
    };
    let set = match wanted.conditions.iter().any(asks_for_traffic) {
        true => traffic(context, name, properties).await?,
        false => retention(context, name, properties).await?,
    };
    filter::apply(set, wanted)
}

async fn retention(context: &Context, name: &str, properties: &Properties) -> Result<RowSet> {
    let mut set =
        RowSet::new(["Repository", "Database", "Kind", "Snapshot", "StartTime", "EndTime", "Action", "Reason"]);
    let time = |ms: Option<u64>| ms.map_or_else(|| NONE.to_owned(), exact_time);
    for one in manage::explain(&context.backup(), name, properties).await? {
        set.push([
            one.repository,
            one.database,
            if one.end_ms.is_some() { "RANGE" } else { "SNAPSHOT" }.to_owned(),
            one.label,
            time(one.start_ms),
            time(one.end_ms.or(one.start_ms)),
            if one.expires { "EXPIRE" } else { "KEEP" }.to_owned(),
            one.reason,
        ]);
    }
    Ok(set)
}

async fn traffic(context: &Context, name: &str, properties: &Properties) -> Result<RowSet> {
    let mut set = RowSet::new([
        "Repository",
        "Kind",
        "Activity",
        "Upload",
        "Download",
        "UploadBytes",
        "DownloadBytes",
        "Assumptions",
    ]);
    let for_people = |bytes: Option<u64>| match bytes {
        None => "unknown".to_owned(),
        Some(0) => "0".to_owned(),
        Some(bytes) => size(bytes),
    };
    let for_programs = |bytes: Option<u64>| bytes.map_or_else(|| NONE.to_owned(), |bytes| bytes.to_string());
    for one in manage::traffic(&context.backup(), name, properties).await? {
        set.push([
            one.repository,
            TRAFFIC.to_owned(),
            one.activity.to_owned(),
            for_people(one.upload_bytes),
            for_people(one.download_bytes),
            for_programs(one.upload_bytes),
            for_programs(one.download_bytes),
            one.assumptions,
        ]);
    }
    Ok(set)
}
