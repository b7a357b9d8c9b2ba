//! SHOW PROC `/links`: the pairs of nodes whose link fails.

use crate::exec::answer::RowSet;
use crate::exec::context::Context;

const MAX_ROWS: usize = 10_000;

pub(in crate::exec) async fn show(context: &Context) -> RowSet {
    let mut set = RowSet::new(["FromRole", "From", "ToRole", "To", "Cause", "Seconds", "ReachedBy", "Detail"]);
    let mut links = context.backends.probe_links(&context.meta).await;
    links.sort_by_key(|link| link.from.0 != "frontend");
    for link in links.into_iter().take(MAX_ROWS) {
        set.rows.push(vec![
            Some(link.from.0.to_owned()),
            Some(link.from.1),
            Some(link.to.0.to_owned()),
            Some(link.to.1),
            Some(link.fault.cause.name().to_owned()),
            Some(link.fault.since.elapsed().as_secs().to_string()),
            link.reached_by,
            Some(link.fault.detail),
        ]);
    }
    set
}
