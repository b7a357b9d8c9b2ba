//! A dead mount, such as NFS with its server down, blocks every call that touches it. The broker must keep serving
//! other requests.

use crate::process::{Broker, LIMIT};
use coffer_proto::v1::StorageSpec;
use coffer_stdx::{ErrorKind, Result, testing};
use coffer_store::{LocalAccess, PutOptions, from_bytes, open};
use futures::future::join_all;
use rustix::io::{FdFlags, fcntl_setfd};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

const CONCURRENT_CALLS: usize = 160;

/// A FUSE file system that never responds. Unmounted when dropped.
struct DeadMount {
    at: PathBuf,
    // Closing the device unblocks all waiting calls.
    _device: File,
}

impl DeadMount {
    fn mount(at: &Path) -> Option<DeadMount> {
        std::fs::create_dir_all(at).ok()?;
        let device = File::options().read(true).write(true).open("/dev/fuse").ok()?;
        let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
        // Let only the `mount` command inherit the descriptor.
        fcntl_setfd(&device, FdFlags::empty()).ok()?;
        let status = Command::new("mount").args(["-i", "-t", "fuse", "-o", &options, "none"]).arg(at).status();
        fcntl_setfd(&device, FdFlags::CLOEXEC).ok()?;
        status.is_ok_and(|status| status.success()).then(|| DeadMount { at: at.to_owned(), _device: device })
    }
}

impl Drop for DeadMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_mount_does_not_block_other_requests() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(_dead) = DeadMount::mount(&dir.path().join("dead")) else {
        testing::skip(
            "broker dead_mount::a_dead_mount_does_not_block_other_requests",
            "this user may not mount a FUSE file system",
        );
        return Ok(());
    };
    let options = format!("allow_null = true\nlocal_roots = [\"{}\"]", dir.path().display());
    let mut broker = Broker::start(&[], &options)?;
    let spec = |location: String| StorageSpec {
        location,
        brokers: vec![broker.address.clone()],
        patience_ms: 300,
        ..StorageSpec::default()
    };
    // Each call uses its own location and is retried, so together they need more threads than the process has.
    let looks = (0..CONCURRENT_CALLS).map(|at| {
        let spec = spec(format!("file://{}/dead/{at}", dir.path().display()));
        async move { open(&spec, &LocalAccess::default())?.stat("a").await }
    });
    for outcome in tokio::time::timeout(LIMIT, join_all(looks)).await.expect("the broker stands still") {
        let error = outcome.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
        assert!(error.message().contains("did not answer within 0.3 s"), "{error}");
    }
    for location in ["memory://other".to_owned(), format!("file://{}/alive", dir.path().display())] {
        let other = open(&StorageSpec { patience_ms: 0, ..spec(location) }, &LocalAccess::default())?;
        let put = other.put("a", from_bytes("x"), PutOptions::default());
        tokio::time::timeout(LIMIT, put).await.expect("a dead mount holds up others")?;
    }
    broker.terminate();
    assert!(broker.ended().await?.success());
    Ok(())
}
