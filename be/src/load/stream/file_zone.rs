//! Chooses the time zone in which the instants of a Parquet file become local times. No I/O.
//!
//! Doris exports a DATETIME as an instant, using the zone of its session, and records that zone in the embedded Arrow
//! schema. Only the same zone gives the original value back.

use super::options::Options;
use crate::load::rejects::Rejects;
use arrow::datatypes::{DataType, Schema};
use base64::Engine;
use coffer_stdx::{Error, Result};
use coffer_table::zone;
use parquet::arrow::ARROW_SCHEMA_META_KEY;
use parquet::file::metadata::FileMetaData;

/// The name of the zone for the columns at `wanted`. Warns if a default overrides the file's own zone.
pub(super) fn choose(file: &FileMetaData, wanted: &[usize], options: &Options, notes: &mut Rejects) -> Result<String> {
    let default = &options.timezone;
    let Some(schema) = embedded_schema(file).filter(|_| !options.timezone_is_explicit) else {
        return Ok(default.clone());
    };
    let mut zones = wanted.iter().filter_map(|at| zone_of(schema.fields().get(*at)?.data_type()));
    if file.created_by().is_some_and(|writer| writer.to_ascii_lowercase().contains("doris"))
        && let Some(own) = zones.next()
    {
        return zone::zone(own).map(|_| zone::standard(own).to_owned()).map_err(|_| {
            Error::invalid(format!("Doris exported the file in the unknown time zone '{own:.64}'; set timezone"))
        });
    }
    let is_utc = |name: &str| ["UTC", "Etc/UTC", "+00:00", "Z"].contains(&name);
    if let Some(own) = zones.find(|own| *own != default.as_str() && !(is_utc(own) && is_utc(default))) {
        notes.warn(&format!(
            "the file's timestamps have the time zone {own:.64} and were converted to {default}; set timezone to choose the zone"
        ));
    }
    Ok(default.clone())
}

/// The Parquet reader drops a zone of this schema if the stored unit differs, as it does for whole seconds.
fn embedded_schema(file: &FileMetaData) -> Option<Schema> {
    let entry = file.key_value_metadata()?.iter().find(|entry| entry.key == ARROW_SCHEMA_META_KEY)?;
    let bytes = base64::engine::general_purpose::STANDARD.decode(entry.value.as_ref()?).ok()?;
    arrow::ipc::convert::try_schema_from_ipc_buffer(&bytes).ok()
}

fn zone_of(kind: &DataType) -> Option<&str> {
    match kind {
        DataType::Timestamp(_, zone) => zone.as_deref(),
        DataType::List(member)
        | DataType::LargeList(member)
        | DataType::FixedSizeList(member, _)
        | DataType::Map(member, _) => zone_of(member.data_type()),
        DataType::Struct(fields) => fields.iter().find_map(|field| zone_of(field.data_type())),
        DataType::Dictionary(_, values) => zone_of(values),
        _ => None,
    }
}
