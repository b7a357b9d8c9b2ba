//! Released functions that choose among snapshots without the archive. RESTORE does not call them; it uses `point`.

use super::choose::{Choice, check_not_future, check_unreadable, named, none_found, partial_warning};
use super::own_history::{Wanted, identify};
use crate::dating::Dating;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_repo::Listed;
use coffer_repo::points::RecoveryPoints;
use std::collections::{BTreeMap, BTreeSet};

/// Chooses this cluster's newest snapshot or, if it has none, that of the only other cluster. Fails if the choice is
/// ambiguous.
pub fn choose(state: &State, mut all: Vec<Listed>, wanted: Wanted<'_>, now_ms: u64) -> Result<Choice> {
    let (points, mut warnings) = (RecoveryPoints::of_snapshots(&all), Vec::new());
    if let Some(best) = identify(state, &points, wanted, &BTreeMap::new(), &mut warnings)? {
        all.retain(|one| one.summary.as_ref().is_none_or(|summary| summary.cluster_id == best.cluster_id));
    }
    if wanted.until_ms.is_none() {
        check_dates(&all, wanted.database, now_ms)?;
    }
    let mut choice = newest(&all, wanted.database, wanted.until_ms, &wanted.repository.name)?;
    choice.warnings.extend(warnings);
    Ok(choice)
}

/// The newest complete snapshot of `database` that has data and was taken at or before `until_ms`. Fails if an
/// unreadable snapshot might be the right one, since only its `__info` names its database.
pub fn newest(all: &[Listed], database: &str, until_ms: Option<u64>, repository: &str) -> Result<Choice> {
    let points = RecoveryPoints::of_snapshots(all);
    let candidates = named(&points, database, until_ms);
    let Some(best) = candidates.first() else { return Err(none_found(all, &points, database, until_ms, repository)) };
    let mut warnings = Vec::from_iter(partial_warning(best, candidates.iter().copied().find(|one| !one.partial)));
    let clusters: BTreeSet<&str> = named(&points, database, None).iter().map(|one| one.cluster_id.as_str()).collect();
    if clusters.len() > 1 {
        warnings.push(format!(
            "repository {repository} has snapshots of a database '{database}' from {} clusters. The chosen one, {}, is from \
             cluster {}; use RESTORE SNAPSHOT to choose another",
            clusters.len(), best.snapshot, best.cluster_id
        ));
    }
    warnings.extend(check_unreadable(all, Some(best), database, until_ms)?);
    Ok(Choice { id: best.snapshot.clone(), warnings })
}

/// Fails if a snapshot of `database` is dated in the future, because the dates then cannot identify the newest one.
pub fn check_dates(all: &[Listed], database: &str, now_ms: u64) -> Result<()> {
    check_not_future(named(&RecoveryPoints::of_snapshots(all), database, None), Dating::at(&State::default(), now_ms))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{good, unread, with};
    use super::*;
    use coffer_fe_meta::catalog::clock::MAX_SKEW_MS;
    use coffer_repo::Content;
    use coffer_repo::SnapshotStatus::{Complete, Contested, Incomplete};

    /// The chosen label, or the error.
    fn chosen(all: &[Listed], until_ms: Option<u64>) -> String {
        newest(all, "d", until_ms, "r").map_or_else(|error| error.to_string(), |choice| choice.id.label().to_owned())
    }

    #[test]
    fn a_snapshot_from_the_future_makes_the_newest_one_uncertain() {
        let all = [good("now", 1_000), good("future", 2 * MAX_SKEW_MS)];
        assert!(check_dates(&all, "d", 1_000).unwrap_err().message().contains("'future'"));
        assert!(check_dates(&all, "d", MAX_SKEW_MS).is_ok() && check_dates(&all, "other", 1_000).is_ok());
    }

    #[test]
    fn the_newest_snapshot_with_data_up_to_the_time_is_chosen() {
        let all = [
            good("a", 5_700),
            good("b", 5_200),
            good("c", 1_000),
            with("schema", 6_000, |one| one.content = Content::MetadataOnly),
            with("other", 7_000, |one| one.database = "D".to_owned()),
        ];
        for (until, label) in [(None, "a"), (Some(5_700), "a"), (Some(5_699), "b"), (Some(5_199), "c")] {
            assert_eq!(chosen(&all, until), label, "{until:?}");
        }
        assert!(newest(&all, "d", None, "r").unwrap().warnings.is_empty());
        assert!(chosen(&all, Some(999)).contains("the oldest is 'c'"));
        assert!(chosen(&all[3..], None).contains("metadata_only"));
        assert!(chosen(&all[4..], None).contains("no snapshot of database 'd'"));
    }

    #[test]
    fn an_unreadable_snapshot_matters_only_if_it_might_be_the_right_one() {
        for status in [Complete, Contested] {
            let all = [unread("bad", 3_000, status), good("old", 1_000), good("tie", 3_500), good("new", 5_000)];
            assert_eq!(chosen(&all, None), "new");
            assert_eq!(chosen(&all, Some(2_999)), "old");
            assert!(chosen(&all, Some(3_000)).contains("readable match is 'old'"));
            assert!(chosen(&all, Some(4_999)).contains("readable match is 'tie'"));
            assert!(chosen(&all[..1], None).contains("'bad' of 1970-01-01-00-00-03 might be"));
        }
    }

    #[test]
    fn other_clusters_and_incomplete_snapshots_give_warnings() {
        let foreign = with("b", 2_000, |one| one.cluster_id = "two".to_owned());
        let choice = newest(&[good("a", 1_000), foreign, unread("c", 3_000, Incomplete)], "d", None, "r").unwrap();
        assert!(choice.warnings[0].contains("is from cluster two"), "{choice:?}");
        assert!(choice.warnings[1].contains("such as 'c'"), "{choice:?}");
    }
}
