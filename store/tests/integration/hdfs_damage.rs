//! Damaged blocks and unreachable DataNodes in a real HDFS.

use coffer_proto::v1::StorageSpec;
use coffer_stdx::{ErrorKind, Result};
use coffer_store::hdfs::is_missing_block;
use coffer_store::{LocalAccess, PutOptions, Store, from_bytes, open, read_all};
use coffer_test_servers::Hdfs;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const BYTES: usize = 200_000;

/// Stores an object whose content is its name, repeated, and returns the block files of its replicas.
async fn put(hdfs: &Hdfs, store: &dyn Store, name: &str) -> Result<Vec<PathBuf>> {
    store.put(name, from_bytes(name.bytes().cycle().take(BYTES).collect::<Vec<_>>()), PutOptions::default()).await?;
    Ok(hdfs.block_files(name.as_bytes())?)
}

fn flip(path: &Path) -> std::io::Result<()> {
    File::options().write(true).open(path)?.write_all_at(b"!", 150_000)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_is_damaged_only_if_every_replica_is_known_to_be() -> Result<()> {
    let test = "store hdfs_damage::a_block_is_damaged_only_if_every_replica_is_known_to_be";
    let Some(hdfs) = Hdfs::start(test, "simple --datanodes 2")? else { return Ok(()) };
    let properties = [("username", "root"), ("dfs.replication", "2")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
    let location = format!("hdfs://{}/damage", hdfs.fact("nn1"));
    let store = open(&StorageSpec { location, properties, ..StorageSpec::default() }, &LocalAccess::default())?;
    let read = async |name: &str| read_all(&*store, name, u64::MAX).await.map(|bytes| bytes.len());
    type Harm = fn(&Path) -> std::io::Result<()>;
    let harms: [(&str, Harm); 3] = [
        ("flipped", flip),
        ("truncated", |path| File::options().write(true).open(path)?.set_len(100_000)),
        ("deleted", |path| std::fs::remove_file(path)),
    ];
    for (name, harm) in harms {
        put(&hdfs, &*store, name).await?.iter().try_for_each(|replica| harm(replica))?;
        let error = read(name).await.unwrap_err();
        assert_eq!((error.kind(), is_missing_block(&error)), (ErrorKind::Corrupt, name == "deleted"), "{error}");
    }

    let replicas = put(&hdfs, &*store, "half").await?;
    flip(replicas.iter().find(|path| path.to_string_lossy().contains("/dn1/")).unwrap())?;
    assert_eq!(read("half").await?, BYTES);
    hdfs.tell("kill dn2")?;
    assert!(read("half").await.unwrap_err().kind().is_transient());

    // Once the NameNode marks all DataNodes dead it lists no replica, which still counts as an outage.
    hdfs.tell("kill dn1")?;
    wait_for_locations(&hdfs, |locations| !locations.contains("xferPort")).await?;
    assert!(read("half").await.unwrap_err().kind().is_transient());
    hdfs.tell("start dn2")?;
    // A DataNode counts as live before it has reported its blocks.
    let port = hdfs.fact("dn2").rsplit(':').next().unwrap();
    wait_for_locations(&hdfs, |locations| locations.contains(&format!("\"xferPort\":{port}"))).await?;
    assert_eq!(read("half").await?, BYTES);
    Ok(())
}

async fn wait_for_locations(hdfs: &Hdfs, expected: impl Fn(&str) -> bool) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !expected(&hdfs.tell("web GET /damage/half op=GET_BLOCK_LOCATIONS")?) {
        assert!(Instant::now() < deadline, "the NameNode does not list the expected replicas");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
