//! A pass changes only what has changed, for the standby's queries and for its archive.

use super::pair::{FIRST_ROWS, Pair, TIMEOUT, attach, load, wait_for_schedules};
use anyhow::ensure;
use coffer_tests::data::{csv, fingerprint};
use coffer_tests::{Outcome, Sql, eventually};
use mysql_async::prelude::Queryable;
use std::path::Path;

async fn partition_ids(pair: &Pair, table: &str) -> anyhow::Result<Vec<String>> {
    let rows = pair.target.sql().query(&format!("SHOW PARTITIONS FROM shop.{table}")).await?;
    Ok(rows.iter().map(|row| row.get("PartitionId").to_owned()).collect())
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_keeps_unchanged_partitions_and_archives_only_new_files() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    let _follower = pair.follow(&[])?;
    let size = pair.next_pass().await?["pass"]["bytes"].as_u64().unwrap();
    target.run(&attach("", "own", &pair.location("own"))).await?;
    target
        .run("CREATE BACKUP SCHEDULE s FOR DATABASE shop TO own EVERY 1 WEEK PROPERTIES ('continuous' = '1 SECOND')")
        .await?;
    let archived = async || {
        pair.next_pass().await?;
        wait_for_schedules(&pair.target).await?;
        anyhow::Ok(bytes_in(Path::new(&pair.location("own/__coffer_repository_own/archive").replace("file://", ""))))
    };
    let (mut before, mut ids) = (archived().await?, partition_ids(&pair, "sales").await?);
    assert_eq!((archived().await?, &partition_ids(&pair, "sales").await?), (before, &ids), "idle passes");

    let changes = [
        ("ALTER TABLE shop.sales RENAME sold", 3),
        ("INSERT INTO shop.sold (id, day) VALUES (-1, '2024-01-01')", 2),
        ("ALTER TABLE shop.sold ADD COLUMN extra INT DEFAULT '7'", 3),
        ("DELETE FROM shop.sold PARTITION p01 WHERE id > 1000", 2),
        ("TRUNCATE TABLE shop.sold PARTITION (p03)", 2),
        ("INSERT OVERWRITE TABLE shop.sold PARTITION (p02) (id, day) VALUES (-2, '2024-02-02')", 2),
        ("INSERT INTO shop.sold (id, day) VALUES (-3, '2024-01-01'), (-4, '2024-02-03')", 1),
    ];
    for (at, (statement, kept)) in changes.into_iter().enumerate() {
        source.run(statement).await?;
        let (after, new_ids) = (archived().await?, partition_ids(&pair, "sold").await?);
        assert_eq!(new_ids.iter().filter(|id| ids.contains(id)).count(), kept, "{statement}");
        assert!(
            (before + 1..before + size / 10).contains(&after),
            "{statement} archived {} of {size} bytes",
            after - before
        );
        (before, ids) = (after, new_ids);
        target
            .run(&format!("RESTORE DATABASE shop AS copy{at} FROM own PROPERTIES ('force_download' = 'true')"))
            .await?;
        target.job_finished(&format!("SHOW RESTORE FROM copy{at}")).await?;
        for table in ["shop.sold", &format!("copy{at}.sold")] {
            assert_eq!(
                fingerprint(&mut target, table).await?,
                fingerprint(&mut source, "shop.sold").await?,
                "{statement}"
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_on_a_follower_outlasts_the_passes_that_replace_its_tablets() -> Outcome {
    const WIDE_ROWS: u64 = 64 * 1_024;
    let pair = Pair::start(None, 3).await?;
    let mut source = pair.source.sql();
    source.run("CREATE TABLE shop.wide (id BIGINT) DISTRIBUTED BY HASH(id) BUCKETS 64 PROPERTIES ('replication_num' = '1')").await?;
    source.run("INSERT INTO shop.wide SELECT a.id * 256 + b.id FROM shop.sales a, shop.sales b WHERE a.id < 256 AND b.id < 256").await?;
    let _follower = pair.follow(&[])?;
    pair.next_pass().await?;
    let leader = pair.target.leader().await?;
    let frontend = pair.target.of("fe").find(|node| node.mysql != leader.mysql).unwrap();
    let mut connection =
        mysql_async::Conn::from_url(format!("mysql://root@{}?prefer_socket=false", frontend.mysql)).await?;
    // The result fills every buffer long before the last tablet is opened.
    let mut rows = connection.query_iter("SELECT repeat(concat(id, ''), 400) FROM shop.wide").await?;

    let mut generations = Vec::new();
    for id in 0..2 {
        generations.push(tablet_folder(&mut pair.target.sql()).await?);
        source.run(&format!("INSERT INTO shop.wide VALUES ({id})")).await?;
        pair.next_pass().await?;
    }
    let is_erased = |at: usize| {
        let path = Path::new(&generations[at]);
        eventually("replaced tablets are erased", TIMEOUT, move || async move {
            ensure!(!path.exists());
            Ok(())
        })
    };
    is_erased(1).await?;
    assert!(Path::new(&generations[0]).exists());
    assert_eq!(rows.reduce(0, |count, _: mysql_async::Row| count + 1).await?, WIDE_ROWS);
    is_erased(0).await
}

async fn tablet_folder(sql: &mut Sql) -> anyhow::Result<String> {
    Ok(sql.query("SHOW TABLETS FROM shop.wide").await?[0].get("Path").to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_is_behind_keeps_the_tablets_that_later_passes_replace() -> Outcome {
    let pair = Pair::local().await?;
    let mut target = pair.target.sql();
    let _follower = pair.follow(&[])?;
    pair.next_pass().await?;
    target.run(&attach("", "own", &pair.location("own"))).await?;
    target
        .run("CREATE BACKUP SCHEDULE s FOR DATABASE shop TO own EVERY 1 WEEK PROPERTIES ('continuous' = '1 SECOND')")
        .await?;
    wait_for_schedules(&pair.target).await?;
    target.run("PAUSE BACKUP SCHEDULE s").await?;
    for at in 0..4 {
        load(pair.source.frontend(), &format!("load{at}")).must_succeed(csv(at, FIRST_ROWS + at * 10, 10)).await?;
        pair.next_pass().await?;
    }
    let ids = partition_ids(&pair, "sales").await?;
    for change in ["ADD COLUMN extra INT", "DROP COLUMN extra"] {
        let statement = format!("ALTER TABLE shop.sales {change}");
        eventually("no pass is backing up the table", TIMEOUT, || async { pair.source.sql().run(&statement).await })
            .await?;
    }
    pair.next_pass().await?;
    let is_replaced = partition_ids(&pair, "sales").await?.iter().all(|id| !ids.contains(id));
    assert!(is_replaced, "compaction could remove a dropped column from partitions that are not archived yet");
    target.run("RESUME BACKUP SCHEDULE s").await?;
    wait_for_schedules(&pair.target).await?;
    assert_eq!(target.query("SHOW ARCHIVE ON own").await?.len(), 1, "the archive has a gap");
    Ok(())
}
