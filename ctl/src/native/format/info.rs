//! A snapshot's `__info_` file (`BackupJobInfo.java` of both products), and `__repo_info`.

use super::layout::{STARROCKS_ROOT, TabletPath};
use coffer_repo::{PartitionSummary, TableSummary};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::fmt::{self, Write};
use std::marker::PhantomData;
use std::ops::Range;

/// Enough for about five million files of Doris, which lists each one.
pub(crate) const MAX_INFO_BYTES: u64 = 512 << 20;
pub(crate) const MAX_REPO_INFO_BYTES: u64 = 4 << 10;
/// Bounds the parsed info, whose values can take far more memory than their text.
const MAX_VALUES: usize = 16_000_000;
const MAX_NAME_BYTES: usize = 4_096;
/// The last millisecond of the year 9998.
const MAX_TIME_MS: u64 = 253_370_764_799_999;
/// Stands for the database in a backup of StarRocks' external catalogs, which has none.
pub(crate) const CATALOGS: &str = "(external catalogs)";
/// Stands for the database if the info is not understood.
pub(crate) const UNKNOWN_DATABASE: &str = "?";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Product {
    Doris,
    StarRocks,
}

impl Product {
    /// The best guess from the name of the repository's folder.
    pub(crate) fn of_root(root: &str) -> Product {
        if root.starts_with(STARROCKS_ROOT) { Product::StarRocks } else { Product::Doris }
    }
}

/// What a snapshot is a backup of.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Backup {
    pub(crate) product: Product,
    /// The release and the metadata version, as far as the info has them.
    pub(crate) version: Option<String>,
    pub(crate) database: String,
    pub(crate) database_id: u64,
    pub(crate) time_ms: u64,
    /// False for METADATA_ONLY.
    pub(crate) has_data: bool,
    /// Views count as tables without partitions.
    pub(crate) tables: Vec<TableSummary>,
}

#[derive(Debug)]
pub(crate) struct Tablet {
    pub(crate) path: TabletPath,
    /// Its positions in [`Backup::tables`] and in that table's partitions.
    pub(crate) table: u32,
    pub(crate) partition: u32,
    pub(crate) files: FileList,
}

#[derive(Debug)]
pub(crate) struct Info {
    pub(crate) backup: Backup,
    /// The label under which RESTORE looks for the files.
    pub(crate) label: Option<String>,
    /// The tablets that must have a folder, sorted by path.
    pub(crate) tablets: Vec<Tablet>,
    /// The JSON, which holds the file lists.
    pub(crate) text: String,
}

/// Where [`Info::text`] lists a tablet's files. They are not copied, because an info may list millions.
#[derive(Debug, Default)]
pub(crate) struct FileList(Range<usize>);

impl FileList {
    /// `list` is a part of `text`.
    fn within(text: &str, list: &RawValue) -> Result<FileList, String> {
        serde_json::from_str::<Vec<String>>(list.get()).map_err(|error| format!("a tablet's file list: {error}"))?;
        let start = list.get().as_ptr().addr() - text.as_ptr().addr();
        Ok(FileList(start..start + list.get().len()))
    }

    pub(crate) fn names(&self, text: &str) -> Vec<String> {
        serde_json::from_str(&text[self.0.clone()]).unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct RawInfo<'a> {
    name: Option<String>,
    database: String,
    id: i64,
    backup_time: u64,
    backup_result: Option<String>,
    content: Option<String>,
    meta_version: Option<i64>,
    starrocks_meta_version: Option<i64>,
    major_version: Option<i64>,
    minor_version: Option<i64>,
    patch_version: Option<i64>,
    #[serde(borrow)]
    backup_objects: Pairs<RawTable<'a>>,
    new_backup_objects: Option<RawOthers>,
}

#[derive(Deserialize)]
struct RawOthers {
    views: Option<Vec<RawView>>,
}

#[derive(Deserialize)]
struct RawView {
    #[serde(default)]
    id: u64,
    name: String,
}

#[derive(Deserialize)]
struct RawTable<'a> {
    id: u64,
    #[serde(borrow)]
    partitions: Option<Pairs<RawPartition<'a>>>,
}

#[derive(Deserialize)]
struct RawPartition<'a> {
    id: u64,
    version: Option<i64>,
    #[serde(borrow)]
    indexes: Option<Pairs<RawIndex<'a>>>,
    #[serde(rename = "subPartitions")]
    #[serde(borrow)]
    sub_partitions: Option<Pairs<RawPartition<'a>>>,
}

#[derive(Deserialize)]
struct RawIndex<'a> {
    id: u64,
    #[serde(borrow)]
    tablets: Option<Pairs<&'a RawValue>>,
    tablets_order: Option<Vec<RawId>>,
}

/// Doris writes numbers, and StarRocks strings.
#[derive(Deserialize)]
#[serde(untagged)]
enum RawId {
    Number(u64),
    Text(String),
}

/// A JSON object with all its entries. Keys can repeat: a JVM whose charset is ASCII writes `?` for every other letter.
struct Pairs<T>(Vec<(String, T)>);

fn pairs<T>(object: Option<Pairs<T>>) -> Vec<(String, T)> {
    object.map(|pairs| pairs.0).unwrap_or_default()
}

/// Parses an info. `root` is the name of the repository's folder. The error says why it is not understood.
pub(crate) fn parse(bytes: Vec<u8>, root: &str) -> Result<Info, String> {
    if bytes.len() > MAX_VALUES && bytes.iter().filter(|byte| **byte == b',').count() > MAX_VALUES {
        return Err(format!("it has more than {MAX_VALUES} values"));
    }
    let text = text(bytes);
    let raw: RawInfo<'_> = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    if raw.backup_result.as_deref().is_some_and(|result| result != "succeed") {
        return Err("its backup_result is not 'succeed'".to_owned());
    }
    if raw.backup_time > MAX_TIME_MS {
        return Err("its backup_time is not a date".to_owned());
    }
    let has_data = match raw.content.as_deref() {
        None | Some("ALL") => true,
        Some("METADATA_ONLY") => false,
        Some(_) => return Err("its content is neither ALL nor METADATA_ONLY".to_owned()),
    };
    let (database, database_id) = match (raw.database.strip_prefix("default_cluster:").unwrap_or(&raw.database), raw.id)
    {
        ("", -1) => (CATALOGS.to_owned(), 0),
        (database, id) => (name(database, None)?, id.try_into().map_err(|_| "its id is negative")?),
    };
    let backup = Backup {
        product: if raw.starrocks_meta_version.is_some() { Product::StarRocks } else { Product::of_root(root) },
        version: version(&raw),
        database,
        database_id,
        time_ms: raw.backup_time,
        has_data,
        tables: Vec::new(),
    };
    let mut info = Info { backup, label: raw.name, tablets: Vec::new(), text: String::new() };
    for (table_name, table) in raw.backup_objects.0 {
        info.add_table(&table_name, table, &text)?;
    }
    for RawView { id, name: view } in raw.new_backup_objects.and_then(|others| others.views).unwrap_or_default() {
        info.add_table(&view, RawTable { id, partitions: None }, &text)?;
    }
    info.tablets.sort_unstable_by_key(|tablet| tablet.path);
    if info.tablets.windows(2).any(|pair| pair[0].path == pair[1].path) {
        return Err("it lists a tablet twice".to_owned());
    }
    Ok(Info { text, ..info })
}

impl Info {
    fn add_table(&mut self, table_name: &str, table: RawTable<'_>, text: &str) -> Result<(), String> {
        let mut summary =
            TableSummary { id: table.id, name: name(table_name, Some(table.id))?, partitions: Vec::new() };
        for (partition_name, mut partition) in pairs(table.partitions) {
            let (id, before) = (partition.id, self.tablets.len());
            let version = partition.version.unwrap_or(0).try_into().unwrap_or(0);
            let mut stored: Vec<_> = pairs(partition.sub_partitions.take()).into_iter().map(|(_, sub)| sub).collect();
            if stored.is_empty() {
                stored.push(partition);
            }
            for RawPartition { id, indexes, .. } in stored.into_iter().filter(|_| self.backup.has_data) {
                for (_, index) in pairs(indexes) {
                    let (database, table, index_id) = (self.backup.database_id, table.id, index.id);
                    self.tablets.extend(tablets_of(index, text)?.into_iter().map(|(tablet, files)| Tablet {
                        path: TabletPath { database, table, partition: id, index: index_id, tablet },
                        table: self.backup.tables.len() as u32,
                        partition: summary.partitions.len() as u32,
                        files,
                    }));
                }
            }
            let (name, tablets) = (name(&partition_name, Some(id))?, (self.tablets.len() - before) as u64);
            if tablets == 0 && self.backup.has_data {
                return Err(format!("it lists no tablet of partition {name} of table {}", summary.name));
            }
            summary.partitions.push(PartitionSummary { id, name, version, tablets });
        }
        self.backup.tables.push(summary);
        Ok(())
    }
}

fn tablets_of(index: RawIndex<'_>, text: &str) -> Result<Vec<(u64, FileList)>, String> {
    let number = |text: &str| text.parse::<u64>().map_err(|_| "a tablet id is not a number".to_owned());
    let mut tablets = Vec::new();
    for (id, files) in pairs(index.tablets) {
        tablets.push((number(&id)?, FileList::within(text, files)?));
    }
    for id in index.tablets_order.unwrap_or_default() {
        let id = match id {
            RawId::Number(id) => id,
            RawId::Text(text) => number(&text)?,
        };
        tablets.push((id, FileList::default()));
    }
    // The sort is stable, so the entry with the files stays.
    tablets.sort_by_key(|(id, _)| *id);
    tablets.dedup_by_key(|(id, _)| *id);
    Ok(tablets)
}

fn version(raw: &RawInfo<'_>) -> Option<String> {
    let meta = raw.starrocks_meta_version.or(raw.meta_version).map(|version| format!("meta {version}"));
    let Some(major) = raw.major_version.filter(|major| *major > 0) else { return meta };
    let release = format!("{major}.{}.{}", raw.minor_version.unwrap_or(0), raw.patch_version.unwrap_or(0));
    Some(meta.map_or_else(|| release.clone(), |meta| format!("{release}, {meta}")))
}

/// A printable name. One whose letters were replaced by `?` gets its `id` appended, to tell it from others.
fn name(given: &str, id: Option<u64>) -> Result<String, String> {
    if given.is_empty() || given.len() > MAX_NAME_BYTES {
        return Err(format!("a name is empty or longer than {MAX_NAME_BYTES} bytes"));
    }
    let suffix = id.filter(|_| given.contains('?')).map(|id| format!("#{id}"));
    Ok(printable(given) + &suffix.unwrap_or_default())
}

/// Escapes control characters, which a terminal would obey.
pub(crate) fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if letter.is_control() { shown.extend(letter.escape_default()) } else { shown.push(letter) }
    }
    shown
}

/// The JVM writes in its default charset. Bytes that are not UTF-8 become `%XX`, so that different names stay different.
fn text(bytes: Vec<u8>) -> String {
    let bytes = match String::from_utf8(bytes) {
        Ok(text) => return text,
        Err(error) => error.into_bytes(),
    };
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        chunk.invalid().iter().for_each(|byte| _ = write!(text, "%{byte:02X}"));
    }
    text
}

/// When StarRocks deletes a snapshot that was taken with a `ttl`, according to its info.
pub(crate) fn expiry_ms(bytes: Vec<u8>) -> Option<u64> {
    let text = text(bytes);
    let fields: Pairs<&RawValue> = serde_json::from_str(&text).ok()?;
    fields
        .0
        .iter()
        .filter(|(key, _)| key.starts_with("expir"))
        .find_map(|(_, value)| value.get().parse().ok())
        .filter(|ms| *ms > 0)
}

/// The repository's name according to `__repo_info`.
pub(crate) fn name_in_repo_info(bytes: &[u8]) -> Option<String> {
    let parsed: serde_json::Value = serde_json::from_str(&text(bytes.to_vec())).ok()?;
    parsed.get("name")?.as_str().map(printable)
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Pairs<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Pairs<T>, D::Error> {
        struct Entries<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Entries<T> {
            type Value = Pairs<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs<T>, A::Error> {
                std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(Pairs)
            }
        }
        deserializer.deserialize_map(Entries(PhantomData))
    }
}
