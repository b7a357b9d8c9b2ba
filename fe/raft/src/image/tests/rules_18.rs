//! The golden image of feature version 18: damage in a READ ONLY repository.

use super::*;
use coffer_fe_meta::catalog::verify::UnrecordedDamage;
use coffer_fe_meta::command::{EvidenceChange, Extension};

fn sample_with_damage(rules: u32) -> State {
    let mut state = State { rules, ..sample() };
    let repository = state.backups.values().next().unwrap().repository;
    state.repositories.get_mut(&repository).unwrap().read_only = true;
    let found = vec![UnrecordedDamage { pack: None, labels: vec!["rotten".into()], timestamp: "2026".into() }];
    apply(&mut state, &Extension::Evidence(EvidenceChange::Damage { repository, found }).at(300))
        .into_result()
        .unwrap();
    state
}

fn remembers(state: &State) -> bool {
    state.unrecorded_damage.values().flatten().any(|one| one.labels == ["rotten"])
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-rules-18.bin");

#[test]
fn images_of_rules_18_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    assert!(remembers(&state) && !remembers(&sample_with_damage(feature_version::CLAIMS)));
    assert_eq!(state, sample_with_damage(feature_version::READ_ONLY_DAMAGE));
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_with_damage(feature_version::READ_ONLY_DAMAGE)).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
