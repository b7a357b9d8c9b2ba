//! Copies users, roles and grants through a global snapshot, which is dropped afterwards because it holds password hashes.

use super::plan::Request;
use super::side::Cluster;
use crate::screen;
use coffer_stdx::Result;

/// Copies the accounts, and returns a message for each one that was not copied, or that one of the target's hides.
pub(super) async fn copy(
    source: &mut Cluster,
    target: &mut Cluster,
    request: &Request,
    label: &str,
) -> Result<Vec<String>> {
    let repository = &request.repository;
    if source.snapshot(repository, label).await?.is_some() {
        source.drop_snapshot(repository, label).await?;
    }
    source.start_backup(&request.database, &format!("BACKUP GLOBAL SNAPSHOT `{label}` TO `{repository}`"), &[]).await?;
    let restore = format!(
        "RESTORE GLOBAL SNAPSHOT `{label}` FROM `{}` PROPERTIES (\"content\" = \"accounts\")",
        request.to_repository
    );
    let restored = target.query(&restore).await;
    if let Err(error) = source.drop_snapshot(repository, label).await {
        screen::stderr_line(&format!("warning: snapshot {label} stays in the repository: {error}"));
    }
    let rows = restored?;
    let not_copied = rows.iter().filter_map(|row| {
        let why = match row.get("Action") {
            "KEEP" => "the target keeps its own, which has another password or other privileges",
            "SKIP" | "WARNING" => row.get("Detail"),
            _ => return None,
        };
        Some(format!("{} {}: {why}", row.get("Type").to_ascii_lowercase(), row.get("Name")))
    });
    Ok(not_copied.collect())
}
