//! Turns the name of a table into the name of its directory.

use coffer_table::name::is_name_char;
use std::fmt::Write;

/// Longest directory name; file systems allow 255 bytes.
const MAX_NAME_BYTES: usize = 200;
/// Hex digits of the hash that ends a shortened name.
const HASH_DIGITS: usize = 32;

/// Escapes `name` as a unique path component. The result has no dot, so it cannot be `..` or the scratch directory.
pub(super) fn directory(name: &str) -> String {
    let mut escaped = String::new();
    for character in name.chars() {
        if is_name_char(character) {
            escaped.push(character);
            continue;
        }
        for byte in character.encode_utf8(&mut [0; 4]).bytes() {
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    if escaped.is_empty() || escaped.len() > MAX_NAME_BYTES {
        escaped.truncate(escaped.floor_char_boundary(MAX_NAME_BYTES - HASH_DIGITS - 1));
        let _ = write!(escaped, "~{}", &blake3::hash(name.as_bytes()).to_hex()[..HASH_DIGITS]);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::path::{Component, Path};

    #[test]
    fn ordinary_names_are_unchanged() {
        for name in ["orders", "Line-item_2", "订单"] {
            assert_eq!(directory(name), name);
        }
        assert_eq!(directory("../a b"), "%2E%2E%2Fa%20b");
    }

    #[test]
    fn every_name_becomes_one_component_of_its_own() {
        let (long, longer) = ("订".repeat(100), "订".repeat(101));
        let names = ["", ".", "..", "/", "/etc/passwd", "a/../..", "a\\b", "a\0", "%2E", "~", "*", &long, &longer];
        let directories: BTreeSet<String> = names.into_iter().map(directory).collect();
        assert_eq!(directories.len(), names.len());
        for name in &directories {
            let components: Vec<_> = Path::new(name).components().collect();
            assert!(matches!(components[..], [Component::Normal(_)]), "{name}");
            assert!(name.len() <= MAX_NAME_BYTES && !name.contains(['.', '\0', '*']), "{name}");
        }
    }
}
