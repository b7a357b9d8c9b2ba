//! Activates a new feature version once every frontend supports it.
//!
//! The leader polls the other frontends for their [`feature_version`] until its own is active. It waits for unreachable
//! ones, which may run an older release. A frontend that has not joined yet reports its version when it joins.

use crate::core::Core;
use crate::handle::Meta;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::{feature_version, limits};
use coffer_stdx::shutdown::Shutdown;
use futures::future::join_all;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Until `shutdown`, and while this frontend leads, activates a newer feature version once all frontends support it.
pub async fn supervise(meta: Meta, shutdown: Shutdown) {
    let Some((core, _)) = meta.core() else { return };
    meta.while_leading(&shutdown, || run(&meta, core)).await;
}

async fn run(meta: &Meta, core: &Core) {
    let mut told = None;
    while meta.view(|state| state.rules) < feature_version::KNOWN {
        if let Err(error) = raise(meta, core).await
            && told.as_ref() != Some(&error)
        {
            tracing::info!(%error, "the metadata version cannot be raised yet");
            told = Some(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn raise(meta: &Meta, core: &Core) -> Result<()> {
    let own = meta.node_id();
    let others = meta.view(|state| {
        let others = state.frontends.values().filter(|frontend| frontend.id != own && frontend.token.is_some());
        others.map(coffer_fe_meta::catalog::cluster::Frontend::address).collect::<Vec<_>>()
    });
    let asked = others.iter().map(|address| core.peers.status(address, limits::STATUS_TIMEOUT));
    let answers = join_all(asked).await.into_iter().collect::<Result<Vec<_>>>()?;
    if let Some(rules) = next_version(meta.view(|state| state.rules), answers.iter().map(|answer| answer.rules)) {
        meta.propose(Command::UseRules { rules }).await?;
        tracing::info!(rules, "raised the metadata version, which all frontends now support");
    }
    Ok(())
}

/// The highest feature version that all frontends support, if it is above the active version `now`.
fn next_version(now: u32, others: impl Iterator<Item = u32>) -> Option<u32> {
    Some(others.fold(feature_version::KNOWN, u32::min)).filter(|all| *all > now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_frontend_decides() {
        assert_eq!(next_version(0, [].into_iter()), Some(feature_version::KNOWN));
        assert_eq!(
            next_version(0, [feature_version::KNOWN + 1, feature_version::KNOWN].into_iter()),
            Some(feature_version::KNOWN)
        );
        assert_eq!(next_version(0, [feature_version::KNOWN, 0].into_iter()), None);
        assert_eq!(next_version(feature_version::KNOWN, [feature_version::KNOWN + 1].into_iter()), None);
    }
}
