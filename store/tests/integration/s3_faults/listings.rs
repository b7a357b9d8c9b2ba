//! S3 listings that are truncated without a continuation token, and keys that are not valid object paths.

use super::*;
use coffer_store::Entry;

fn page(keys: &[&str], is_truncated: bool) -> String {
    let keys: String =
        keys.iter().map(|key| format!("<Contents><Key>p/{key}</Key><Size>1</Size></Contents>")).collect();
    answer(
        "200 OK",
        "",
        &format!("<ListBucketResult><IsTruncated>{is_truncated}</IsTruncated>{keys}</ListBucketResult>"),
    )
}

async fn paths(store: &dyn Store) -> Result<Vec<String>> {
    store.list("").await?.map_ok(|object| object.path).try_collect().await
}

#[tokio::test]
async fn a_listing_without_a_token_continues_by_marker() -> Result<()> {
    let (store, requests) = scripted(vec![page(&["a", "b"], true), page(&["c"], true), page(&["d"], false)]).await?;
    assert_eq!(paths(&*store).await?, ["a", "b", "c", "d"]);
    let second = requests.lock().unwrap()[1].clone();
    assert!(second.contains("marker=p%2fb") && !second.contains("list-type"), "{second}");
    Ok(())
}

#[tokio::test]
async fn a_truncated_listing_that_cannot_continue_is_an_error() -> Result<()> {
    for script in [vec![page(&[], true)], vec![page(&["a"], true); 2]] {
        let error = paths(&*scripted(script).await?.0).await.unwrap_err();
        assert!(error.message().contains("truncated the listing"), "{error}");
    }
    let versions = "<ListVersionsResult><IsTruncated>true</IsTruncated></ListVersionsResult>";
    let error = scripted(vec![answer("200 OK", "", versions)]).await?.0.purge("a", true).await.unwrap_err();
    assert!(error.message().contains("truncated the listing"), "{error}");
    Ok(())
}

#[tokio::test]
async fn keys_that_are_no_paths_are_unreadable_entries() -> Result<()> {
    let long = "x".repeat(201);
    let (store, _) = scripted(vec![page(&["a", "folder/", "b//c", &long], false)]).await?;
    let entries: Vec<Entry> = store.entries("", true).await?.try_collect().await?;
    let found: Vec<_> = entries.iter().map(|entry| (entry.path(), matches!(entry, Entry::Object(_)))).collect();
    assert_eq!(found, [("a", true), ("b//c", false), (&long, false)]);
    Ok(())
}
