//! Briefly blocks new loads into tables whose final replica copies are being made.
//!
//! A `Hold` (such a block) exists only in the leader's memory and is lost on fail-over. A load that starts despite one
//! merely delays the replica swap (`meta::apply::decommission`).

use coffer_proto::ids::TableId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The longest that a load waits for its table to be unblocked; after that it begins anyway.
const MAX_WAIT: Duration = Duration::from_secs(15);

/// The tables whose new loads are currently blocked.
#[derive(Debug, Clone)]
pub struct Holds {
    max_wait: Duration,
    held: Arc<watch::Sender<BTreeMap<TableId, u32>>>,
}

/// A guard that blocks new loads into its tables until it is dropped.
#[derive(Debug)]
pub struct Hold {
    holds: Holds,
    tables: Vec<TableId>,
}

impl Default for Holds {
    fn default() -> Holds {
        Holds { max_wait: MAX_WAIT, held: Arc::default() }
    }
}

impl Holds {
    /// Blocks new loads into these tables until the guard is dropped.
    pub fn hold(&self, tables: Vec<TableId>) -> Hold {
        self.held.send_modify(|held| tables.iter().for_each(|table| *held.entry(*table).or_default() += 1));
        Hold { holds: self.clone(), tables }
    }

    #[cfg(test)]
    pub(super) fn holds_any(&self) -> bool {
        !self.held.borrow().is_empty()
    }

    /// Waits until new loads into `table` are not blocked, for at most `MAX_WAIT`.
    pub async fn wait(&self, table: TableId) {
        let mut held = self.held.subscribe();
        let free = held.wait_for(|held| !held.contains_key(&table));
        if tokio::time::timeout(self.max_wait, free).await.is_err() {
            tracing::warn!(%table, "a load begins although the table is held");
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.holds.held.send_modify(|held| {
            for table in &self.tables {
                let left = held.get(table).map_or(0, |count| count.saturating_sub(1));
                if left == 0 {
                    held.remove(table);
                } else {
                    held.insert(*table, left);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_load_waits_for_the_last_hold_up_to_a_timeout() {
        let (mut holds, table) = (Holds::default(), TableId(1));
        holds.wait(table).await;
        let (first, second) = (holds.hold(vec![table]), holds.hold(vec![table, TableId(2)]));
        drop(first);
        let waits = tokio::spawn({
            let holds = holds.clone();
            async move { holds.wait(table).await }
        });
        tokio::task::yield_now().await;
        assert!(!waits.is_finished());
        drop(second);
        waits.await.unwrap();
        assert!(!holds.holds_any());
        let _kept = holds.hold(vec![table]);
        holds.max_wait = Duration::from_millis(1);
        holds.wait(table).await;
        assert!(holds.holds_any(), "it went on although the table is held");
    }
}
