//! A table's current data files as a directory of hard links, for competing tools to copy.

use crate::files::current_names;
use coffer_ctl::sql::Session;
use coffer_stdx::error::Context;
use coffer_stdx::{Result, fsx};
use std::collections::HashSet;
use std::path::{Path, PathBuf};

/// A directory of files laid out as `dir/<tablet>/`, with their count and total size.
#[derive(Debug)]
pub(super) struct Tree {
    pub(super) dir: PathBuf,
    pub(super) files: u64,
    pub(super) bytes: u64,
}

impl Tree {
    /// Link the files of `table` below `dir`, from the data directories of all backends.
    pub(super) async fn link(session: &mut Session, table: &str, data: &[PathBuf], dir: &Path) -> Result<Tree> {
        let rows = session.query(&format!("SHOW TABLETS FROM {table}")).await?;
        let tablets: HashSet<String> = rows.iter().map(|row| row.get("TabletId").to_owned()).collect();
        fsx::remove(dir)?;
        let mut tree = Tree { dir: dir.to_owned(), files: 0, bytes: 0 };
        for root in data {
            for tablet in entries(root)? {
                let name = tablet.file_name().unwrap_or_default().to_string_lossy().into_owned();
                if tablets.contains(&name) {
                    tree.add(&tablet, &dir.join(name))?;
                }
            }
        }
        Ok(tree)
    }

    fn add(&mut self, from: &Path, to: &Path) -> Result<()> {
        std::fs::create_dir_all(to).context(|| format!("create {}", to.display()))?;
        for name in current_names(from)? {
            let link = to.join(&name);
            fsx::link(&from.join(&name), &link)?;
            self.files += 1;
            self.bytes += std::fs::metadata(&link).context(|| format!("look at {}", link.display()))?.len();
        }
        Ok(())
    }
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let listed = std::fs::read_dir(dir).context(|| format!("list {}", dir.display()))?;
    listed.map(|entry| Ok(entry.context(|| format!("list {}", dir.display()))?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Amount;

    #[test]
    fn only_current_data_files_are_linked() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("data/7");
        std::fs::create_dir_all(&from).unwrap();
        let meta = r#"a header of 20 bytes{"rowsets":[{"files":[{"name":"a.parquet"},{"name":"b.parquet"}]}]}"#;
        for (name, content) in [("meta", meta), ("replaced.parquet", "f"), ("a.parquet", "abc"), ("b.parquet", "de")] {
            std::fs::write(from.join(name), content).unwrap();
        }
        let mut tree = Tree { dir: dir.path().join("links"), files: 0, bytes: 0 };
        tree.add(&from, &tree.dir.join("7")).unwrap();
        assert_eq!((tree.files, tree.bytes), (2, 5));
        assert_eq!(Amount::on_disk(&tree.dir).unwrap(), Amount { files: 2, bytes: 5 });
    }
}
