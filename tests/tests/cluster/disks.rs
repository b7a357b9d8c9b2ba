//! Several data directories on one backend: a failed disk loses only its own replicas, which are rebuilt on another
//! disk, and a full disk leaves no partial state. Requires permission to mount file systems.

use anyhow::{Context, ensure};
use coffer_tests::data::{create, fingerprint};
use coffer_tests::disk::SmallDisk;
use coffer_tests::loads::{compare, load};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, eventually};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

/// General timeout. Disks are checked every few seconds, and replicas every ten.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Two small disks for one backend, and its configuration.
fn two_disks(dir: &Path, test: &str) -> Option<([SmallDisk; 2], String)> {
    let mounted = ["one", "two"].map(|name| SmallDisk::mount(&dir.join(name), 64));
    let [Some(one), Some(two)] = mounted else {
        coffer_stdx::testing::skip(test, "this user may not mount a small file system");
        return None;
    };
    let config = format!("data_dirs = [{:?}, {:?}]", one.0, two.0);
    Some(([one, two], config))
}

async fn backend(cluster: &Cluster, name: &str) -> anyhow::Result<Row> {
    let rows = cluster.sql().query("SHOW BACKENDS").await?;
    let address = &cluster.node(name).grpc;
    let here = |row: &Row| format!("{}:{}", row.get("Host"), row.get("HeartbeatPort")) == *address;
    rows.into_iter().find(here).context("it is listed")
}

/// The states of the data directories of a backend, in order.
async fn states(cluster: &Cluster, id: &str) -> anyhow::Result<Vec<String>> {
    let rows = cluster.sql().query(&format!("SHOW PROC '/backends/{id}'")).await?;
    Ok(rows.iter().map(|row| row.get("State").to_owned()).collect())
}

/// Wait until all replicas of `d.t` are healthy and those of `backend` are in `dir`.
async fn until_healthy(cluster: &Cluster, backend: &str, dir: Option<&Path>) -> Outcome {
    eventually("all replicas are well", TIMEOUT, || async {
        let rows = cluster.sql().query("SHOW TABLETS FROM d.t").await?;
        for row in &rows {
            ensure!(row.get("State") == "NORMAL" && row.get("Version") != "1", "{row:?}");
            let elsewhere = dir.is_some_and(|dir| !row.get("Path").contains(&dir.display().to_string()));
            ensure!(row.get("BackendId") != backend || !elsewhere, "{row:?}");
        }
        ensure!(!rows.is_empty(), "no tablets");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_turns_read_only_loses_only_its_own_replicas() -> Outcome {
    let parent = tempfile::tempdir()?;
    let test = "disks::a_disk_that_turns_read_only_loses_only_its_own_replicas";
    let Some(([one, two], config)) = two_disks(parent.path(), test) else { return Ok(()) };
    let cluster = Cluster::builder().backends(2).brokers(0).config("be-1", &config).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    cluster.sql().run(&create("d.t", 8, 2)).await?;
    load(&cluster, "t", 0).await?;
    let held = |disk: &SmallDisk| std::fs::read_dir(disk.0.join("data")).map_or(0, Iterator::count);
    ensure!(held(&one) > 2 && held(&two) > 2, "both disks have tablets: {} and {}", held(&one), held(&two));
    let id = backend(&cluster, "be-1").await?.get("BackendId").to_owned();
    assert_eq!(states(&cluster, &id).await?, ["ONLINE", "ONLINE"]);

    one.set_read_only(true)?;
    eventually("the disk is set aside, by name", TIMEOUT, || async {
        let row = backend(&cluster, "be-1").await?;
        let told = row.get("ErrMsg").contains(&one.0.display().to_string()) && row.get("ErrMsg").contains("Read-only");
        ensure!(row.get("Alive") == "true" && told, "{row:?}");
        ensure!(states(&cluster, &id).await? == ["OFFLINE", "ONLINE"], "OFFLINE");
        Ok(())
    })
    .await?;
    compare(&cluster, "d.t", 1).await?;
    load(&cluster, "t", 1).await?;
    until_healthy(&cluster, &id, Some(&two.0)).await?;
    ensure!(cluster.node("be-1").log_tail().contains("its replicas are offline"), "the log says so");
    // The repaired replicas alone hold all rows.
    cluster.node("be-2").kill();
    eventually("the other backend answers alone", TIMEOUT, || compare(&cluster, "d.t", 2)).await?;
    cluster.node("be-2").start()?;

    // The disk stays offline across a restart; then it recovers and accepts new tablets.
    cluster.crash("be-1").await?;
    assert_eq!(states(&cluster, &id).await?, ["OFFLINE", "ONLINE"]);
    until_healthy(&cluster, &id, Some(&two.0)).await?;
    one.set_read_only(false)?;
    eventually("the disk is back", TIMEOUT, || async {
        ensure!(states(&cluster, &id).await? == ["ONLINE", "ONLINE"], "{:?}", backend(&cluster, "be-1").await?);
        Ok(())
    })
    .await?;
    load(&cluster, "t", 2).await?;
    until_healthy(&cluster, &id, None).await?;
    eventually("all rows are visible", TIMEOUT, || compare(&cluster, "d.t", 3)).await?;
    drop(cluster);
    drop((one, two));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_without_a_working_disk_is_replaced() -> Outcome {
    let parent = tempfile::tempdir()?;
    let test = "disks::a_backend_without_a_working_disk_is_replaced";
    let Some(([one, two], config)) = two_disks(parent.path(), test) else { return Ok(()) };
    let builder = Cluster::builder().backends(3).brokers(0).config("be-1", &config);
    let cluster = builder.config("fe", "tablet_repair_delay_factor_second = 5").start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    cluster.sql().run(&create("d.t", 4, 2)).await?;
    load(&cluster, "t", 0).await?;
    let id = backend(&cluster, "be-1").await?.get("BackendId").to_owned();
    [&one, &two].into_iter().try_for_each(|disk| disk.set_read_only(true))?;
    eventually("its replicas are on the others", TIMEOUT, || async {
        let row = backend(&cluster, "be-1").await?;
        ensure!(row.get("TabletNum") == "0" && row.get("ErrMsg").contains("Read-only"), "{row:?}");
        Ok(())
    })
    .await?;
    until_healthy(&cluster, &id, None).await?;
    compare(&cluster, "d.t", 1).await?;
    drop(cluster);
    drop((one, two));
    Ok(())
}

/// A cluster with a backup of `d.t`, in which jobs pause at `state`. Also returns a statement that restores the backup
/// into `e`, and the expected fingerprint.
async fn saved(holds: &Path, backend: &str, state: &str) -> anyhow::Result<(Cluster, String, Vec<String>)> {
    let frontend = format!("job_hold_dir = {holds:?}");
    let cluster = Cluster::builder().brokers(0).config("be-1", backend).config("fe", &frontend).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 4, 1)).await?;
    load(&cluster, "t", 0).await?;
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION \"{}\"", cluster.location("r"))).await?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    sql.run("CREATE DATABASE e").await?;
    std::fs::write(holds.join(state), "")?;
    let restore = format!(
        "RESTORE SNAPSHOT e.s FROM r PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
    );
    let before = fingerprint(&mut sql, "d.t").await?;
    Ok((cluster, restore, before))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_downloads_again_when_its_disk_fails_after_the_download() -> Outcome {
    let parent = tempfile::tempdir()?;
    let test = "disks::a_restore_downloads_again_when_its_disk_fails_after_the_download";
    let Some(([one, two], config)) = two_disks(parent.path(), test) else { return Ok(()) };
    let (cluster, restore, before) = saved(parent.path(), &config, "COMMIT").await?;
    let mut sql = cluster.sql();
    sql.run(&restore).await?;
    eventually("all is downloaded", TIMEOUT, || async {
        let rows = cluster.sql().query("SHOW RESTORE FROM e").await?;
        ensure!(rows[0].get("State") == "COMMIT", "{rows:?}");
        Ok(())
    })
    .await?;
    let job = cluster.sql().query("SHOW RESTORE FROM e").await?[0].get("JobId").to_owned();
    let held = |disk: &SmallDisk| std::fs::read_dir(disk.0.join("restore").join(&job)).map_or(0, Iterator::count);
    ensure!(held(&one) > 0 && held(&two) > 0, "both disks have tablets: {} and {}", held(&one), held(&two));
    one.set_read_only(true)?;
    let id = backend(&cluster, "be-1").await?.get("BackendId").to_owned();
    eventually("the disk is set aside", TIMEOUT, || async {
        ensure!(states(&cluster, &id).await? == ["OFFLINE", "ONLINE"], "both are in use");
        Ok(())
    })
    .await?;
    std::fs::remove_file(parent.path().join("COMMIT"))?;
    sql.job_finished("SHOW RESTORE FROM e").await?;
    assert_eq!(fingerprint(&mut sql, "e.t").await?, before);
    drop(cluster);
    drop((one, two));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_does_not_fit_names_the_disk_and_leaves_nothing() -> Outcome {
    let parent = tempfile::tempdir()?;
    let test = "disks::a_restore_that_does_not_fit_names_the_disk_and_leaves_nothing";
    let Some(([one, two], config)) = two_disks(parent.path(), test) else { return Ok(()) };
    let (cluster, restore, before) = saved(parent.path(), &config, "SNAPSHOTING").await?;
    let mut sql = cluster.sql();
    // The disks fill up just after the restore is accepted.
    sql.run(&restore).await?;
    for disk in [&one, &two] {
        let (_, free) = coffer_stdx::fsx::space(&disk.0)?;
        std::fs::write(disk.0.join("filler"), vec![1_u8; free.saturating_sub(1 << 20) as usize])?;
    }
    std::fs::remove_file(parent.path().join("SNAPSHOTING"))?;
    let row = sql.job_end("SHOW RESTORE FROM e").await?;
    let message = row.get("Status");
    ensure!(message.contains("free or add space") && message.contains(&one.0.display().to_string()), "{row:?}");
    // Each disk has 1 MB free, enough for the restore. But that space is reserved, so the restore is rejected once the
    // backend has reported its free space to the frontend.
    eventually("the frontend knows", TIMEOUT, || async {
        let row = backend(&cluster, "be-1").await?;
        let left = row.get("AvailCapacity").strip_suffix(" MB").and_then(|left| left.parse::<f64>().ok());
        ensure!(left.is_some_and(|left| left < 3.0), "{row:?}");
        Ok(())
    })
    .await?;
    let refused = sql.error(&restore).await?.message;
    ensure!(refused.contains("has room for 0 bytes") && refused.contains("free or add space"), "{refused}");
    assert_eq!(sql.query("SHOW RESTORE FROM e").await?.len(), 1, "no other job was accepted");
    let left = |disk: &SmallDisk| std::fs::read_dir(disk.0.join("restore")).map_or(0, Iterator::count);
    eventually("nothing of it is left", TIMEOUT, || async {
        ensure!(left(&one) + left(&two) == 0, "{} and {}", left(&one), left(&two));
        Ok(())
    })
    .await?;
    assert_eq!(fingerprint(&mut sql, "d.t").await?, before);
    // With space freed, the same statement succeeds.
    [&one, &two].into_iter().try_for_each(|disk| std::fs::remove_file(disk.0.join("filler")))?;
    eventually("there is room again", TIMEOUT, || async { cluster.sql().run(&restore).await }).await?;
    sql.job_finished("SHOW RESTORE FROM e").await?;
    assert_eq!(fingerprint(&mut sql, "e.t").await?, before);
    drop(cluster);
    drop((one, two));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_tablet_meta_is_rewritten_even_on_a_full_disk() -> Outcome {
    let parent = tempfile::tempdir()?;
    let Some(disk) = SmallDisk::mount(&parent.path().join("one"), 64) else {
        let test = "disks::a_damaged_tablet_meta_is_rewritten_even_on_a_full_disk";
        coffer_stdx::testing::skip(test, "this user may not mount a small file system");
        return Ok(());
    };
    let config = format!("data_dirs = [{:?}]\nscrub_every_s = 1", disk.0);
    let cluster = Cluster::builder().brokers(0).config("be", &config).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    // Use one replica, so that the tablets cannot be repaired from another backend.
    sql.run(&create("d.t", 2, 1)).await?;
    load(&cluster, "t", 0).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    disk.fill()?;
    let mut good = Vec::new();
    for tablet in std::fs::read_dir(disk.0.join("data"))? {
        let path = tablet?.path().join("meta");
        good.push((path.clone(), std::fs::read(&path)?));
        std::fs::File::options().write(true).open(&path)?.write_all(b"damage")?;
    }
    eventually("all descriptions are whole", TIMEOUT, || async {
        for (path, bytes) in &good {
            ensure!(std::fs::read(path)? == *bytes, "{} is damaged", path.display());
        }
        Ok(())
    })
    .await?;
    cluster.crash("be-1").await?;
    assert_eq!(fingerprint(&mut cluster.sql(), "d.t").await?, before);
    disk.empty()?;
    load(&cluster, "t", 1).await?;
    eventually("loads go on", TIMEOUT, || compare(&cluster, "d.t", 2)).await?;
    drop(cluster);
    drop(disk);
    Ok(())
}

async fn keys(cluster: &Cluster) -> anyhow::Result<String> {
    Ok(cluster.sql().table("SELECT k FROM d.k ORDER BY k").await?.concat().join(" "))
}

#[tokio::test(flavor = "multi_thread")]
async fn data_comes_back_from_the_recycle_bin_while_a_backend_is_full_and_dies() -> Outcome {
    let parent = tempfile::tempdir()?;
    let Some(disk) = SmallDisk::mount(&parent.path().join("one"), 64) else {
        let test = "disks::data_comes_back_from_the_recycle_bin_while_a_backend_is_full_and_dies";
        coffer_stdx::testing::skip(test, "this user may not mount a small file system");
        return Ok(());
    };
    let config = format!("data_dirs = [{:?}]", disk.0);
    let cluster = Cluster::builder().backends(2).brokers(0).config("be-1", &config).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE TABLE d.k (k INT) DISTRIBUTED BY HASH(k) BUCKETS 4 PROPERTIES (\"replication_num\" = \"2\")")
        .await?;
    sql.run("INSERT INTO d.k VALUES (1), (2)").await?;
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION \"{}\"", cluster.location("r"))).await?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    sql.run("INSERT INTO d.k VALUES (3)").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    sql.run(&format!("RESTORE SNAPSHOT d.s FROM r PROPERTIES (\"backup_timestamp\" = \"{timestamp}\")")).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(keys(&cluster).await?, "1 2");

    disk.fill()?;
    for wanted in ["1 2 3", "1 2", "1 2 3", "1 2"] {
        let dies = async { cluster.node("be-1").kill() };
        let (recovered, ()) = tokio::join!(sql.run("RECOVER PARTITION k FROM d.k"), dies);
        recovered?;
        assert_eq!(keys(&cluster).await?, wanted, "the other backend answers");
        cluster.node("be-1").start()?;
        cluster.until_alive().await?;
        assert_eq!(keys(&cluster).await?, wanted);
    }
    // The backend with the full disk alone can serve both the current and the replaced partition.
    cluster.node("be-2").kill();
    for wanted in ["1 2 3", "1 2"] {
        sql.run("RECOVER PARTITION k FROM d.k").await?;
        eventually("the full backend answers alone", TIMEOUT, || async {
            let found = keys(&cluster).await?;
            ensure!(found == wanted, "{found}");
            Ok(())
        })
        .await?;
    }
    cluster.node("be-2").start()?;
    cluster.until_alive().await?;
    disk.empty()?;
    sql.run("INSERT INTO d.k VALUES (4)").await?;
    assert_eq!(keys(&cluster).await?, "1 2 4");
    drop(cluster);
    drop(disk);
    Ok(())
}
