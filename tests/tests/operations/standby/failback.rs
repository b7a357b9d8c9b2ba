//! The steps of "Fail back" in docs/migration.md, after a cutover and after a promotion.

use super::pair::{FIRST_ROWS, Pair, is_writable, load, wait_for_exit};
use coffer_tests::data::{csv, fingerprint};
use coffer_tests::{Cluster, Outcome};

/// The label of a load of one row, and the row's id.
const ON_NEW: (&str, u64) = ("on_new", FIRST_ROWS);
const DURING_FAILBACK: (&str, u64) = ("during_failback", FIRST_ROWS + 1);
const SENT_AGAIN: (&str, u64) = ("sent_again", FIRST_ROWS + 2);
const ONLY_ON_OLD: (&str, u64) = ("only_on_old", FIRST_ROWS + 3);

async fn load_row(cluster: &Cluster, (label, id): (&str, u64)) -> Outcome {
    load(cluster.frontend(), label).must_succeed(csv(id, id, 1)).await.map(drop)
}

/// Writes on the new cluster, then follows steps 1 to 4. Afterwards the old cluster is the pair's target.
async fn fail_back(pair: &mut Pair) -> Outcome {
    pair.reverse()?;
    let (new, old) = (&pair.source, &pair.target);
    load_row(new, ON_NEW).await?;
    let refusal = pair.run(&["--cutover"], 2).await?;
    assert!(refusal.contains("is not a standby"), "{refusal}");

    old.sql().run("ALTER DATABASE shop SET PROPERTIES ('standby' = 'true')").await?;
    assert!(!is_writable(old).await?);

    new.sql().run("DROP REPOSITORY r").await?;
    let location = pair.location("r");
    new.sql().run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION '{location}'")).await?;

    let follower = pair.follow(&[])?;
    pair.next_pass().await?;
    load_row(new, DURING_FAILBACK).await?;

    pair.run(&["--cutover"], 0).await?;
    wait_for_exit(follower, 0).await?;

    assert_eq!((is_writable(old).await?, is_writable(new).await?), (true, false));
    let rows = fingerprint(&mut old.sql(), "shop.sales").await?;
    assert_eq!(rows, fingerprint(&mut new.sql(), "shop.sales").await?);
    assert_eq!(rows[0], (FIRST_ROWS + 2).to_string());
    for label in ["first", ON_NEW.0, DURING_FAILBACK.0] {
        assert_eq!(load(old.frontend(), label).send(csv(1, 0, 1)).await?["Status"], "Label Already Exists", "{label}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_cutover_the_new_writes_come_back_and_the_new_cluster_can_follow_again() -> Outcome {
    let mut pair = Pair::local().await?;
    pair.run(&["--cutover"], 0).await?;
    fail_back(&mut pair).await?;

    pair.reverse()?;
    let (old, new) = (&pair.source, &pair.target);
    load_row(old, ONLY_ON_OLD).await?;
    new.sql().run("ALTER DATABASE shop SET PROPERTIES ('standby' = 'true')").await?;
    let mut follower = pair.follow(&[])?;
    pair.next_pass().await?;
    assert_eq!(fingerprint(&mut new.sql(), "shop.sales").await?, fingerprint(&mut old.sql(), "shop.sales").await?);
    Ok(follower.kill().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_promotion_the_rows_that_the_standby_missed_can_be_sent_again_or_recovered() -> Outcome {
    let mut pair = Pair::local().await?;
    let mut follower = pair.follow(&[])?;
    pair.next_pass().await?;
    follower.kill().await?;
    load_row(&pair.source, SENT_AGAIN).await?;
    load_row(&pair.source, ONLY_ON_OLD).await?;
    let before_the_loss = fingerprint(&mut pair.source.sql(), "shop.sales").await?;
    pair.source.frontend().kill();
    pair.promote(&[]).await?;
    pair.source.frontend().start()?;
    pair.source.until_alive().await?;
    assert!(is_writable(&pair.source).await?, "only step 1 fences the old primary");
    fail_back(&mut pair).await?;

    let (old, mut sql) = (&pair.target, pair.target.sql());
    load_row(old, SENT_AGAIN).await?;
    sql.run("RECOVER TABLE shop.sales AS old_sales").await?;
    assert_eq!(fingerprint(&mut sql, "shop.old_sales").await?, before_the_loss);
    let missing = sql.query("SELECT * FROM shop.old_sales EXCEPT SELECT * FROM shop.sales").await?;
    assert_eq!(missing.iter().map(|row| row.get("id")).collect::<Vec<_>>(), [ONLY_ON_OLD.1.to_string()]);
    Ok(())
}
