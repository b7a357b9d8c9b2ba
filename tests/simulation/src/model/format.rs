//! Reads which objects an info, a manifest part or a record refers to. Written from `repo/FORMAT.md`.
//!
//! All paths are relative to the repository's folder.

use anyhow::{Context, Result, ensure};
use prost::Message;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

/// The number in the name of the layered part that holds a meta instead of tablets.
const CATALOG_PART: &str = ".4294967294.";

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
    /// The version of each partition, by its id.
    pub(crate) versions: BTreeMap<u64, u64>,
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
    #[prost(uint64, tag = "1")]
    id: u64,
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

#[derive(Message)]
struct Layered {
    #[prost(message, repeated, tag = "3")]
    layers: Vec<Layer>,
    #[prost(bytes, optional, tag = "4")]
    inline: Option<Vec<u8>>,
    #[prost(bytes, tag = "5")]
    blake3: Vec<u8>,
}

#[derive(Message)]
struct Layer {
    #[prost(bytes, tag = "1")]
    blake3: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pack: Vec<u8>,
    #[prost(uint64, tag = "3")]
    offset: u64,
    #[prost(uint64, tag = "4")]
    length: u64,
}

/// What a manifest part lists.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) tablets: BTreeSet<u64>,
    /// The packs of its files.
    pub(super) packs: Vec<String>,
    /// Both copies of the packs of its layers.
    pub(super) layer_packs: Vec<String>,
}

fn pack_path(pack: &[u8]) -> String {
    let id = hex::encode(&pack[..16]);
    let (prefix, folder) = (&id[..16], &id[16..18]);
    match pack.len() {
        16 => format!("packs/{prefix}/{folder}/{id}"),
        _ => format!("archive/{prefix}/packs/{folder}/{id}a"),
    }
}

/// The other copy of a metadata pack.
pub(crate) fn mirror_of(path: &str) -> String {
    let mut id = hex::decode(&path[path.len() - 32..]).expect("the path of a pack");
    id[8] ^= 1;
    pack_path(&id)
}

fn packs_of(tablets: &[Tablet]) -> Vec<String> {
    let files = tablets.iter().flat_map(|tablet| &tablet.rowsets).flat_map(|rowset| &rowset.files);
    files.map(|file| pack_path(&file.pack)).collect()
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
    ensure!(json["tables_zstd"].is_null(), "the model does not read compressed tables");
    let tables = json["tables"].as_array().into_iter().flatten();
    let partitions = tables.filter_map(|table| table["partitions"].as_array()).flatten();
    let version = |one: &Value| one["id"].as_u64().zip(one["version"].as_u64()).context("a partition has no version");
    let info = Info {
        versions: partitions.map(version).collect::<Result<_>>()?,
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

/// Decodes messages that each follow their length.
fn messages<M: Message + Default>(mut rest: &[u8]) -> Result<Vec<M>> {
    let mut all = Vec::new();
    while let Some(length) = rest.split_off(..4) {
        let message = rest.split_off(..u32::from_le_bytes(length.try_into()?) as usize);
        all.push(M::decode(message.context("a record is cut off")?)?);
    }
    Ok(all)
}

pub(super) fn is_plain_part(content: &[u8]) -> bool {
    content.starts_with(b"CFRMANI\n\x01")
}

/// `pack` gives the content of a pack in the part's repository.
pub(super) fn part<'a>(path: &str, content: &[u8], pack: impl Fn(&str) -> Option<&'a [u8]>) -> Result<Part> {
    let (mut layer_packs, body) = (Vec::new(), content.get(16..).context("no header")?);
    let tablets = if is_plain_part(content) {
        Vec::from_iter(messages::<Body>(body)?.into_iter().flat_map(|record| record.tablets))
    } else {
        ensure!(content.starts_with(b"CFRMANI\n\x03"), "the model reads only manifest parts of versions 1 and 3");
        let layered = Layered::decode(body)?;
        layer_packs.extend(layered.layers.iter().flat_map(Layer::copies));
        let content = layered.expand(pack)?;
        if path.contains(CATALOG_PART) { Vec::new() } else { messages(&content)? }
    };
    Ok(Part { tablets: tablets.iter().map(|tablet| tablet.id).collect(), packs: packs_of(&tablets), layer_packs })
}

impl Layer {
    fn copies(&self) -> [String; 2] {
        let path = pack_path(&self.pack);
        [mirror_of(&path), path]
    }

    /// Its bytes, from either copy.
    fn frame<'a>(&self, pack: impl Fn(&str) -> Option<&'a [u8]>) -> Result<&'a [u8]> {
        let (copies, range) = (self.copies(), self.offset as usize..(self.offset + self.length) as usize);
        let mut frames = copies.iter().filter_map(|path| pack(path)?.get(range.clone()));
        let intact = frames.find(|frame| blake3::hash(frame) == self.blake3[..]);
        intact.with_context(|| format!("neither of {copies:?} has its layer"))
    }
}

impl Layered {
    /// Each frame has the result of the one before it as its dictionary.
    fn expand<'a>(&self, pack: impl Fn(&str) -> Option<&'a [u8]>) -> Result<Vec<u8>> {
        let frames = self.layers.iter().map(|layer| layer.frame(&pack)).collect::<Result<Vec<_>>>()?;
        let mut content = Vec::new();
        for frame in frames.into_iter().chain(self.inline.as_deref()) {
            let earlier = std::mem::take(&mut content);
            zstd::stream::read::Decoder::with_ref_prefix(frame, &earlier)?.read_to_end(&mut content)?;
        }
        ensure!(blake3::hash(&content) == self.blake3[..], "the layers give another content than the part names");
        Ok(content)
    }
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
        packs: packs_of(&body.tablets),
    })
}

pub(crate) fn is_health_record(path: &str) -> bool {
    path.strip_prefix("verification/").is_some_and(|name| !name.contains('.'))
}

/// The labels of the snapshots that a health record calls verified.
pub(super) fn verified(content: &[u8]) -> Result<Vec<String>> {
    let json: Value = serde_json::from_slice(content)?;
    let entries = json["snapshots"].as_array().context("no snapshots")?.iter();
    entries.filter(|entry| entry["verified_ms"] != 0).map(|entry| text(&entry["snapshot"]["label"])).collect()
}
