//! Divides a Broker Load's files among its readers (backend tasks), and combines the readers' results. No I/O.

use coffer_proto::v1;
use std::collections::{BTreeMap, BTreeSet};

/// Splits the files into at most `readers` consecutive, non-empty runs of similar size. Replicas keep rows in reader
/// order, so the result is the same as with a single reader.
pub(super) fn divide(mut groups: Vec<v1::FileGroup>, readers: usize) -> Vec<Vec<v1::FileGroup>> {
    let mut files = Vec::new();
    for (number, group) in groups.iter_mut().enumerate() {
        files.extend(std::mem::take(&mut group.files).into_iter().map(|file| (number, file)));
    }
    let mut bytes_left: u64 = files.iter().map(|(_, file)| file.bytes).sum();
    let mut files = files.into_iter().peekable();
    let mut shares = Vec::new();
    for readers_left in (1..=readers.min(files.len())).rev() {
        let (target, mut taken) = (bytes_left / readers_left as u64, 0);
        let mut share: BTreeMap<usize, v1::FileGroup> = BTreeMap::new();
        while files.len() >= readers_left
            && let Some((number, file)) =
                files.next_if(|(_, file)| share.is_empty() || taken + file.bytes / 2 <= target)
        {
            taken += file.bytes;
            share.entry(number).or_insert_with(|| groups[number].clone()).files.push(file);
        }
        bytes_left -= taken;
        shares.push(share.into_values().collect());
    }
    shares
}

/// The commit request for the rows of all readers. If only some readers of a tablet could write to a backend, that
/// backend counts as having missed the whole load, so that it never publishes a partial load.
pub(super) fn combine(transaction_id: u64, replies: &[v1::IngestReply]) -> v1::FinishLoadRequest {
    let mut tablets: BTreeMap<u64, v1::TabletWritten> = BTreeMap::new();
    let mut incomplete = BTreeSet::new();
    for written in replies.iter().flat_map(|reply| &reply.tablets) {
        let first = || v1::TabletWritten { rows: 0, bytes: 0, ..written.clone() };
        let all = tablets.entry(written.tablet_id).or_insert_with(first);
        all.rows += written.rows;
        all.bytes += written.bytes;
        let set = |backends: &[u64]| backends.iter().copied().collect::<BTreeSet<u64>>();
        incomplete.extend(set(&all.backend_ids).symmetric_difference(&set(&written.backend_ids)).copied());
    }
    tablets.values_mut().for_each(|tablet| tablet.backend_ids.retain(|backend| !incomplete.contains(backend)));
    v1::FinishLoadRequest {
        transaction_id,
        tablets: tablets.into_values().collect(),
        rows: replies.iter().map(|reply| reply.rows).sum(),
        bytes: replies.iter().map(|reply| reply.bytes).sum(),
        two_phase: false,
    }
}

/// Whether an AUTO_INCREMENT id in one reader's input may equal an id that another reader generated.
pub(super) fn ids_collide(readers: &[&v1::LoadFilesProgress]) -> bool {
    let overlap = |(one, other): (v1::IdSpan, v1::IdSpan)| one.first <= other.last && other.first <= one.last;
    readers.iter().enumerate().any(|(at, one)| {
        readers[..at].iter().any(|other| {
            one.generated_ids.zip(other.supplied_ids).is_some_and(overlap)
                || one.supplied_ids.zip(other.generated_ids).is_some_and(overlap)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supplied_ids_must_avoid_those_that_another_reader_generated() {
        let span = |first, last| Some(v1::IdSpan { first, last });
        let mixed = v1::LoadFilesProgress { generated_ids: span(5, 6), supplied_ids: span(1, 9), ..Default::default() };
        for (supplied_ids, collide) in [(None, false), (span(1, 4), false), (span(1, 5), true), (span(7, 9), false)] {
            let other = v1::LoadFilesProgress { supplied_ids, ..Default::default() };
            assert_eq!([ids_collide(&[&mixed, &other]), ids_collide(&[&other, &mixed])], [collide; 2]);
        }
    }

    /// Runs `divide` on files of these sizes, and returns the sizes grouped by reader and then by clause.
    fn divided(groups: &[&[u64]], readers: usize) -> Vec<Vec<Vec<u64>>> {
        let file = |bytes: &u64| v1::SourceFile { bytes: *bytes, ..Default::default() };
        let group = |sizes: &&[u64]| v1::FileGroup { files: sizes.iter().map(file).collect(), ..Default::default() };
        let sizes = |group: &v1::FileGroup| group.files.iter().map(|file| file.bytes).collect();
        let shares = divide(groups.iter().map(group).collect(), readers);
        shares.iter().map(|share| share.iter().map(sizes).collect()).collect()
    }

    #[test]
    fn shares_have_similar_sizes_and_keep_their_clauses() {
        assert_eq!(divided(&[&[10, 11], &[12, 30]], 2), [vec![vec![10, 11], vec![12]], vec![vec![30]]]);
        assert_eq!(divided(&[&[100, 1, 1, 1, 1]], 3), [[vec![100]], [vec![1, 1, 1]], [vec![1]]]);
        assert!(divided(&[&[]], 4).is_empty());
    }

    #[test]
    fn every_file_is_read_once_and_in_order() {
        for code in 0..4_u64.pow(6) {
            let sizes: Vec<u64> = (0..6).map(|at| [1, 2, 30, 1_000][(code >> (2 * at) & 3) as usize]).collect();
            for readers in 1..=7 {
                let shares = divided(&[&sizes[..2], &sizes[2..]], readers);
                assert!(shares.len() == readers.min(6) && shares.iter().all(|share| !share.is_empty()), "{shares:?}");
                assert_eq!(shares.concat().concat(), sizes);
            }
        }
    }

    #[test]
    fn a_backend_that_missed_one_reader_missed_the_load() {
        let tablet = |tablet_id, rows, backends: &[u64]| v1::TabletWritten {
            tablet_id,
            rows,
            bytes: rows * 10,
            backend_ids: backends.to_vec(),
        };
        let reply = |tablets, rows| v1::IngestReply { tablets, rows, bytes: 0 };
        let first = reply(vec![tablet(7, 1, &[1, 2, 3]), tablet(8, 2, &[2, 3, 4])], 3);
        let second = reply(vec![tablet(7, 4, &[1, 2])], 4);
        for replies in [[first.clone(), second.clone()], [second, first]] {
            let request = combine(9, &replies);
            assert_eq!((request.rows, request.tablets), (7, vec![tablet(7, 5, &[1, 2]), tablet(8, 2, &[2, 4])]));
        }
    }
}
