//! A client that loads rows at a steady rate during a cutover. If one cluster rejects a load, it tries the other.

use crate::rows::{self, Rows};
use coffer_ctl::tour::load::Loader;
use coffer_stdx::{Error, Result};
use indicatif::ProgressBar;
use std::cell::Cell;
use std::time::{Duration, Instant};

pub(super) const TABLE: &str = "measured";
/// Rows per load; gives about 1 MiB per second.
const ROWS_PER_LOAD: u64 = 250;
const LOAD_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// The benchmark fails if neither cluster accepts a load for this long.
const MAX_PAUSE: Duration = Duration::from_secs(120);
const SOURCE: usize = 0;
const TARGET: usize = 1;

pub(super) struct Writer {
    loaders: [Loader; 2],
    /// Number of loads so far; used for labels and seeds.
    loads: u64,
}

#[derive(Default)]
pub(super) struct Written {
    pub(super) rows: u64,
    /// Time from the first attempt to the acknowledgement, for the first load that the target accepted.
    pub(super) pause: Duration,
}

impl Writer {
    /// `loaders` connect to the source and the target, in that order.
    pub(super) fn new(loaders: [Loader; 2]) -> Writer {
        Writer { loaders, loads: 0 }
    }

    /// Loads the initial rows into the source.
    pub(super) async fn fill(&mut self, count: u64) -> Result<()> {
        for first in (0..count).step_by(rows::MAX_WIDE_ROWS_PER_LOAD as usize) {
            self.loads += 1;
            self.load(SOURCE, rows::MAX_WIDE_ROWS_PER_LOAD.min(count - first)).await?;
        }
        Ok(())
    }

    /// Loads rows until `work` has finished and the target has accepted a load.
    pub(super) async fn write_during<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<(T, Written)> {
        let ended = Cell::new(false);
        let writing = async {
            let (mut side, mut written) = (SOURCE, Written::default());
            while !(ended.get() && side == TARGET) {
                let (begun, before) = (Instant::now(), side);
                self.loads += 1;
                while let Err(error) = self.load(side, ROWS_PER_LOAD).await {
                    if begun.elapsed() > MAX_PAUSE {
                        return Err(Error::timeout(format!("neither cluster takes writes: {error}")));
                    }
                    side = if side == SOURCE { TARGET } else { SOURCE };
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                written.rows += ROWS_PER_LOAD;
                if side != before {
                    written.pause = begun.elapsed();
                }
                tokio::time::sleep(LOAD_INTERVAL.saturating_sub(begun.elapsed())).await;
            }
            Ok(written)
        };
        futures::try_join!(async { work.await.inspect(|_| ended.set(true)) }, writing)
    }

    async fn load(&self, side: usize, count: u64) -> Result<u64> {
        let rows = Rows { partitions: 1, per_partition: count, payload: rows::WIDE_PAYLOAD_CHARS, seed: self.loads };
        let label = format!("load_{}", self.loads);
        self.loaders[side].load_rows(TABLE, &label, &ProgressBar::hidden(), move |give| Ok(rows.write(give))).await
    }
}
