//! Finds the mount that contains a path without accessing the path, which would block on a dead mount.

use std::path::{Path, PathBuf};

const TABLE: &str = "/proc/self/mountinfo";
/// The escape sequences that mountinfo uses for separator characters.
const ESCAPED: [(&str, &str); 4] = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];

/// The mount point that contains `path`. `None` for the root file system, whose symlinks may lead to any mount.
pub(super) fn mount_of(path: &Path) -> Option<PathBuf> {
    let table = std::fs::read(TABLE).ok()?;
    deepest(&String::from_utf8_lossy(&table), path)
}

fn deepest(table: &str, path: &Path) -> Option<PathBuf> {
    let places = table.lines().filter_map(|line| line.split(' ').nth(4)).map(unescaped);
    let above = places.filter(|place| place != Path::new("/") && path.starts_with(place));
    above.max_by_key(|place| place.components().count())
}

fn unescaped(field: &str) -> PathBuf {
    ESCAPED.iter().fold(field.to_owned(), |text, (code, character)| text.replace(code, character)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_belongs_to_its_deepest_mount() {
        let table = "22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n\
                     30 22 0:44 / /backup rw shared:7 - nfs4 nas:/a rw\n\
                     31 30 0:45 / /backup/far\\040away rw - nfs4 nas:/b rw\n";
        for (path, mount) in [
            ("/srv/r", None),
            ("/backup/r/packs", Some("/backup")),
            ("/backups/r", None),
            ("/backup/far away/r", Some("/backup/far away")),
            ("/backup", Some("/backup")),
        ] {
            assert_eq!(deepest(table, Path::new(path)), mount.map(PathBuf::from), "{path}");
        }
        // A mount that every Linux has.
        assert_eq!(mount_of(Path::new("/proc/self")), Some(PathBuf::from("/proc")));
    }
}
