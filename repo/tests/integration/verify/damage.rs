//! Seeded damage to every kind of object: a full verification reports it and its impact, and packs are repaired.

use crate::verify::fixture::{Fixture, Objects, Replica, everything, run_job, store_of};
use coffer_repo::verify::Report;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

const KINDS: [&str; 7] = ["__repo_info", "/keys/", "/packs/", ".4294967295.", "__manifest_", "__meta_", "__info_"];
const GUARD: &str = KINDS[3];

fn kind_of(path: &str) -> &'static str {
    KINDS.into_iter().find(|kind| path.contains(kind)).unwrap()
}

/// Damages a copy of `intact`. Returns the copy, the kind of damage and the changed paths.
fn mutate(intact: &Objects, random: &mut StdRng) -> (Objects, &'static str, Vec<String>) {
    // Packs are chosen more often, because they have the most ways to break.
    let kinds = intact.keys().map(|path| kind_of(path)).collect::<BTreeSet<_>>().into_iter().chain(["/packs/"; 4]);
    let kind = kinds.choose(random).unwrap();
    let (path, bytes) = intact.iter().filter(|(path, _)| kind_of(path) == kind).choose(random).unwrap();
    let at = match random.random_range(0..3) {
        0 => random.random_range(0..bytes.len().min(16)),
        1 => random.random_range(bytes.len().saturating_sub(170)..bytes.len()),
        _ => random.random_range(0..bytes.len()),
    };
    let (mut objects, mut changed) = (intact.clone(), vec![path.clone()]);
    let way = match random.random_range(0..4) {
        // Never remove the dummy part of `protect::guard`: it is optional, so its absence is not damage.
        0 if kind != GUARD => objects.remove(path).map(|_| "removal"),
        1 => objects.insert(path.clone(), bytes.slice(..at)).map(|_| "truncation"),
        2 => {
            let others = intact.iter().filter(|(_, other)| *other != bytes);
            let alike = others.clone().filter(|(other, _)| kind_of(other) == kind).choose(random);
            let (other, other_bytes) = alike.filter(|_| random.random()).or_else(|| others.choose(random)).unwrap();
            objects.extend([(path.clone(), other_bytes.clone()), (other.clone(), bytes.clone())]);
            changed.push(other.clone());
            Some("swap")
        }
        _ => {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 1 << random.random_range(0..8);
            objects.insert(path.clone(), flipped.into()).map(|_| "flip")
        }
    };
    (objects, way.unwrap(), changed)
}

/// Whether the report names `path`. A removed `__info_` or key object matches by prefix, because its hash is unknown.
fn names(report: &Report, path: &str) -> bool {
    report.findings.iter().any(|finding| path.starts_with(finding.object.trim_end_matches('*')))
}

async fn try_seed(fixture: &Fixture, seed: u64, tried: &mut BTreeMap<(&'static str, &'static str), u32>) {
    let (objects, way, changed) = mutate(&fixture.objects, &mut StdRng::seed_from_u64(seed));
    *tried.entry((kind_of(&changed[0]), way)).or_default() += 1;
    let context = format!("seed {seed}: {way} of {changed:?}");
    let repository = match fixture.open(store_of(&objects).await).await {
        Ok(repository) => repository,
        Err(error) => {
            let is_named = |path: &String| kind_of(path) == "__repo_info" && error.message().contains(path);
            return assert!(changed.iter().any(is_named), "{context}: {error}");
        }
    };
    let report = repository.verify(&everything(), &()).await.unwrap_or_else(|error| panic!("{context}: {error}"));
    // Of two damaged objects, one may be reachable only through the other.
    let is_nested = changed.len() == 2 && changed.iter().any(|path| matches!(kind_of(path), "__info_" | "__manifest_"));
    let named = changed.iter().filter(|path| names(&report, path)).count();
    assert!(named == changed.len() || (is_nested && named == 1), "{context}: {report:#?}");
    assert_eq!(report.damaged_objects, named as u64, "{context}: {report:#?}");

    let lost = fixture.unrestorable(&repository).await;
    for (label, partition) in &lost {
        // If `__info_` is damaged, the finding cannot name the snapshot's partitions.
        let covers = |finding: &&coffer_repo::verify::Finding| {
            finding.snapshots.contains(label)
                && (finding.partitions.contains(partition) || finding.object.contains("__info_"))
        };
        assert!(report.findings.iter().any(|finding| covers(&finding)), "{context}: {label} {partition}: {report:#?}");
    }
    for partition in report.findings.iter().flat_map(|finding| &finding.partitions) {
        assert!(lost.iter().any(|(_, lost)| lost == partition), "{context}: {partition} restores: {report:#?}");
    }

    if changed.iter().all(|path| kind_of(path) == "/packs/") {
        let replica = Replica { repository: &repository, sources: &fixture.sources };
        assert_eq!(run_job(&repository, &everything(), &replica).await.unwrap().findings, [], "{context}");
        assert!(fixture.unrestorable(&repository).await.is_empty(), "{context}");
    }
}

async fn try_seeds(encrypted: bool) {
    let (fixture, mut tried) = (Fixture::new(encrypted).await, BTreeMap::new());
    let intact = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    let report = intact.verify(&everything(), &()).await.unwrap();
    assert_eq!((report.findings, report.snapshots, report.checked_packs), (vec![], 3, 3));
    let seeds = coffer_stdx::testing::seeds(1_000);
    let is_complete = seeds.end - seeds.start >= 1_000;
    for seed in seeds {
        try_seed(&fixture, seed, &mut tried).await;
    }
    let kinds = KINDS.len() - usize::from(!encrypted);
    assert!(!is_complete || tried.len() == kinds * 4 - 1, "{tried:?}");
}

#[tokio::test]
async fn all_damage_to_a_plain_repository_is_named() {
    try_seeds(false).await;
}

#[tokio::test]
async fn all_damage_to_an_encrypted_repository_is_named() {
    try_seeds(true).await;
}
