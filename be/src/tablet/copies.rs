//! Resolves copies of one tablet in several data directories, which appear when a failed directory comes back.
//!
//! A copy may go to the trash only if the remaining copy has all its rows. If copies have diverged, all are kept, the
//! tablet is marked bad and the leader uses another replica.

use crate::tablet::disk::Disk;
use crate::tablet::meta::TabletMeta;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) struct Copy {
    pub(crate) disk: Arc<Disk>,
    pub(crate) meta: TabletMeta,
}

/// What to do with the copies of a tablet.
#[derive(Debug)]
pub(crate) enum Choice {
    /// Serve the first copy, which contains all rows of the others.
    Serve(Copy, Vec<Copy>),
    /// The copies have diverged, so serve none. Holds the newest copy and the reason.
    Differ(Copy, String),
}

/// Choose between copies of one tablet; `None` when there are none.
pub(crate) fn choose(mut copies: Vec<Copy>) -> Option<Choice> {
    // Sort the newest copy last; ties are arbitrary.
    copies.sort_by_key(|copy| copy.meta.version);
    let newest = copies.pop()?;
    match copies.iter().find(|older| !contains(&newest.meta, &older.meta)) {
        None => Some(Choice::Serve(newest, copies)),
        Some(other) => {
            let place = |copy: &Copy| {
                let dir = copy.disk.layout().tablet(copy.meta.tablet_id);
                format!("{} (version {}, {} rows)", dir.display(), copy.meta.version, copy.meta.rows())
            };
            let reason = format!("{} and {} are copies of it with different rows", place(&newest), place(other));
            Some(Choice::Differ(newest, reason))
        }
    }
}

/// Whether `newest`, read at the version of `older`, has the same table, partition and rowsets as `older`.
fn contains(newest: &TabletMeta, older: &TabletMeta) -> bool {
    newest.at(older.version).is_ok_and(|then| {
        (then.table_id, then.partition_id, &then.rowsets) == (older.table_id, older.partition_id, &older.rowsets)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::DataFile;
    use crate::tablet::testing::schema;

    fn file(name: &str) -> Vec<DataFile> {
        vec![DataFile { name: name.to_owned(), bytes: 10, rows: 1, blake3: "00".repeat(32) }]
    }

    #[test]
    fn a_copy_is_discarded_only_if_the_other_contains_its_rows() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(Disk::open(&dir.path().into()).unwrap());
        let choice = |metas: &[&TabletMeta]| {
            let copy = |meta: &&TabletMeta| Copy { disk: disk.clone(), meta: (*meta).clone() };
            match choose(metas.iter().map(copy).collect()) {
                None => "none".to_owned(),
                Some(Choice::Serve(copy, older)) => format!("serve {}, {} older", copy.meta.version, older.len()),
                Some(Choice::Differ(..)) => "differ".to_owned(),
            }
        };
        let two = TabletMeta::empty(7, 1, 2, schema()).next(file("a"));
        let three = two.next(file("b"));
        assert_eq!(choice(&[]), "none");
        assert_eq!(choice(&[&three, &two, &two]), "serve 3, 2 older");
        // A tablet recreated without its rows, at the same version and at a later one.
        let empty = TabletMeta::empty(7, 1, 2, schema()).next(vec![]);
        assert_eq!(choice(&[&empty, &two]), "differ");
        assert_eq!(choice(&[&two, &empty.next(vec![]).next(file("c"))]), "differ");
        assert_eq!(choice(&[&empty, &empty.next(vec![])]), "serve 3, 1 older");
        let other = TabletMeta { table_id: 9, ..two.clone() };
        assert_eq!(choice(&[&two, &other]), "differ");
    }
}
