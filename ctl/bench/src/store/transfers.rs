//! Times an external tool's uploads and downloads, checks that the files arrived, and finds its best concurrency.

use super::peers::{Direction, Peer};
use crate::common::{seconds, settle};
use crate::files::{self, Amount, Files};
use crate::timing::Timing;
use coffer_ctl::cluster::state::Node;
use coffer_ctl::screen;
use coffer_stdx::{Error, Result, fsx};
use coffer_store::{PutOptions, Store, from_bytes};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The files that are transferred, and where to.
pub(crate) struct Transfers<'a> {
    /// The storage, accessed without the tool.
    pub(crate) store: &'a dyn Store,
    pub(crate) source: &'a Path,
    /// What `source` holds.
    pub(crate) amount: Amount,
    /// The directory in which the storage keeps the uploads, if it is on this machine.
    pub(crate) stored: Option<PathBuf>,
    /// The directory for downloads.
    pub(crate) target: PathBuf,
    /// The processes whose CPU time is recorded.
    pub(crate) cluster: &'a [Node],
    /// The time after which a tool is stopped.
    pub(crate) limit: Duration,
}

impl Transfers<'_> {
    /// Reads the source into the page cache, so that no contender profits from running right after another.
    pub(crate) fn cache_source(&self) -> Result<()> {
        Files::find(&[self.source.to_owned()])?.cache()
    }

    /// Drops the uploads from the page cache. A real restore reads from the disk, and how much stays cached depends on the
    /// tool that wrote them and on the time since.
    pub(crate) async fn evict_stored(&self) -> Result<()> {
        let Some(dir) = &self.stored else { return Ok(()) };
        settle().await?;
        files::evict(dir)
    }

    pub(crate) async fn upload(&self, peer: &Peer, folder: &str, streams: usize) -> Result<Timing> {
        // Create the parent folder by writing a marker object, because some tools do not create it.
        if let Some((parent, _)) = folder.rsplit_once('/') {
            self.store.put(&format!("{parent}/begun"), from_bytes("x"), PutOptions::default()).await?;
        }
        peer.prepare(folder).await?;
        self.cache_source()?;
        let call = self.within_limit(peer.call(Direction::Up, self.source, folder, streams));
        let (output, timing) = Timing::of(self.cluster, peer.local_storage(), call).await?;
        // An incomplete upload is an error, because it cannot be downloaded afterwards.
        let late = || Error::timeout(format!("{}: not within {} s (--peer-limit)", peer.name, self.limit.as_secs()));
        peer.check_upload(self.store, folder, self.amount, &output.ok_or_else(late)?).await?;
        Ok(timing)
    }

    /// Downloads into `target`. A tool that exceeds `limit` is stopped, and the limit is a lower bound of its time.
    pub(crate) async fn download(&self, peer: &Peer, folder: &str, streams: usize) -> Result<Timing> {
        fsx::create_dir(&self.target)?;
        self.evict_stored().await?;
        let call = self.within_limit(peer.call(Direction::Down, &self.target, folder, streams));
        let (output, timing) = Timing::of(self.cluster, Some(self.target.as_path()), call).await?;
        if output.is_none() {
            screen::stderr_line(&format!("{}, down: stopped after {} s", peer.name, self.limit.as_secs()));
        } else {
            self.amount.require(&format!("the download of {}", peer.name), Amount::on_disk(&self.target)?)?;
        }
        Ok(Timing { unsynced: timing.unsynced.min(self.limit), synced: timing.synced.min(self.limit), cpu: timing.cpu })
    }

    /// Removes the upload and the download, so that every contender starts with the same free space.
    pub(crate) async fn remove(&self, folder: &str) -> Result<()> {
        fsx::remove(&self.target)?;
        self.store.delete(folder, true).await
    }

    /// Runs the tool once in each direction with each of the `offered` numbers of parallel transfers, in folders below
    /// `parent`. Runs nothing if there is no choice.
    pub(crate) async fn warm_up(&self, peer: &Peer, parent: &str, offered: &[usize]) -> Result<Streams> {
        let tried = peer.stream_choices(offered);
        if let [only] = tried[..] {
            return Ok(Streams::fixed(only));
        }
        let (mut up, mut down) = (Vec::new(), Vec::new());
        for &streams in &tried {
            screen::stderr_line(&format!("warm-up of {} with {streams} parallel transfers", peer.name));
            let folder = format!("{parent}/{}-warm-up-{streams}", peer.name);
            up.push(self.upload(peer, &folder, streams).await?.synced);
            down.push(self.download(peer, &folder, streams).await?.synced);
            self.remove(&folder).await?;
        }
        Ok(Streams { up: Choice::fastest(&tried, &up), down: Choice::fastest(&tried, &down) })
    }

    async fn within_limit(&self, call: impl Future<Output = Result<String>>) -> Result<Option<String>> {
        tokio::time::timeout(self.limit, call).await.ok().transpose()
    }
}

/// A contender's number of parallel transfers in each direction.
#[derive(Debug)]
pub(crate) struct Streams {
    pub(crate) up: Choice,
    pub(crate) down: Choice,
}

impl Streams {
    pub(crate) fn fixed(count: usize) -> Streams {
        let choice = || Choice { count, shown: count.to_string() };
        Streams { up: choice(), down: choice() }
    }

    /// Rows for the table of settings.
    pub(crate) fn rows(&self, who: &str, files: &str) -> [Vec<String>; 2] {
        [("uploads", &self.up), ("downloads", &self.down)]
            .map(|(way, choice)| vec![format!("parallel {way}, {files}"), who.to_owned(), choice.shown.clone()])
    }
}

#[derive(Debug)]
pub(crate) struct Choice {
    pub(crate) count: usize,
    /// The count, with the warm-up's times if there was one.
    shown: String,
}

impl Choice {
    fn fastest(tried: &[usize], times: &[Duration]) -> Choice {
        let count = tried.iter().zip(times).min_by_key(|(_, took)| **took).map_or(1, |(count, _)| *count);
        let tried: Vec<String> = tried.iter().map(usize::to_string).collect();
        Choice { count, shown: format!("{count} (fastest of {}, which took {} s)", tried.join(" "), seconds(times)) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::peers::{PeerOptions, find};
    use super::*;
    use crate::common::open_store;
    use coffer_stdx::ErrorKind;

    #[test]
    fn the_fastest_setting_is_chosen_and_shown() {
        let choice = Choice::fastest(&[8, 24, 72], &[3, 1, 2].map(Duration::from_secs));
        assert_eq!((choice.count, choice.shown.as_str()), (24, "24 (fastest of 8 24 72, which took 3.00 1.00 2.00 s)"));
    }

    #[tokio::test]
    async fn a_tool_that_moves_too_little_fails_in_both_directions() {
        let (dir, storage) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let source = dir.path().join("source");
        std::fs::create_dir_all(source.join("7")).unwrap();
        std::fs::write(source.join("7/a"), "abc").unwrap();
        let location = format!("file://{}", storage.path().display());
        let store = open_store(&location, &[]).unwrap();
        let place = PeerOptions { location: &location, properties: &[], peers_dir: &[] };
        let cp = find(&["cp".to_owned()], &place).unwrap().remove(0);
        let transfers = Transfers {
            store: &*store,
            source: &source,
            amount: Amount { files: 1, bytes: 3 },
            stored: Some(storage.path().to_owned()),
            target: dir.path().join("down"),
            cluster: &[],
            limit: Duration::MAX,
        };
        for streams in [1, 3] {
            transfers.upload(&cp, "run/whole", streams).await.unwrap();
            transfers.download(&cp, "run/whole", streams).await.unwrap();
            transfers.remove("run/whole").await.unwrap();
        }

        std::fs::write(source.join("7/a"), "ab").unwrap();
        assert_eq!(transfers.upload(&cp, "run/short", 1).await.unwrap_err().kind(), ErrorKind::Corrupt);
        assert_eq!(transfers.download(&cp, "run/short", 1).await.unwrap_err().kind(), ErrorKind::Corrupt);
    }
}
