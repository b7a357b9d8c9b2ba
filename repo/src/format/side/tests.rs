//! Holds the table of side objects against `FORMAT.md`, and against what its reader answers.

use super::*;
use std::collections::BTreeSet;

const FORMAT: &str = include_str!("../../../FORMAT.md");
/// The paths that hold backups, the repository's identity and its keys.
const MAIN_OBJECTS: [&str; 9] = [
    "__repo_info",
    "keys/<b3>",
    "keys/replaced.<ms>.<b3>",
    "packs/<prefix>/<aa>/<pack id>",
    "__ss_<label>/__manifest_<timestamp>.<n>.<b3>",
    "__ss_<label>/__meta_<timestamp>.<b3>",
    "__ss_<label>/__info_<timestamp>.<b3>",
    "archive/<prefix>/records/<number>",
    "archive/<prefix>/packs/<aa>/<pack id>a",
];

fn section(heading: &str) -> impl Iterator<Item = &'static str> {
    FORMAT.split_once(heading).unwrap().1.lines().take_while(|line| !line.starts_with("## "))
}

/// The cells for the size limit, the hash and the meaning when unreadable.
fn cells(side: Side) -> String {
    let limit = match side.max_bytes {
        0 => return "name only | no | not read".to_owned(),
        bytes if bytes < 1 << 20 => format!("{} KiB", bytes >> 10),
        bytes => format!("{} MiB", bytes >> 20),
    };
    let hash = match side.hash {
        Hash::None => "no",
        Hash::Last => "yes",
        Hash::Anywhere => "yes, anywhere",
    };
    let faults = match side.faults {
        Faults::None => "",
        Faults::Corrupt => "corrupt: ",
        Faults::CorruptOrTooLarge => "corrupt or too large: ",
        Faults::CorruptOrUnsupported => "corrupt or unsupported: ",
        Faults::Lasting => "any lasting failure: ",
    };
    let meaning = match side.meaning {
        Meaning::NotRead => "not read",
        Meaning::Fails => "an error",
        Meaning::Ignored => "ignored",
        Meaning::Damage => "damage",
        Meaning::Unknown => "unknown",
        Meaning::ProtectsAll => "protects everything",
        Meaning::Replaced => "replaced",
    };
    format!("{limit} | {hash} | {faults}{meaning}")
}

#[test]
fn every_path_in_the_tree_is_a_main_object_or_has_a_row() {
    let tree = BTreeSet::from_iter(section("\n## 1. The tree\n").filter_map(|line| line.strip_prefix("  ")));
    let rows = TABLE.iter().flat_map(|(paths, ..)| paths.iter().copied());
    let mut known = Vec::from_iter(rows.chain(MAIN_OBJECTS));
    known.sort_unstable();
    assert_eq!(Vec::from_iter(tree), known);
}

#[test]
fn the_format_page_has_the_same_table() {
    let written = Vec::from_iter(section("\n## 21. Side objects\n").filter(|line| line.starts_with("| `")));
    assert_eq!(written.len(), TABLE.len());
    for (line, (paths, side, copied, deleted)) in written.into_iter().zip(TABLE) {
        assert_eq!(line, format!("| `{}` | {} | {copied} | {deleted} |", paths.join("`, `"), cells(*side)));
        assert_eq!(side.max_bytes == 0, side.meaning == Meaning::NotRead, "{line}");
    }
}

#[test]
fn an_outage_is_never_taken_for_an_unreadable_object() {
    for (paths, side, ..) in TABLE {
        assert!(side.interpret("x", Err(Error::unavailable("down"))).is_err(), "{paths:?}");
        assert!(side.interpret("x", Err(Error::not_found("gone"))).unwrap().is_none(), "{paths:?}");
    }
}

#[test]
fn failures_mean_what_their_row_says() {
    let outcomes = |side: Side| {
        [Error::corrupt("x"), Error::limit("x"), Error::denied("x")].map(|error| {
            match side.interpret("x", Err(error)) {
                Err(_) => "fails",
                Ok(None) => "absent",
                Ok(Some(_)) => "unreadable",
            }
        })
    };
    assert_eq!(outcomes(INTENT), ["absent", "fails", "fails"]);
    assert_eq!(outcomes(SEGMENT_MARKER), ["absent", "absent", "fails"]);
    assert_eq!(outcomes(SEGMENT_DAMAGE), ["unreadable", "fails", "fails"]);
    assert_eq!(outcomes(LEASE), ["unreadable", "fails", "unreadable"]);
    assert_eq!(outcomes(BASELINE), ["absent", "fails", "absent"]);
    assert_eq!(outcomes(LOG_BATCH), ["fails"; 3]);
}

#[test]
fn only_an_intent_counts_after_it_was_renamed() {
    let hash = Checksum::of(b"content").to_string();
    let is_intact = |side: Side, path: &str, content: &'static [u8]| {
        matches!(side.interpret(path, Ok(Bytes::from_static(content))), Ok(Some(Ok(_))))
    };
    let (exact, renamed) = (format!("folder/1.{hash}"), format!("folder/{} (1)", hash.to_uppercase()));
    for side in [INTENT, HEALTH_RECORD, LOG_BATCH, INDEX_BATCH, BASELINE] {
        assert!(is_intact(side, &exact, b"content") && !is_intact(side, &exact, b"other"));
    }
    assert!(is_intact(INTENT, &renamed, b"content") && !is_intact(HEALTH_RECORD, &renamed, b"content"));
}
