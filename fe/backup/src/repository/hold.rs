//! ALTER SNAPSHOT: sets or releases a hold, which blocks deletion. All clusters see it, as it is in the repository.

use super::check_writable;
use crate::context::Context;
use crate::log;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::backup_log::kind;
use coffer_fe_meta::error::{Context as _, Error, Result};
use coffer_fe_sql::ast::{AlterSnapshot, Properties};
use coffer_repo::{SnapshotId, SnapshotStatus, layout};

/// ALTER SNAPSHOT. Returns the number of snapshots that it applied to.
pub async fn alter_snapshot(context: &Context, statement: &AlterSnapshot) -> Result<u64> {
    let (label, timestamp) = (statement.label.as_str(), statement.timestamp.as_deref());
    layout::check_label(label)?;
    timestamp.map_or(Ok(()), layout::check_timestamp)?;
    let hold = wants_hold(&statement.properties)?;
    let repository = context.meta.view(|state| state.repository(&statement.repository).cloned())?;
    let name = &repository.name;
    check_writable(&repository)?;
    let open = within("the repository", context.open(&repository)).await?;
    let mut found = within("the repository", open.summaries(vec![label.to_owned()])).await?;
    found.retain(|one| timestamp.is_none_or(|wanted| wanted == one.entry.timestamp));
    // A held snapshot whose `__info` is missing can still be released.
    found.retain(|one| one.entry.status != SnapshotStatus::Incomplete || (one.held && !hold));
    if found.is_empty() {
        let at = timestamp.map(|timestamp| format!(" of {timestamp}")).unwrap_or_default();
        return Err(Error::not_found(format!(
            "Snapshot '{label}'{at} does not exist in repository {name}, or is not complete; see SHOW SNAPSHOT"
        )));
    }
    for one in &found {
        let id = SnapshotId::new(label, &one.entry.timestamp)?;
        let mut entry = log::by_user(if hold { kind::HOLD } else { kind::RELEASE }, name);
        (entry.label, entry.weakens) = (label.to_owned(), !hold);
        entry.database = one.summary.as_ref().map(|summary| summary.database.clone()).unwrap_or_default();
        let changing = Box::pin(within("the repository", open.set_hold(&id, hold)));
        let changed = if one.held == hold {
            changing.await
        } else {
            log::deletion(context, repository.id, &open, &id, entry, changing).await
        };
        changed.context(|| format!("change the hold of snapshot {id} in repository {name}"))?;
        tracing::info!(repository = %name, snapshot = %id, hold, "snapshot hold changed");
    }
    Ok(found.len() as u64)
}

fn wants_hold(properties: &Properties) -> Result<bool> {
    const USAGE: &str = r#"write SET ("hold" = "true") or SET ("hold" = "false")"#;
    if let Some(key) = properties.keys().find(|key| !key.eq_ignore_ascii_case("hold")) {
        return Err(Error::invalid(format!("Unknown snapshot property '{key}'; {USAGE}")));
    }
    let Some(value) = properties.values().next().filter(|_| properties.len() == 1) else {
        return Err(Error::invalid(format!("ALTER SNAPSHOT takes exactly one property; {USAGE}")));
    };
    let hold = value.to_ascii_lowercase().parse::<bool>();
    hold.map_err(|_| Error::invalid(format!("Invalid boolean property hold value: {value}; {USAGE}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hold_is_the_only_property_and_is_boolean() {
        let read = |pairs: &[(&str, &str)]| {
            wants_hold(&pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()).ok()
        };
        assert_eq!(read(&[("Hold", "TRUE")]), Some(true));
        assert_eq!(read(&[("hold", "false")]), Some(false));
        assert_eq!(read(&[]), None);
        assert_eq!(read(&[("hold", "yes")]), None);
        assert_eq!(read(&[("held", "true")]), None);
        assert_eq!(read(&[("hold", "true"), ("HOLD", "false")]), None);
    }
}
