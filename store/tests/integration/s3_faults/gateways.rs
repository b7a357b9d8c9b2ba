//! Answers of proxies and of other S3 services that the contract suite's servers do not give.

use super::*;

fn listing(keys: &[&str]) -> String {
    let objects: String = keys.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect();
    answer("200 OK", "", &format!("<ListBucketResult><IsTruncated>false</IsTruncated>{objects}</ListBucketResult>"))
}

#[tokio::test]
async fn a_404_without_a_code_counts_once_the_storage_confirms_it() -> Result<()> {
    let bare = || answer("404 Not Found", "", "");
    for script in [vec![bare(), refusal("404 Not Found", "NoSuchKey")], vec![bare(), bare(), listing(&["p/ab"])]] {
        let (store, requests) = scripted(script.clone()).await?;
        assert_eq!(store.stat("a").await.unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(requests.lock().unwrap().len(), script.len());
    }
    let (store, _) = scripted(vec![bare(), listing(&["p/a"]), answer("200 OK", "", "abc")]).await?;
    assert_eq!(read_all(&*store, "a", 9).await?, "abc");
    Ok(())
}

#[tokio::test]
async fn a_changed_range_is_cut_continued_or_refused() -> Result<()> {
    let part = |range: &str, body| answer("206 Partial Content", &format!("content-range: bytes {range}/10\r\n"), body);
    let size = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 10\r\n\r\n".to_owned();
    for (script, wanted) in [
        (vec![part("0-7", "01234567")], Ok("2345")),
        (vec![part("2-3", "23"), part("4-5", "45")], Ok("2345")),
        (vec![answer("206 Partial Content", "", "2345")], Ok("2345")),
        (vec![answer("200 OK", "", "2345"), size], Ok("2345")),
        (vec![part("3-6", "3456"); 4], Err(ErrorKind::Unavailable)),
    ] {
        let (store, _) = scripted(script).await?;
        let read: Result<Vec<_>> = async { store.get("a", Some(2..6)).await?.try_collect().await }.await;
        assert_eq!(read.map(|chunks| chunks.concat()).map_err(|error| error.kind()), wanted.map(Vec::from));
    }
    Ok(())
}

#[tokio::test]
async fn an_answer_that_is_not_the_whole_object_is_an_outage() -> Result<()> {
    let size = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 10\r\n\r\n".to_owned();
    let cut = "HTTP/1.1 200 OK\r\nconnection: close\r\netag: \"1\"\r\n\r\n0123".to_owned();
    let short = || answer("206 Partial Content", "content-range: bytes 4-9/10\r\n", "45");
    for script in [
        vec![answer("200 OK", "", "<HTML>Log in</HTML>"); 4],
        vec![answer("200 OK", "", "<?xml version='1.0'?><Error/>"); 4],
        vec![answer("200 OK", "content-type: application/json\r\netag: W/\"1\"\r\n", "{}"); 4],
        [answer("200 OK", "etag: \"1\"\r\ncontent-encoding: gzip\r\n", "packed"), size.clone()]
            .into_iter()
            .cycle()
            .take(8)
            .collect(),
        [cut, size].into_iter().chain(std::iter::repeat_with(short).take(8)).collect(),
    ] {
        let (store, _) = scripted(script.clone()).await?;
        assert_eq!(
            read_all(&*store, "a", 99).await.map_err(|error| error.kind()),
            Err(ErrorKind::Unavailable),
            "{script:?}"
        );
    }
    let (store, _) = scripted(vec![answer("200 OK", "content-type: text/html\r\n", "Log in"); 4]).await?;
    assert!(store.delete("a", false).await.unwrap_err().message().contains("a web page"));
    Ok(())
}

#[tokio::test]
async fn an_answer_without_content_is_no_web_page() -> Result<()> {
    let (store, _) = scripted(vec![answer("204 No Content", "content-type: text/html\r\n", ""); 4]).await?;
    assert_eq!(store.delete("a", false).await, Ok(()));
    Ok(())
}

#[tokio::test]
async fn refusals_of_proxies_key_services_and_full_buckets_are_explained() -> Result<()> {
    let denied =
        |said| answer("403 X", "", &format!("<Error><Code>AccessDenied</Code><Message>{said}</Message></Error>"));
    for (response, kind, says) in [
        (answer("407 X", "", ""), ErrorKind::Denied, "HTTPS_PROXY"),
        (answer("413 X", "", "<html></html>"), ErrorKind::Invalid, "client_max_body_size"),
        (refusal("400 X", "KMS.DisabledException"), ErrorKind::Denied, "enable it"),
        (refusal("403 X", "InsufficientStorageSpace"), ErrorKind::NoSpace, "is full"),
        (denied("Cannot upload files, storage cap exceeded."), ErrorKind::NoSpace, "is full"),
        (denied("Transaction cap exceeded"), ErrorKind::Denied, "cap exceeded"),
    ] {
        let (store, _) = scripted(vec![response; 4]).await?;
        let error = store.put("a", from_bytes("x"), PutOptions::default()).await.unwrap_err();
        assert!(error.kind() == kind && error.message().contains(says), "{error}");
    }
    Ok(())
}
