//! DISMISS MISDATED MARKERS: lets restores choose the backups again that were marked although their dates are right.

use crate::context::Context;
use crate::repository::points::{self, READ_TIMEOUT};
use coffer_fe_cluster::repositories::within_more;
use coffer_repo::view::Scope;
use coffer_stdx::{Error, Result};
use futures::FutureExt;

/// Returns the number of dismissed markers, and a warning if points stay misdated.
pub async fn dismiss(context: &Context, name: &str, label: Option<&str>) -> Result<(u64, Option<String>)> {
    let repository = context.meta.view(|state| state.repository(name).cloned())?;
    if repository.read_only {
        return Err(Error::invalid(format!(
            "Cannot dismiss markers: repository {name} is READ ONLY; use a cluster that writes to it. If it is a \
             copy, dismiss them in the original and copy again"
        )));
    }
    // The listing stores the markers that are due, which would otherwise appear afterwards.
    let (listing, findings) = points::read(context, &repository, &Scope::ALL).boxed().await?;
    if let Some(error) = listing.record(context, findings).await?.unstored {
        return Err(Error::new(error.kind(), format!("Cannot dismiss markers in repository {name}: {error}")));
    }
    let count = within_more("the repository", READ_TIMEOUT, listing.open.dismiss_markers(label).boxed()).await?;
    if let Some(label) =
        label.filter(|label| count == 0 && listing.snapshots.iter().all(|one| one.entry.label != *label))
    {
        return Err(Error::not_found(format!("Repository {name} has no snapshot {label}; see SHOW RECOVERY POINTS")));
    }
    let mut points = points::list(context, &repository, None).boxed().await?.points;
    // That listing may have marked the same backups for a later correction.
    if within_more("the repository", READ_TIMEOUT, listing.open.dismiss_markers(label).boxed()).await? > 0 {
        points = points::list(context, &repository, None).boxed().await?.points;
    }
    let left =
        points.iter().filter(|one| one.misdated && label.is_none_or(|label| one.snapshot.label() == label)).count();
    let warning =
        format!("{left} recovery point(s) stay MISDATED, because their dates contradict the order of the backups");
    Ok((count, (left > 0).then_some(warning)))
}
