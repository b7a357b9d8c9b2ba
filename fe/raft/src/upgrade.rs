//! New rules for the log come into force when the last frontend knows them.
//!
//! The leader asks all others which [`feature_version`] they know, until those that it knows itself hold. One that does not answer may
//! be of an earlier build, and is waited for. One that has not joined yet says what it knows when it does.

use crate::core::Core;
use crate::handle::Meta;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::feature_version;
use coffer_fe_meta::limits;
use coffer_stdx::shutdown::Shutdown;
use futures::future::join_all;
use std::time::Duration;

/// Between two rounds of questions.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Raise the rules when all frontends know newer ones, while this one leads, until `shutdown`.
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
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn raise(meta: &Meta, core: &Core) -> Result<()> {
    let own = meta.node_id();
    let others = meta.view(|state| {
        let others = state.frontends.values().filter(|frontend| frontend.id != own && frontend.token.is_some());
        others.map(coffer_fe_meta::catalog::cluster::Frontend::address).collect::<Vec<_>>()
    });
    let asked = others.iter().map(|address| core.peers.status(address, limits::STATUS_WITHIN));
    let answers = join_all(asked).await.into_iter().collect::<Result<Vec<_>>>()?;
    if let Some(rules) = raised(meta.view(|state| state.rules), answers.iter().map(|answer| answer.rules)) {
        meta.propose(Command::UseRules { rules }).await?;
        tracing::info!(rules, "raised the metadata version, which all frontends now support");
    }
    Ok(())
}

/// What all know, this build included, when that is more than what holds.
fn raised(now: u32, others: impl Iterator<Item = u32>) -> Option<u32> {
    Some(others.fold(feature_version::KNOWN, u32::min)).filter(|all| *all > now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_frontend_decides() {
        assert_eq!(raised(0, [].into_iter()), Some(feature_version::KNOWN));
        assert_eq!(
            raised(0, [feature_version::KNOWN + 1, feature_version::KNOWN].into_iter()),
            Some(feature_version::KNOWN)
        );
        assert_eq!(raised(0, [feature_version::KNOWN, 0].into_iter()), None);
        assert_eq!(raised(feature_version::KNOWN, [feature_version::KNOWN + 1].into_iter()), None);
    }
}
