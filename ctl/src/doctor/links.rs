//! Assesses the rows of SHOW PROC "/links". No I/O.

use super::finding::{Finding, Listed};
use crate::sql::Row;

const MAX_FINDINGS: usize = 20;

/// Links to a node that no frontend reaches are left out, because the node has its own finding.
pub(crate) fn judge(links: &[Row]) -> Vec<Finding> {
    let mut failing = links.iter().filter(|row| !row.get("ReachedBy").is_empty() || row.get("ToRole") == "repository");
    let mut findings: Vec<Finding> = failing.by_ref().take(MAX_FINDINGS).map(link).collect();
    if let more @ 1.. = failing.count() {
        findings.push(Finding::problem(
            "links",
            "other links",
            format!("{more} more fail"),
            "see SHOW PROC \"/links\"",
        ));
    }
    findings
}

fn link(row: &Row) -> Finding {
    let about = format!("{} {} to {} {}", row.get("FromRole"), row.get("From"), row.get("ToRole"), row.get("To"));
    let advice = match row.get("Cause") {
        "NAME" => "check the name servers of the first host",
        "LARGE_PACKETS" | "STALLED" => {
            "check that the MTU is the same along the path between the two, and that ICMP passes"
        }
        "STORAGE" => "check the storage, and the routes and firewalls between the two",
        _ => "both are running; check the routes, firewalls and MTU between them",
    };
    let level = if row.get("Cause") == "STALLED" { Finding::warning } else { Finding::problem };
    level("links", &about, format!("failing for {} s: {}", row.get("Seconds"), row.get("Detail")), advice)
        .listed(if row.get("ToRole") == "repository" { Listed::AsOutage } else { Listed::No })
}

/// The finding for a node that counts as down only because of a link.
pub(crate) fn cut_off(links: &[Row], about: &str, address: &str) -> Option<Finding> {
    let is_evidence =
        |row: &&Row| row.get("FromRole") == "frontend" && row.get("To") == address && !row.get("ReachedBy").is_empty();
    let found = format!("counts as down, but answers frontend {}", links.iter().find(is_evidence)?.get("ReachedBy"));
    Some(Finding::problem("nodes", about, found, "keep the node, and repair the links that SHOW PROC \"/links\" lists"))
}
