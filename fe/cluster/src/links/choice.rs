//! Chooses coordinators and leaders by their links. Pure.

use super::nodes::{FaultsByNode, Nodes};
use std::collections::{BTreeMap, BTreeSet};

/// The penalty for reaching none of the backends, or for being reached by none of the other frontends.
const CLUSTER_PENALTY: usize = 4_000;
/// The penalty for reaching no broker of a group.
const BROKER_PENALTY: usize = 1_500;
/// The difference in penalty that is worth a handover: a quarter of the backends, or two thirds of a group of brokers.
const CLEARLY_BETTER: usize = 1_000;

/// The `live` backends that should not coordinate loads. Of a bad link's two ends, the one with more bad links is to
/// blame, or both if they have equally many.
pub(crate) fn poor_coordinators<'a>(
    faults: &'a FaultsByNode,
    live: &BTreeSet<&str>,
    leader: &str,
) -> BTreeSet<&'a str> {
    let counts = |node: &str| node == leader || live.contains(node);
    let pairs = faults
        .iter()
        .flat_map(|(from, faults)| faults.keys().map(move |to| [from.min(to).as_str(), from.max(to).as_str()]));
    let pairs: BTreeSet<[&str; 2]> = pairs.filter(|pair| pair.iter().all(|node| counts(node))).collect();
    let mut bad_links: BTreeMap<&str, usize> = BTreeMap::new();
    for node in pairs.iter().flatten().filter(|node| **node != leader) {
        *bad_links.entry(node).or_default() += 1;
    }
    let ends = pairs.iter().flat_map(|[one, other]| [(*one, *other), (*other, *one)]);
    ends.filter(|(one, other)| bad_links.get(one) >= bad_links.get(other)).map(|(one, _)| one).collect()
}

/// How poorly a frontend is connected. It does not depend on who leads, so that handovers cannot go round in a circle.
fn penalty(nodes: &Nodes, survey: &FaultsByNode, frontend: &str) -> usize {
    let fails = |from: &str, to: &str| survey.get(from).map(|faults| faults.contains_key(to));
    let misses = |node: &&String| fails(frontend, node) == Some(true);
    let share = |penalty: usize, bad: usize, all: usize| penalty * bad / all.max(1);
    let others = nodes.frontends.iter().filter(|other| *other != frontend);
    let cannot_call = others.clone().filter(|other| fails(other, frontend).unwrap_or_else(|| misses(other)));
    let backends = nodes.backends.iter().filter(|backend| misses(backend) || fails(backend, frontend) == Some(true));
    let brokers =
        nodes.broker_groups.iter().map(|group| share(BROKER_PENALTY, group.iter().filter(misses).count(), group.len()));
    share(CLUSTER_PENALTY, cannot_call.count(), others.count())
        + share(CLUSTER_PENALTY, backends.count(), nodes.backends.len())
        + brokers.sum::<usize>()
}

/// Whether a voter has answered the survey, and can call a majority that can call it too.
pub(crate) fn is_electable(survey: &FaultsByNode, voters: &[&str], candidate: &str) -> bool {
    let fails = |from: &str, to: &str| survey.get(from).is_some_and(|faults| faults.contains_key(to));
    let votes = voters.iter().filter(|voter| !fails(candidate, voter) && !fails(voter, candidate)).count();
    survey.contains_key(candidate) && votes > voters.len() / 2
}

/// The first of the best connected candidates.
pub(crate) fn best<'a>(
    nodes: &Nodes,
    survey: &FaultsByNode,
    candidates: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    candidates.min_by_key(|candidate| penalty(nodes, survey, candidate))
}

pub(crate) fn is_clearly_better(nodes: &Nodes, survey: &FaultsByNode, candidate: &str, leader: &str) -> bool {
    penalty(nodes, survey, candidate) + CLEARLY_BETTER <= penalty(nodes, survey, leader)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::links::{Cause, Fault};

    /// "A>12" says that A reaches neither 1 nor 2. Frontends are capitals, backends digits, and x and y brokers.
    fn faults(text: &str) -> FaultsByNode {
        let of = |to: &str| to.chars().map(|to| (to.to_string(), Fault::new(Cause::Connection, ""))).collect();
        text.split(' ').filter_map(|part| part.split_once('>')).map(|(from, to)| (from.to_owned(), of(to))).collect()
    }

    fn successor(text: &str, leader: &str) -> Option<&'static str> {
        let set = |names: &str| names.chars().map(String::from).collect();
        let (survey, voters) = (faults(text), ["A", "B", "C"]);
        let nodes = Nodes { frontends: set("ABC"), backends: set("12345"), broker_groups: vec![set("xy")] };
        let candidates = voters.into_iter().filter(|voter| is_electable(&survey, &voters, voter));
        best(&nodes, &survey, candidates).filter(|best| is_clearly_better(&nodes, &survey, best, leader))
    }

    #[test]
    fn the_end_with_more_bad_links_does_not_coordinate() {
        let live = ["1", "2", "3"].into();
        for (text, avoided) in
            [("", ""), ("1>23", "1"), ("2>1 3>1", "1"), ("1>2 2>1", "12"), ("A>12 3>A", "123"), ("1>4xB B>2", "")]
        {
            assert_eq!(String::from_iter(poor_coordinators(&faults(text), &live, "A")), avoided, "{text}");
        }
    }

    #[test]
    fn the_leader_hands_over_once_to_a_clearly_better_follower() {
        for (text, expected) in [
            ("A>12345 B>1 C>", Some("C")),
            ("A>xy B> C>", Some("B")),
            ("A> B>A C>A", Some("B")),
            ("A> B> C> 1>A 2>A", Some("B")),
            ("A>B C>", Some("C")),
            ("A>12345 B>xy C>xy", Some("B")),
            ("A>1 B> C>", None),
            ("A>x B> C>", None),
            ("A>12345xy B>12345xy C>12345xy", None),
            ("A>12 B>34 C>15", None),
            ("A> B> C> 1>ABC 2>ABC", None),
            // C is dead, and B could not ask for A's vote.
            ("A>C B>AC", None),
            // The followers are of an older release.
            ("A>12345", None),
        ] {
            assert_eq!(successor(text, "A"), expected, "{text}");
            assert_eq!(expected.and_then(|next| successor(text, next)), None, "{text}");
        }
    }
}
