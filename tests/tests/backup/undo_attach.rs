//! CREATE DATABASE ... FROM SNAPSHOT.

use crate::incremental_support::{Site, TIMEOUT, contents};
use coffer_tests::{Outcome, eventually};

const ATTACH: &str = "CREATE DATABASE monday FROM SNAPSHOT s ON d";

#[tokio::test(flavor = "multi_thread")]
async fn an_attached_snapshot_is_read_only_and_fetches_only_what_is_read() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.create_table("s", "AGGREGATE").await?;
    db.load("t", 2).await?;
    db.load("s", 2).await?;
    db.moments(&[
        "DELETE FROM s WHERE k < 25",
        "ALTER TABLE t ADD COLUMN e INT DEFAULT '7'",
        "CREATE VIEW v AS SELECT sum(a) AS n FROM t",
    ])
    .await?;
    db.incremental("s").await?;
    db.moments(&["TRUNCATE TABLE t FORCE", ATTACH, "CREATE USER eve", "GRANT SELECT_PRIV ON monday.s TO eve"]).await?;

    db.run("INSERT INTO t SELECT * FROM monday.t WHERE k < 5").await?;
    assert_eq!(db.sql().scalar("SELECT count(*) FROM t").await?, "5");
    assert_eq!(std::fs::read_dir(site.cluster.node("be-1").data.join("cache"))?.count(), 2);
    let monday = || site.cluster.sql().in_database("monday");
    assert_eq!(contents(monday()).await?, db.snapshots["s"]);
    let mut eve = monday().as_user("eve", "");
    eve.run("SELECT * FROM s").await?;
    assert_eq!((eve.error("SELECT * FROM t").await?.code, eve.error(ATTACH).await?.code), (1142, 1227));
    for write in [
        "INSERT INTO t (k) VALUES (1)",
        "DROP TABLE t",
        "BACKUP SNAPSHOT again TO d",
        "RESTORE SNAPSHOT s FROM d PROPERTIES ('atomic_restore' = 'true')",
        "ALTER DATABASE monday SET PROPERTIES ('read_only' = 'false')",
    ] {
        assert_eq!(monday().error(write).await?.code, 1290, "{write}");
    }
    assert!(monday().query("SHOW CREATE TABLE t").await?[0].texts()[1].contains("BUCKETS 1"));

    let away = db.root().with_extension("away");
    std::fs::rename(db.root(), &away)?;
    site.cluster.crash("fe-1").await?;
    site.cluster.crash("be-1").await?;
    site.cluster.until_alive().await?;
    db.check_refused("SELECT * FROM monday.t", "cannot read the attached snapshot").await?;
    std::fs::rename(&away, db.root())?;
    for pack in db.files("packs") {
        std::fs::write(&pack, vec![0; std::fs::read(&pack)?.len()])?;
    }
    db.check_refused("SELECT * FROM monday.t", "does not match its checksum").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attachment_protects_its_snapshot_until_it_is_dropped_or_expires() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("s").await?;
    let other = site.peer().await?;
    let copy = db.copy_to(&other, "s").await?;
    db.run(ATTACH).await?;
    db.check_drop_refused("s", "attached as database 'monday'").await?;
    copy.check_drop_refused("s", "attached database 'monday'").await?;
    db.check_refused("DROP REPOSITORY d", "DROP DATABASE").await?;
    db.run("DROP DATABASE monday").await?;
    db.check_refused("RECOVER DATABASE monday", "not in the recycle bin").await?;
    assert!(db.files("leases").is_empty());

    db.check_refused(&format!("{ATTACH} PROPERTIES ('ttl' = '1')"), "use expire_after").await?;
    db.run(&format!("{ATTACH} PROPERTIES ('expire_after' = '1 SECOND')")).await?;
    eventually("the attachment expires", TIMEOUT, || db.check_refused("USE monday", "Unknown database")).await?;
    db.wait_for_leases(0).await?;
    db.drop_snapshot("s").await
}
