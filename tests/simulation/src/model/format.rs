//! Reads which objects an info, a manifest part or a record refers to. Written from `repo/FORMAT.md`.
//!
//! All paths are relative to the repository's folder.

use anyhow::{Context, Result, ensure};
use prost::Message;
use serde_json::Value;

/// A cluster id and a database id. A database that is dropped and created again gets another id.
pub(crate) type Source = (String, u64);

#[derive(Debug, Clone, Default)]
pub(crate) struct Info {
    /// The database's name at the time.
    pub(crate) database: String,
    pub(crate) source: Source,
    /// By the leader's clock.
    pub(crate) taken_ms: u64,
    pub(crate) is_partial: bool,
    /// If some rows could not be counted, the label of the last snapshot whose rows were.
    pub(crate) baseline: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Record {
    /// The snapshot with which its segment began.
    pub(crate) label: String,
    pub(crate) source: Source,
    /// When its segment began, by the leader's clock.
    pub(crate) start_ms: u64,
    /// The folder of the record before it. `None` at the start of a timeline.
    pub(crate) previous: Option<String>,
    pub(crate) packs: Vec<String>,
}

/// The `Record` of a manifest part and the `Body` of the archive both have their tablets in field 2.
#[derive(Message)]
struct Body {
    #[prost(bytes, tag = "1")]
    head: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    tablets: Vec<Tablet>,
}

#[derive(Message)]
struct Tablet {
    #[prost(message, repeated, tag = "6")]
    rowsets: Vec<Rowset>,
}

#[derive(Message)]
struct Rowset {
    #[prost(message, repeated, tag = "4")]
    files: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(bytes, tag = "3")]
    pack: Vec<u8>,
}

impl Body {
    fn packs(&self) -> impl Iterator<Item = String> {
        self.tablets.iter().flat_map(|tablet| &tablet.rowsets).flat_map(|rowset| &rowset.files).map(|file| {
            let id = hex::encode(&file.pack[..16]);
            let (prefix, folder) = (&id[..16], &id[16..18]);
            match file.pack.len() {
                16 => format!("packs/{prefix}/{folder}/{id}"),
                _ => format!("archive/{prefix}/packs/{folder}/{id}a"),
            }
        })
    }
}

fn text(value: &Value) -> Result<String> {
    Ok(value.as_str().context("a text is missing")?.to_owned())
}

fn source(json: &Value) -> Result<Source> {
    Ok((text(&json["cluster_id"])?, json["database_id"].as_u64().context("no database_id")?))
}

/// Also returns the paths of the meta and the manifest parts.
pub(super) fn info(content: &[u8]) -> Result<(Info, Vec<String>)> {
    let json: Value = serde_json::from_slice(content)?;
    let info = Info {
        database: text(&json["database"])?,
        source: source(&json)?,
        taken_ms: json["backup_time_ms"].as_u64().context("no backup_time_ms")?,
        is_partial: json["partial"] == true,
        baseline: text(&json["tally"]["baseline"]["label"]).ok(),
    };
    let files = [&json["meta"]].into_iter().chain(json["manifests"].as_array().into_iter().flatten());
    let path = |file: &Value| Ok(format!("__ss_{}/{}", text(&json["label"])?, text(&file["name"])?));
    Ok((info, files.map(path).collect::<Result<_>>()?))
}

pub(super) fn packs_of_part(content: &[u8]) -> Result<Vec<String>> {
    ensure!(content.starts_with(b"CFRMANI\n\x01"), "the model reads only manifest parts of version 1");
    let (mut rest, mut packs) = (&content[16..], Vec::new());
    while let Some(length) = rest.split_off(..4) {
        let record =
            rest.split_off(..u32::from_le_bytes(length.try_into()?) as usize).context("a record is cut off")?;
        packs.extend(Body::decode(record)?.packs());
    }
    Ok(packs)
}

pub(super) fn record(content: &[u8]) -> Result<Record> {
    let body = Body::decode(&zstd::decode_all(content.get(44..).context("no header")?)?[..])?;
    let json: Value = serde_json::from_slice(&body.head)?;
    let segment = &json["segment"];
    Ok(Record {
        label: text(&segment["snapshot"]["label"])?,
        source: source(segment)?,
        start_ms: segment["start_ms"].as_u64().context("no start_ms")?,
        previous: json["previous"]["segment"].as_str().map(|prefix| format!("archive/{prefix}/")),
        packs: body.packs().collect(),
    })
}

/// The labels of the snapshots that a health record calls verified.
pub(super) fn verified(content: &[u8]) -> Result<Vec<String>> {
    let json: Value = serde_json::from_slice(content)?;
    let entries = json["snapshots"].as_array().context("no snapshots")?.iter();
    entries.filter(|entry| entry["verified_ms"] != 0).map(|entry| text(&entry["snapshot"]["label"])).collect()
}
