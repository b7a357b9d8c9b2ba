//! The names in a native repository (`Repository.java` and `snapshot_loader.cpp` of both products).
//!
//! ```text
//! __palo_repository_<name>/  or  __starrocks_repository_<name>/
//!   __repo_info
//!   __ss_<label>/__ss_content/__db_<id>/__tbl_<id>/__part_<id>/__idx_<id>/__<tablet>/<file>.<md5>
//!   __ss_<label>/__meta.<md5>
//!   __ss_<label>/__info_<time>.<md5>      written last
//! ```

use std::fmt;

/// StarRocks also uses this prefix, if such a folder exists.
pub(crate) const DORIS_ROOT: &str = "__palo_repository_";
pub(crate) const STARROCKS_ROOT: &str = "__starrocks_repository_";
pub(crate) const REPO_INFO: &str = "__repo_info";
pub(crate) const LABEL_PREFIX: &str = "__ss_";
pub(crate) const CONTENT: &str = "__ss_content";
pub(crate) const META: &str = "__meta";
pub(crate) const INFO_PREFIX: &str = "__info_";
/// Newer StarRocks releases list a tablet's files in this file, whose name has no MD5.
pub(crate) const TABLET_MANIFEST: &str = "__starrocks_snapshot_manifest";
/// In a label's folder while Coffer writes it back.
pub(crate) const RESTORING: &str = "__coffer_restoring";
/// In a label's folder while Coffer deletes it.
pub(crate) const DELETING: &str = "__coffer_deleting";

pub(crate) type Md5 = u128;
/// The MD5 of an empty file.
pub(crate) const EMPTY_MD5: Md5 = 0xd41d_8cd9_8f00_b204_e980_0998_ecf8_427e;

/// The repository's name, if `folder` is named like a repository.
pub(crate) fn repository_name(folder: &str) -> Option<&str> {
    folder.strip_prefix(DORIS_ROOT).or_else(|| folder.strip_prefix(STARROCKS_ROOT)).filter(|name| !name.is_empty())
}

pub(crate) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// Splits `<file>.<md5>`.
pub(crate) fn split_md5(name: &str) -> Option<(&str, Md5)> {
    let (stem, digits) = name.rsplit_once('.').filter(|(stem, digits)| !stem.is_empty() && is_hex(digits, 32))?;
    Some((stem, Md5::from_str_radix(digits, 16).ok()?))
}

/// The time in the name of an info, such as `2026-09-03-07-31-55`. StarRocks appends milliseconds, as in `-789`.
pub(crate) fn info_timestamp(name: &str) -> Option<&str> {
    let time = split_md5(name)?.0.strip_prefix(INFO_PREFIX)?;
    let (seconds, rest) = time.split_at_checked("yyyy-mm-dd-hh-mm-ss".len())?;
    let is_milliseconds = |digits: &str| digits.len() == 3 && digits.bytes().all(|digit| digit.is_ascii_digit());
    let fits = rest.is_empty() || rest.strip_prefix('-').is_some_and(is_milliseconds);
    (fits && coffer_repo::layout::check_timestamp(seconds).is_ok()).then_some(time)
}

pub(crate) fn is_meta(name: &str) -> bool {
    split_md5(name).is_some_and(|(stem, _)| stem == META)
}

/// Whether a path below a label's folder belongs to one of Coffer's markers, and so to no snapshot.
pub(crate) fn is_marker(path: &str) -> bool {
    path.split_once('/').is_some_and(|(first, _)| first == RESTORING || first == DELETING)
}

/// Whether a folder in a label is named like the products' own, but is not, as in forks with incremental backups.
pub(crate) fn is_unknown_folder(name: &str) -> bool {
    name.starts_with("__") && ![CONTENT, RESTORING, DELETING].contains(&name) && !coffer_repo::is_litter(name)
}

/// Splits a path into its folder, which may be empty, and its last segment.
pub(crate) fn split_folder(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// The folder of a tablet, below its label's folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TabletPath {
    pub(crate) database: u64,
    pub(crate) table: u64,
    /// The id of the sub-partition, if StarRocks has any.
    pub(crate) partition: u64,
    pub(crate) index: u64,
    pub(crate) tablet: u64,
}

impl TabletPath {
    pub(crate) fn parse(folder: &str) -> Option<TabletPath> {
        let mut segments = folder.strip_prefix(CONTENT)?.strip_prefix('/')?.split('/');
        let mut id = |prefix: &str| segments.next()?.strip_prefix(prefix)?.parse::<u64>().ok();
        let (database, table, partition) = (id("__db_")?, id("__tbl_")?, id("__part_")?);
        let path = TabletPath { database, table, partition, index: id("__idx_")?, tablet: id("__")? };
        (path.to_string() == folder).then_some(path)
    }
}

impl fmt::Display for TabletPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TabletPath { database, table, partition, index, tablet } = self;
        write!(f, "{CONTENT}/__db_{database}/__tbl_{table}/__part_{partition}/__idx_{index}/__{tablet}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_real_repositories_are_understood() {
        let md5 = "d3e75039c798e4acddf246db293a01de";
        for time in ["2026-09-03-07-31-55", "2024-07-23-13-01-12-789"] {
            assert_eq!(info_timestamp(&format!("__info_{time}.{md5}")), Some(time));
        }
        for other in ["__info_2026-09-03-07-31-55.part", "__info_2026-09-03-07-31-55", &format!("__info_x\".{md5}")] {
            assert_eq!(info_timestamp(other), None, "{other}");
        }
        assert!(is_meta(&format!("__meta.{md5}")) && !is_meta(&format!("__meta.{md5}.part")));
        let folder = "__ss_content/__db_10003/__tbl_10053/__part_10052/__idx_10054/__10055";
        let expected = TabletPath { database: 10003, table: 10053, partition: 10052, index: 10054, tablet: 10055 };
        assert_eq!(TabletPath::parse(folder), Some(expected));
        for other in [format!("{folder}/x"), folder.replace("__10055", "__+10055"), folder.replace("ent/", "ent_inc/")]
        {
            assert_eq!(TabletPath::parse(&other), None, "{other}");
        }
    }
}
