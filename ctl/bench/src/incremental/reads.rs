//! Counts the files that any process reads. Access times would not show it, because backups open files with `O_NOATIME`.

use coffer_stdx::Result;
use coffer_stdx::error::Context;
use rustix::fd::OwnedFd;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use std::io;
use std::mem::MaybeUninit;
use std::path::PathBuf;

/// A file causes at most two events, and by default an inotify instance queues 16,384.
const FILES_PER_INSTANCE: usize = 8_000;

pub(super) struct ReadWatch(Vec<OwnedFd>);

impl ReadWatch {
    pub(super) fn start(files: &[PathBuf]) -> Result<ReadWatch> {
        let watch = |files: &[PathBuf]| -> io::Result<OwnedFd> {
            let instance = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
            for path in files {
                inotify::add_watch(&instance, path, WatchFlags::ACCESS | WatchFlags::ONESHOT)?;
            }
            Ok(instance)
        };
        let instances: io::Result<_> = files.chunks(FILES_PER_INSTANCE).map(watch).collect();
        instances.map(ReadWatch).context(|| format!("watch {} files, within fs.inotify.max_user_watches", files.len()))
    }

    /// How many of the files have been read since the start.
    pub(super) fn count(self) -> Result<usize> {
        let (mut count, mut buffer) = (0, [MaybeUninit::uninit(); 4_096]);
        for instance in self.0 {
            let mut events = inotify::Reader::new(instance, &mut buffer);
            loop {
                match events.next() {
                    Ok(event) => count += usize::from(event.events().contains(ReadFlags::ACCESS)),
                    Err(Errno::AGAIN) => break,
                    Err(error) => return Err(io::Error::from(error)).context(|| "read inotify's events".to_owned()),
                }
            }
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_counts_once_also_if_it_is_read_through_another_link() {
        let dir = tempfile::tempdir().unwrap();
        let [read, unread, link] = ["read", "unread", "link"].map(|name| dir.path().join(name));
        let files = [read, unread];
        files.iter().for_each(|path| std::fs::write(path, "rows").unwrap());
        let watch = ReadWatch::start(&files).unwrap();
        std::fs::hard_link(&files[0], &link).unwrap();
        (0..2).for_each(|_| drop(std::fs::read(&link).unwrap()));
        assert_eq!(watch.count().unwrap(), 1);
    }
}
