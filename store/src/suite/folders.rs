//! Contract cases for unusual names, listings, renames, deletes and missing objects.

use super::place::{ANY, Fixture, ensure, ensure_same_bytes, expect_kind};
use crate::{Child, body};
use coffer_stdx::error::Context;
use coffer_stdx::{ErrorKind, Result};
use futures::TryStreamExt;

const ODD_NAMES: [&str; 22] = [
    "with space",
    " leading and trailing ",
    "per%2Fcent",
    "%2F",
    "%",
    "plus+and&=?#",
    "ünïcödé/数据",
    "u\u{308}",
    "ü",
    "🗄️",
    ".hidden",
    "..almost/...",
    "quote'\"<>",
    "back\\slash",
    "a",
    "a.b",
    "a-c/d",
    "trailing. ",
    "~tilde*star",
    "colon:semi;",
    "{brace}[bracket]|^`",
    "CASE",
];

pub(super) async fn odd_names(place: Fixture) -> Result<()> {
    let long = "x".repeat(crate::path::MAX_SEGMENT_BYTES);
    let names: Vec<&str> = ODD_NAMES.into_iter().chain([long.as_str(), "case"]).collect();
    for name in &names {
        place.put(name, (*name).to_owned()).await.context(|| format!("put {name}"))?;
    }
    for name in &names {
        ensure_same_bytes(&place.get(name).await?, name.as_bytes(), name)?;
        place.store.stat(&place.path(name)).await?;
    }
    place.expect_names("", &names).await?;
    place.expect_names("a-c", &["a-c/d"]).await?;
    place.store.rename(&place.path("%2F"), &place.path("to %2F+数")).await?;
    ensure_same_bytes(&place.get("to %2F+数").await?, b"%2F", "an odd name after renaming")?;
    place.store.rename(&place.path("to %2F+数"), &place.path("%2F")).await?;
    for name in &names {
        place.store.delete(&place.path(name), false).await.context(|| format!("delete {name}"))?;
    }
    place.expect_names("", &[]).await
}

pub(super) async fn children(place: Fixture) -> Result<()> {
    for name in ["a/b/c/1", "a/b/c/2", "a-b/x", "a/z", "top", "%2F/.h", "a b/x"] {
        place.put(name, name.to_owned()).await?;
    }
    let cases: [(&str, &[&str]); 4] = [
        ("", &["%2F/", "a b/", "a-b/", "a/", "top"]),
        ("a", &["a/b/", "a/z"]),
        ("a/b/c", &["a/b/c/1", "a/b/c/2"]),
        ("none", &[]),
    ];
    for (below, wanted) in cases {
        let mut found = entries(&place, below).await?;
        found.sort();
        ensure(found == wanted, || format!("the entries of '{below}' are {found:?}, not {wanted:?}"))?;
    }
    Ok(())
}

/// Lists a folder's entries, marking subfolders with a trailing slash.
pub(super) async fn entries(place: &Fixture, below: &str) -> Result<Vec<String>> {
    let entries: Vec<Child> = place.store.children(&place.path(below)).await?.try_collect().await?;
    let inside = format!("{}/", place.folder);
    let shown = entries.iter().map(|child| {
        let path = child.path();
        let path = path.strip_prefix(&inside).unwrap_or(path);
        match child {
            Child::Object(info) if info.bytes > 0 => path.to_owned(),
            Child::Object(_) => format!("{path} (empty)"),
            Child::Folder(_) => format!("{path}/"),
        }
    });
    Ok(shown.collect())
}

pub(super) async fn rename(place: Fixture) -> Result<()> {
    place.put("a", "a").await?;
    place.put("b", "b").await?;
    place.store.rename(&place.path("a"), &place.path("deep/er/c")).await?;
    ensure_same_bytes(&place.get("deep/er/c").await?, b"a", "get after renaming")?;
    place.store.rename(&place.path("b"), &place.path("deep/er/c")).await?;
    ensure_same_bytes(&place.get("deep/er/c").await?, b"b", "get after renaming onto an object")?;
    place.expect_names("", &["deep/er/c"]).await?;
    let missing = place.store.rename(&place.path("a"), &place.path("d")).await;
    expect_kind(missing, ErrorKind::NotFound, "renaming what is missing")
}

pub(super) async fn delete(place: Fixture) -> Result<()> {
    for name in ["d/1", "d/e/2", "dd", "d.x", "other"] {
        place.put(name, name.to_owned()).await?;
    }
    place.store.delete(&place.path("d"), false).await?;
    place.expect_names("", &["d/1", "d/e/2", "dd", "d.x", "other"]).await?;
    place.store.delete(&place.path("d"), true).await?;
    place.expect_names("", &["dd", "d.x", "other"]).await?;
    place.store.delete(&place.path("d"), true).await?;
    place.store.delete(&place.path("other"), false).await?;
    place.store.delete(&place.path("other"), false).await?;
    place.store.delete(&place.path("dd"), true).await?;
    place.expect_names("", &["d.x"]).await
}

pub(super) async fn batches(place: Fixture) -> Result<()> {
    let all = ["a/1", "a/b/2", "a.", "a.b/3", "ab/4", "b/a/5", "c%/6", "c%d"];
    for name in all {
        place.put(name, name.to_owned()).await?;
    }
    let paths = |names: &[&str]| Vec::from_iter(names.iter().map(|name| place.path(name)));
    let cases: [(&[&str], &[&str]); 6] = [
        (&["a/1"], &["a/1"]),
        (&["a"], &all[..5]),
        (&["a/", "b/", "none/"], &["a/1", "a/b/2", "b/a/5"]),
        (&["a."], &all[2..4]),
        (&["c%"], &all[6..]),
        (&[], &[]),
    ];
    for (starts, names) in cases {
        let entries = place.store.scan(&paths(starts)).await?;
        let mut found: Vec<String> = entries.map_ok(|entry| entry.path().to_owned()).try_collect().await?;
        let mut wanted = paths(names);
        found.sort();
        wanted.sort();
        ensure(found == wanted, || format!("a scan of {starts:?} gave {found:?} instead of {wanted:?}"))?;
    }
    place.store.delete_many(&paths(&["a/1", "a.", "missing", "c%/6"])).await?;
    place.store.delete_many(&[]).await?;
    place.expect_names("", &["a/b/2", "a.b/3", "ab/4", "b/a/5", "c%d"]).await
}

pub(super) async fn missing_and_bad(place: Fixture) -> Result<()> {
    let missing = place.path("missing");
    expect_kind(place.store.stat(&missing).await, ErrorKind::NotFound, "stat of what is missing")?;
    expect_kind(read_to_end(&place, &missing).await, ErrorKind::NotFound, "get of what is missing")?;
    place.put("folder/a", "x").await?;
    let folder = place.path("folder");
    expect_kind(place.store.stat(&folder).await, ErrorKind::NotFound, "stat of a folder")?;
    expect_kind(read_to_end(&place, &folder).await, ErrorKind::NotFound, "get of a folder")?;
    place.expect_names("no/such/folder", &[]).await?;
    place.expect_names("folder/a", &[]).await?;
    for bad in ["", "/a", "a/", "a//b", "../a", "a/./b", "a/..", "a\0b"] {
        let put = place.store.put(bad, body::from_bytes("x"), ANY).await;
        expect_kind(put, ErrorKind::Invalid, &format!("put of '{bad}'"))?;
        let delete = place.store.delete(bad, true).await;
        expect_kind(delete, ErrorKind::Invalid, &format!("delete of '{bad}'"))?;
    }
    Ok(())
}

async fn read_to_end(place: &Fixture, path: &str) -> Result<()> {
    place.store.get(path, None).await?.try_for_each(|_| async { Ok(()) }).await
}
