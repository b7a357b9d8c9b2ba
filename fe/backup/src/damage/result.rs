//! Truncates a verification's report to fit the job record.

use coffer_fe_meta::catalog::verify::{DamagedObject, VerifyResult};
use coffer_repo::verify::{Finding, Report};

/// Maximum total text in the descriptions of damaged objects.
const MAX_TEXT_BYTES: usize = 256 << 10;
/// Maximum snapshots, and maximum partitions, named per object.
const MAX_NAMES: usize = 200;

pub(crate) fn of(report: Report, repaired_packs: u64) -> VerifyResult {
    let mut bytes = 0;
    let fits = |object: &DamagedObject| {
        let names = object.snapshots.iter().chain(&object.partitions);
        bytes += names.chain([&object.object, &object.problem]).map(String::len).sum::<usize>();
        bytes <= MAX_TEXT_BYTES
    };
    VerifyResult {
        snapshots: report.snapshots,
        packs: report.checked_packs,
        bytes: report.checked_bytes,
        damaged_objects: report.damaged_objects,
        damage: report.findings.into_iter().map(describe).take_while(fits).collect(),
        repaired_packs,
        damaged_snapshots: report.damaged_snapshots,
        warnings: report.warnings,
    }
}

fn describe(finding: Finding) -> DamagedObject {
    DamagedObject {
        truncated: finding.truncated || finding.snapshots.len().max(finding.partitions.len()) > MAX_NAMES,
        object: finding.object,
        problem: finding.problem,
        snapshots: finding.snapshots.into_iter().take(MAX_NAMES).collect(),
        partitions: finding.partitions.into_iter().take(MAX_NAMES).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_report_is_cut_but_counted() {
        let partitions = (0..1_000).map(|number| format!("shop.orders.p{number}")).collect();
        let finding = Finding { object: "pack".to_owned(), partitions, ..Finding::default() };
        let result = of(Report { damaged_objects: 500, findings: vec![finding; 500], ..Report::default() }, 0);
        assert!(result.damaged_objects == 500 && (1..500).contains(&result.damage.len()));
        assert!(result.damage[0].truncated && result.damage[0].partitions.len() == MAX_NAMES);
    }
}
