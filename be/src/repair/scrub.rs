//! The scrubber: periodically reads all files at a limited rate and checks their BLAKE3 hashes, because a disk may
//! corrupt bytes that no query reads for months. A tablet with a corrupt file is marked bad, reported to the leader and
//! repaired from another replica.
//!
//! A damaged tablet meta file is rewritten from its copy in memory. The damage would otherwise go unnoticed until the
//! next restart, which may hit all backends at once.

use crate::config::Config;
use crate::tablet::TabletStore;
use crate::task::blocking;
use coffer_stdx::shutdown::Shutdown;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum delay between process start and the first scrub.
const FIRST_SCRUB_DELAY: Duration = Duration::from_secs(3_600);

/// Interval between checks for changed scrub options.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

pub async fn run(store: Arc<TabletStore>, config: Arc<Config>, shutdown: Shutdown) {
    // Re-read the interval each time, because the option can change at runtime.
    let every = || Duration::from_secs(config.scrub_every_s.get().max(1));
    let (mut last, mut first) = (Instant::now(), true);
    loop {
        let due = last + if first { every().min(FIRST_SCRUB_DELAY) } else { every() };
        tokio::select! {
            () = shutdown.begun() => return,
            () = tokio::time::sleep_until(due.min(Instant::now() + POLL_INTERVAL)) => {}
        }
        if Instant::now() < due || config.scrub_mib_s.get() == 0 {
            continue;
        }
        (last, first) = (Instant::now(), false);
        tokio::select! {
            () = shutdown.begun() => return,
            found = scrub_all(&store, &config) => {
                tracing::info!(bad = found, seconds = last.elapsed().as_secs(), "all files were checked");
            }
        }
    }
}

/// Check every tablet once, at the configured rate. Returns the number of bad tablets found.
async fn scrub_all(store: &Arc<TabletStore>, config: &Config) -> usize {
    let mut bad = 0;
    for tablet in store.tablets() {
        let (meta_of, checked) = (store.clone(), tablet.clone());
        if let Err(error) = blocking(move || meta_of.repair_meta(&checked)).await {
            tracing::warn!(tablet = tablet.id(), %error, "a damaged description stays");
        }
        for file in tablet.meta().files() {
            let (store, checked, name) = (store.clone(), tablet.clone(), file.clone());
            let outcome = blocking(move || Ok(store.check_file(&checked, &name))).await;
            bad += usize::from(matches!(outcome, Ok(Err(_))));
            // Sleep in proportion to the file size, so that the average rate limit holds even for large files.
            let bytes_s = (config.scrub_mib_s.get() << 20).max(1 << 20);
            tokio::time::sleep(Duration::from_secs_f64(file.bytes as f64 / bytes_s as f64)).await;
        }
    }
    bad
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::layout::meta_file;
    use crate::tablet::testing::{batch, schema};
    use crate::tablet::{LoadWriter, Publish, PublishTablet, TabletMeta, rowset};
    use coffer_stdx::options::Live;

    #[tokio::test]
    async fn a_changed_byte_is_found_without_a_query() {
        let dir = tempfile::tempdir().unwrap();
        let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
        let mut writer = LoadWriter::begin(&store, 100).unwrap();
        let ids = [7, 8];
        for tablet in ids {
            let dir = writer.dir(tablet).unwrap();
            writer.add(tablet, rowset::write_file(&dir, &schema(), &[batch(&[1, 2])]).unwrap());
        }
        writer.finish().unwrap();
        let tablet = |tablet_id| PublishTablet { tablet_id, partition_id: 2, version: 2, rows_expected: true };
        let tablets = ids.map(tablet).to_vec();
        let publish = Publish { transaction_id: 100, table_id: 1, schema: schema(), delete: None, tablets };
        assert!(store.publish(&publish).is_empty());
        let fast = Config { scrub_mib_s: Live::new(1 << 20), ..Config::default() };
        assert_eq!(scrub_all(&store, &fast).await, 0);
        let tablet = store.tablet(7).unwrap();
        let path = tablet.file_path(&tablet.meta().files().next().unwrap().name);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[10] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(scrub_all(&store, &fast).await, 1);
        assert_eq!((store.count(), store.bad_tablets()[0].0), (1, 7));
        // A damaged meta is rewritten, and the tablet stays healthy.
        let good = std::fs::read(meta_file(&store.tablet(8).unwrap().dir())).unwrap();
        for damage in [&b"nonsense"[..], &TabletMeta::empty(8, 1, 2, schema()).encode().unwrap(), &[]] {
            let path = meta_file(&store.tablet(8).unwrap().dir());
            if damage.is_empty() {
                std::fs::remove_file(&path).unwrap()
            } else {
                std::fs::write(&path, damage).unwrap()
            }
            assert_eq!(scrub_all(&store, &fast).await, 0);
            assert_eq!(std::fs::read(&path).unwrap(), good);
        }
        assert_eq!(store.count(), 1);
        // On a full disk, an unreadable meta file is overwritten in place, but a readable, outdated one is left alone.
        let path = meta_file(&store.tablet(8).unwrap().dir());
        let older = TabletMeta::empty(8, 1, 2, schema()).encode().unwrap();
        for (damage, after) in [(&b"nonsense"[..], &good), (&older, &older)] {
            std::fs::write(&path, damage).unwrap();
            std::os::unix::fs::symlink("/dev/full", path.with_extension("tmp")).unwrap();
            assert_eq!(scrub_all(&store, &fast).await, 0);
            assert_eq!(std::fs::read(&path).unwrap(), *after);
        }
    }
}
