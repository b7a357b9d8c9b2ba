//! `native repair`: refills a vault from a native repository or from another vault.

use super::meter::Meter;
use super::open;
use super::vault::{Catalog, Donor, Repair};
use crate::cli::{NativeRepairArgs, VerifyMode};
use crate::repository::{self, Outcome};
use coffer_repo::Repository;
use coffer_repo::verify::Report;
use coffer_stdx::Result;
use std::collections::BTreeSet;

pub(super) async fn run(args: &NativeRepairArgs) -> Result<Outcome> {
    let (vault, from, meter) = (repository::open_locking(&args.at).await?, args.from.with(&args.at), Meter::new());
    let catalog = Catalog::read(&vault).await?;
    let positions = if args.mode == VerifyMode::Full { 0..=u64::MAX } else { Repair::ONLY_SUSPECTS };
    let mut report = if repository::exists(&from).await? {
        let other = repository::open(&from).await?;
        let theirs = Catalog::read(&other).await?;
        let repair = || Repair::new(&vault, &catalog, Donor::Vault(&other, &theirs), &meter);
        let mut report = repair().run(positions).await?;
        if copy_metadata(&other, &theirs, &vault, &mut report).await? {
            // The files that only an unreadable manifest named have not been read yet.
            let Report { damaged_objects, findings, damaged_snapshots, warnings, .. } =
                repair().run(0..=u64::MAX).await?;
            report = Report {
                damaged_objects,
                findings,
                damaged_snapshots,
                warnings: [report.warnings, warnings].concat(),
                ..report
            };
        }
        report
    } else {
        let source = open::source(&from, false, meter.clone()).await?;
        Repair::new(&vault, &catalog, Donor::Source(&source), &meter).run(positions).await?
    };
    if report.is_unrecorded() && report.damaged_objects > 0 {
        report.warnings.push(
            "later runs will not know of this damage; make room in the vault, and repeat this command".to_owned(),
        );
    }
    Ok(repository::verification_outcome(&vault, &report, args.mode))
}

/// Copies the snapshots that are still damaged, which replaces their infos and manifests. Returns whether `from` has any.
async fn copy_metadata(from: &Repository, theirs: &Catalog, vault: &Repository, report: &mut Report) -> Result<bool> {
    let mut labels = BTreeSet::from_iter(report.findings.iter().flat_map(|found| found.snapshots.clone()));
    labels.retain(|label| theirs.stored.iter().any(|one| one.id.label() == label));
    if labels.is_empty() {
        return Ok(false);
    }
    for entry in repository::copy_labels(from, vault, &Vec::from_iter(labels), false).await?.entries {
        report.warnings.push(match entry.error {
            Some(error) => format!("cannot copy snapshot {} from the other vault: {error}", entry.label),
            None => format!("copied snapshot {} from the other vault", entry.label),
        });
    }
    Ok(true)
}
