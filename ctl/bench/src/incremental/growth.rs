//! A table that grows 1% between backups: the size of the repository, and the time to restore its last snapshot.

use super::data;
use super::observe::{self, usage};
use super::stage::{BASELINE, CHAIN, Stage, TABLE};
use crate::common::Target;
use crate::report;
use crate::restic::{RESTIC, Restic};
use crate::timing;
use coffer_ctl::client::progress;
use coffer_stdx::Result;

pub(super) const FULL_LABEL: &str = "full_final";

pub(super) async fn measure(stage: &mut Stage<'_>, restic: Option<&Restic<'_>>) -> Result<()> {
    let args = stage.args;
    let (backups, loads) = (args.growth_backups, args.growth_loads);
    progress::chapter(&format!("growth: {backups} backups, 1% more in {loads} loads between them, 3 replicas"));
    let mut rows = data::create_filled(stage, "DUPLICATE", args.growth_size).await?;
    for number in 1..=backups {
        if number > 1 {
            let per_load = rows.div_ceil(100 * loads);
            for _ in 0..loads {
                data::append(stage, 1, per_load).await?;
            }
            rows += per_load * loads;
        }
        stage.incremental(&format!("run_{number}")).await?;
        if let Some(restic) = restic {
            restic.backup_current().await?;
        }
    }
    stage.full(FULL_LABEL).await?;
    let (chain, full) = (usage(stage, CHAIN).await?.bytes, usage(stage, BASELINE).await?.bytes);
    observe::print_compactions(stage).await?;
    report::size("full backup of the final state", full);
    report::size("repository", chain);
    if restic.is_some() {
        report::relative_size("restic's repository", usage(stage, RESTIC).await?.bytes, full);
    }
    report::target("repository / full backup", report::ratio(chain, full), Target::AtMost(1.15));
    restores(stage, &format!("run_{backups}")).await?;
    if let Some(restic) = restic {
        let mut rounds = Vec::new();
        for _ in 0..args.rounds {
            rounds.push(restic.restore().await?);
        }
        report::times("restic restore (one replica, not synced)", &timing::unsynced(&rounds));
        report::times("restic restore (one replica, synced)", &timing::synced(&rounds));
    }
    Ok(())
}

/// Compares restores of the incremental snapshot `label` and of the full snapshot [`FULL_LABEL`].
pub(super) async fn restores(stage: &mut Stage<'_>, label: &str) -> Result<()> {
    let fingerprint = stage.fingerprint(TABLE).await?;
    let rounds = stage.args.rounds;
    let (mut incremental, mut full) = (Vec::new(), Vec::new());
    let mut turns = [(CHAIN, label, &mut incremental), (BASELINE, FULL_LABEL, &mut full)];
    for round in 1..=rounds {
        let expected = (round == rounds).then_some(&fingerprint);
        for (repository, label, times) in &mut turns {
            times.push(stage.restore(repository, label, expected).await?);
        }
        turns.reverse();
    }
    report::times("RESTORE of the last incremental snapshot", &incremental);
    report::times("RESTORE of the full snapshot", &full);
    report::figure("rows restored from each, with the table's checksum", fingerprint.get("n"));
    report::target("restore time, incremental / full", report::time_ratio(&incremental, &full), Target::AtMost(1.25));
    Ok(())
}
