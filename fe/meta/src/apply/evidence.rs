//! Records damage and wrong rows that no job of this cluster has found, and when each database's backups were last read back.

use super::{drill_outcome, job_condition};
use crate::command::EvidenceChange;
use crate::state::State;

pub(super) fn change(state: &mut State, change: &EvidenceChange, now_ms: u64) {
    match change {
        EvidenceChange::Damage { repository, found } => {
            if job_condition::remembers_damage(state, *repository) {
                job_condition::note_damage(state, *repository, found, &[]);
            }
        }
        EvidenceChange::Intact { repository, withdrawn } => {
            job_condition::note_damage(state, *repository, &[], withdrawn)
        }
        EvidenceChange::ReadBack(databases) => {
            for db in databases {
                state.resilience.read_back.insert(*db, now_ms);
            }
            state.resilience.read_back.retain(|db, _| state.databases.contains_key(db));
        }
        EvidenceChange::WrongRows { cluster_id, db, .. } if *cluster_id != state.cluster_id => {
            state.resilience.add_source_with_wrong_rows(cluster_id, db.0);
        }
        EvidenceChange::WrongRows { repository, db, label, timestamp, .. } => {
            if !state.may_have_wrong_rows(*db, label, timestamp) {
                drill_outcome::recover_finding(state, *db, *repository, label, now_ms);
            }
        }
    }
}
