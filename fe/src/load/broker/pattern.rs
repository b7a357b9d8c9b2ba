//! The paths of a Broker Load, and the files that they match.
//!
//! Only directories that can hold a match are listed, and a path without wildcards needs no listing at all.

use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{Child, Entry, Store, path};
use futures::TryStreamExt;
use std::collections::BTreeMap;

pub(super) const MAX_FILES: usize = 100_000;
/// Maximum number of paths that one pattern's braces may expand to.
const MAX_ALTERNATIVES: usize = 1_000;
const MAX_PATH_BYTES: usize = 4_096;
const WILDCARDS: [char; 3] = ['*', '?', '['];

/// A path with wildcards.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    /// The directory above the first wildcard, with a trailing slash.
    pub(crate) location: String,
    /// The rest of the path, as written.
    pub(crate) relative: String,
}

#[derive(Debug)]
enum Segment {
    Name(String),
    Glob(glob::Pattern),
    /// `**`: any number of directories.
    AnyDepth,
}

impl Pattern {
    pub(crate) fn parse(path: &str) -> Result<Pattern> {
        if path.len() > MAX_PATH_BYTES {
            return Err(Error::limit(format!("a path of the load is longer than {MAX_PATH_BYTES} bytes")));
        }
        let authority = path.find("://").map_or(0, |at| at + "://".len());
        let root = path[authority..].find('/').map(|at| authority + at).filter(|_| !path.ends_with('/'));
        let root = root.ok_or_else(|| {
            Error::invalid(format!("path '{path}' names no file; end it with a file name or a wildcard such as /*"))
        })?;
        let special = path[root..].find(|c| c == '{' || WILDCARDS.contains(&c)).map_or(path.len(), |at| root + at);
        let (location, relative) = path.split_at(path[..special].rfind('/').unwrap_or(root) + 1);
        let pattern = Pattern { location: location.to_owned(), relative: relative.to_owned() };
        pattern.alternatives()?.iter().try_for_each(|alternative| pattern.segments(alternative).map(drop))?;
        Ok(pattern)
    }

    /// The sizes of the matching files, keyed by path relative to `location`. Fails with NotFound if no file matches.
    pub(super) async fn files(&self, store: &dyn Store) -> Result<BTreeMap<String, u64>> {
        let mut files = BTreeMap::new();
        for alternative in self.alternatives()? {
            walk(store, &self.segments(&alternative)?, &mut files).await?;
        }
        if files.is_empty() {
            return Err(Error::not_found("no file matches; a directory needs a wildcard such as /* after its name"));
        }
        Ok(files)
    }

    fn invalid(&self, why: &str) -> Error {
        Error::invalid(format!("path '{}{}': {why}", self.location, self.relative))
    }

    /// The relative path with `{a,b}` and `{1..9}` expanded.
    fn alternatives(&self) -> Result<Vec<String>> {
        let (mut expanded, mut rest) = (vec![String::new()], self.relative.as_str());
        while let Some((before, after)) = rest.split_once('{') {
            let closed = after.split_once('}').filter(|(inside, _)| !inside.contains('{'));
            let (inside, after) = closed.ok_or_else(|| self.invalid("braces must be closed and cannot be nested"))?;
            let choices: Vec<String> = inside.split(',').flat_map(choices).take(MAX_ALTERNATIVES + 1).collect();
            if expanded.len() * choices.len() > MAX_ALTERNATIVES {
                return Err(self.invalid(&format!("its braces expand to more than {MAX_ALTERNATIVES} paths; use *")));
            }
            let longer = expanded.iter().flat_map(|head| choices.iter().map(move |one| format!("{head}{before}{one}")));
            (expanded, rest) = (longer.collect(), after);
        }
        Ok(expanded.into_iter().map(|head| head + rest).collect())
    }

    fn segments(&self, alternative: &str) -> Result<Vec<Segment>> {
        path::check(alternative).map_err(|error| self.invalid(error.message()))?;
        let mut names: Vec<&str> = alternative.split('/').collect();
        if names.iter().filter(|name| **name == "**").count() > 1 {
            return Err(self.invalid("** may appear only once"));
        }
        if names.last() == Some(&"**") {
            names.push("*");
        }
        let segment = |name: &str| match name {
            "**" => Ok(Segment::AnyDepth),
            _ if !name.contains(WILDCARDS) => Ok(Segment::Name(name.to_owned())),
            // Hadoop negates a character class with `[^`, whereas the `glob` crate expects `[!`.
            _ => glob::Pattern::new(&name.replace("[^", "[!")).map(Segment::Glob).map_err(|why| self.invalid(why.msg)),
        };
        names.into_iter().map(segment).collect()
    }
}

/// Expands one item between braces: a literal, or a numeric range padded to the width of its first number.
fn choices(item: &str) -> Box<dyn Iterator<Item = String> + '_> {
    let range = item.split_once("..").and_then(|(from, to)| Some((from.len(), from.parse().ok()?, to.parse().ok()?)));
    match range {
        Some((width, from, to)) if from <= to => Box::new((from..=to).map(move |n: u64| format!("{n:0width$}"))),
        _ => Box::new(std::iter::once(item.to_owned())),
    }
}

async fn walk(store: &dyn Store, segments: &[Segment], files: &mut BTreeMap<String, u64>) -> Result<()> {
    // Each item is a directory to visit and the index of the segment that its entries must match.
    let mut pending = vec![(String::new(), 0)];
    while let Some((directory, at)) = pending.pop() {
        let is_last = at + 1 == segments.len();
        let glob = match &segments[at] {
            Segment::Name(name) if is_last => {
                match store.stat(&path::join(&directory, name)).await {
                    Ok(file) => drop(files.insert(file.path, file.bytes)),
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
                continue;
            }
            Segment::Name(name) => {
                pending.push((path::join(&directory, name), at + 1));
                continue;
            }
            Segment::Glob(glob) => Some(glob),
            Segment::AnyDepth => {
                pending.push((directory.clone(), at + 1));
                None
            }
        };
        refuse_unreadable(store, &directory, glob, is_last).await?;
        let mut children = store.children(&directory).await?;
        while let Some(child) = children.try_next().await? {
            let name = child.path().rsplit('/').next().unwrap_or_default();
            if is_hidden(name, glob.map_or("", glob::Pattern::as_str)) {
                continue;
            }
            match (glob.map(|glob| glob.matches(name)), child) {
                (None, Child::Folder(folder)) => pending.push((folder, at)),
                (Some(true), Child::Folder(folder)) if !is_last => pending.push((folder, at + 1)),
                (Some(true), Child::Object(file)) if is_last => drop(files.insert(file.path, file.bytes)),
                _ => {}
            }
            if files.len().max(pending.len()) > MAX_FILES {
                return Err(too_many());
            }
        }
    }
    Ok(())
}

/// Fails if a wildcard matches an entry that the store cannot read and `children` omits, such as one with a long name.
/// This takes its own listing because `entries` follows symbolic links, which wildcards do not.
async fn refuse_unreadable(
    store: &dyn Store,
    directory: &str,
    glob: Option<&glob::Pattern>,
    is_last: bool,
) -> Result<()> {
    let mut entries = store.entries(directory, false).await?;
    while let Some(entry) = entries.try_next().await? {
        let Entry::Unreadable { path, is_leaf, reason } = entry else { continue };
        let name = path.rsplit('/').next().unwrap_or_default();
        let matches =
            glob.is_none_or(|glob| glob.matches(name)) && !is_hidden(name, glob.map_or("", glob::Pattern::as_str));
        // Anything else is a broken link. The store replaces characters that it cannot represent.
        let is_misnamed = path::check(&path).is_err() || name.contains(char::REPLACEMENT_CHARACTER);
        if matches && is_misnamed && is_leaf == is_last {
            return Err(Error::invalid(format!(
                "'{path}' matches but cannot be read: {reason}; rename it, or use a pattern that leaves it out"
            )));
        }
    }
    Ok(())
}

/// Whether wildcards skip `name`: Hadoop and Spark name checksums and unfinished output `.*`, `_*` or `*._COPYING_`.
/// Not hidden if `pattern` spells out that prefix or suffix, or for a partition directory such as `_column=value`.
fn is_hidden(name: &str, pattern: &str) -> bool {
    const COPYING: &str = "._COPYING_";
    let begins = |prefix: char| name.starts_with(prefix) && !pattern.starts_with(prefix);
    begins('.') || (begins('_') && !name.contains('=')) || (name.ends_with(COPYING) && !pattern.ends_with(COPYING))
}

pub(super) fn too_many() -> Error {
    Error::limit(format!("a job may read at most {MAX_FILES} files, with 16 MiB of names; split it into several jobs"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_store::memory::MemoryStore;

    #[test]
    fn the_location_ends_before_the_first_wildcard() {
        for (path, location, relative) in [
            ("s3://b/p/q/a_*.csv", "s3://b/p/q/", "a_*.csv"),
            ("s3://b/{p,q}/a", "s3://b/", "{p,q}/a"),
            ("hdfs://[::1]:8020/p/d=?/a", "hdfs://[::1]:8020/p/", "d=?/a"),
            ("file:///a.csv", "file:///", "a.csv"),
            ("/p/a.csv", "/p/", "a.csv"),
        ] {
            let pattern = Pattern::parse(path).unwrap();
            assert_eq!((pattern.location.as_str(), pattern.relative.as_str()), (location, relative));
        }
        for path in ["s3://b", "s3://b/p/", "a", "/{a", "/{a,{b}}", "/{1..9999999999}", "/*/../a", "/[a", "/**/**/a"] {
            assert_eq!(Pattern::parse(path).unwrap_err().kind(), ErrorKind::Invalid, "{path}");
        }
    }

    #[tokio::test]
    async fn wildcards_match_files() {
        let store = MemoryStore::new();
        let hidden = [".a01.csv.crc", "_a.csv", "a03.csv._COPYING_", "d=2/_temporary/y.csv"];
        let names = ["a01.csv", "a02.csv", "a10.csv", "b.txt", "d=1/x.csv", "d=2/x.csv", "d=2/e/y.csv", "_p=1/z"];
        for name in names.into_iter().chain(hidden) {
            store.put(name, coffer_store::from_bytes("x"), Default::default()).await.unwrap();
        }
        for (relative, expected) in [
            ("*", "a01.csv a02.csv a10.csv b.txt"),
            ("b.txt", "b.txt"),
            ("_*", "_a.csv"),
            ("*/z", "_p=1/z"),
            ("a0?.csv", "a01.csv a02.csv"),
            ("a[^0]*", "a10.csv"),
            ("a{02..11}.csv", "a02.csv a10.csv"),
            ("{b*,*.txt,d=1/*}", "b.txt d=1/x.csv"),
            ("d=*/*.csv", "d=1/x.csv d=2/x.csv"),
            ("*/e/y.csv", "d=2/e/y.csv"),
            ("**/[ya]?csv", "d=2/e/y.csv"),
            ("d=[2]/**", "d=2/e/y.csv d=2/x.csv"),
        ] {
            let files = Pattern::parse(&format!("/{relative}")).unwrap().files(&store).await.unwrap();
            assert_eq!(files.into_keys().collect::<Vec<_>>().join(" "), expected, "{relative}");
        }
        for path in ["/d=1", "/d*", "/*.orc"] {
            assert_eq!(Pattern::parse(path).unwrap().files(&store).await.unwrap_err().kind(), ErrorKind::NotFound);
        }
    }
}
