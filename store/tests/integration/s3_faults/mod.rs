//! S3 failure handling, tested against a mock server with scripted responses.

mod dialects;
mod environment;
mod gateways;
mod listings;
mod unbuffered;

use coffer_proto::v1::StorageSpec;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::s3::{S3Store, Scale};
use coffer_store::{Budget, LocalAccess, PutOptions, Store, from_bytes, open, read_all};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

type Requests = Arc<Mutex<Vec<String>>>;

/// Returns a store whose mock server sends `answers` in order, one per request, and records the request headers.
async fn scripted(answers: Vec<String>) -> Result<(Arc<dyn Store>, Requests)> {
    scripted_with(answers, &[]).await
}

async fn scripted_with(answers: Vec<String>, more: &[(&str, &str)]) -> Result<(Arc<dyn Store>, Requests)> {
    let (spec, requests) = start_mock_server(answers, more).await?;
    Ok((open(&spec, &LocalAccess::default())?, requests))
}

/// Starts a scripted server and returns a storage spec that points to it.
async fn start_mock_server(answers: Vec<String>, more: &[(&str, &str)]) -> Result<(StorageSpec, Requests)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = format!("http://{}", listener.local_addr()?);
    let requests = Requests::default();
    let seen = Arc::clone(&requests);
    tokio::spawn(async move {
        let mut mark = String::new();
        for answer in answers {
            let (connection, _) = listener.accept().await?;
            let head = exchange(connection, &answer, &mut mark).await?;
            seen.lock().unwrap_or_else(PoisonError::into_inner).push(head);
        }
        std::io::Result::Ok(())
    });
    let properties = [
        ("s3.endpoint", endpoint.as_str()),
        ("s3.access_key", "key"),
        ("s3.secret_key", "hunter2"),
        ("use_path_style", "true"),
    ];
    let spec = StorageSpec {
        location: "s3://bucket/p".to_owned(),
        properties: properties
            .iter()
            .chain(more)
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect(),
        ..StorageSpec::default()
    };
    Ok((spec, requests))
}

/// Serves one request. `{mark}` in the response is replaced by the most recent put id seen in a request.
async fn exchange(connection: TcpStream, answer: &str, mark: &mut String) -> std::io::Result<String> {
    let mut connection = BufReader::new(connection);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head).await? == 0 {
            break;
        }
    }
    let head = head.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    connection.read_exact(&mut body).await?;
    // Record small bodies such as part lists, but not the parts themselves.
    let head = if length < 4_096 { head + &String::from_utf8_lossy(&body).to_ascii_lowercase() } else { head };
    if let Some(new) = head.lines().find_map(|line| line.strip_prefix("x-amz-meta-coffer-put: ")) {
        new.clone_into(mark);
    }
    connection.write_all(answer.replace("{mark}", mark).as_bytes()).await?;
    connection.shutdown().await?;
    Ok(head)
}

fn answer(status: &str, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

fn refusal(status: &str, code: &str) -> String {
    let said = "said so";
    answer(status, "", &format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{said}</Message></Error>"))
}

#[tokio::test]
async fn throttled_requests_are_retried() -> Result<()> {
    let slow = refusal("503 Slow Down", "SlowDown");
    let (store, requests) = scripted(vec![slow.clone(), slow, answer("200 OK", "", "")]).await?;
    store.put("a", from_bytes("body"), PutOptions::default()).await?;
    assert_eq!(requests.lock().unwrap().len(), 3);
    Ok(())
}

#[tokio::test]
async fn a_recursive_delete_outlasts_throttling_and_removes_folder_markers() -> Result<()> {
    let listing = "<ListBucketResult><Contents><Key>p/a/b/</Key><Size>0</Size></Contents></ListBucketResult>";
    let (deleted, slow) = (answer("204 No Content", "", ""), refusal("503 Slow Down", "SlowDown"));
    let script = [vec![deleted.clone()], vec![slow; 4], vec![answer("200 OK", "", listing), deleted]];
    let (store, requests) = scripted(script.concat()).await?;
    store.delete("a", true).await?;
    let requests = requests.lock().unwrap();
    assert!(requests.len() == 7 && requests[6].contains("/a/b/"), "{requests:?}");
    Ok(())
}

#[tokio::test]
async fn refusals_have_the_right_kind_and_name_code_endpoint_and_bucket() -> Result<()> {
    for (status, code, kind) in [
        ("403 Forbidden", "SignatureDoesNotMatch", ErrorKind::Denied),
        ("404 Not Found", "NoSuchBucket", ErrorKind::Invalid),
        ("404 Not Found", "NoSuchKey", ErrorKind::NotFound),
        ("400 Bad Request", "AuthorizationHeaderMalformed", ErrorKind::Invalid),
    ] {
        let (store, requests) = scripted(vec![refusal(status, code); 2]).await?;
        let error = store.get("a", None).await.err().unwrap();
        assert_eq!(requests.lock().unwrap().len(), 1, "{code} must not be tried again");
        assert_eq!(error.kind(), kind, "{error}");
        for part in [code, "said so", "s3://bucket/p/a", "http://127.0.0.1:"] {
            assert!(error.message().contains(part), "{part}: {error}");
        }
        assert!(!error.message().contains("hunter2"), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn losing_a_create_race_is_reported() -> Result<()> {
    let absent = answer("404 Not Found", "", "");
    let (store, requests) = scripted(vec![absent, refusal("412 Precondition Failed", "PreconditionFailed")]).await?;
    let options = PutOptions { create_new: true, length_hint: None };
    let error = store.put("a", from_bytes("body"), options).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AlreadyExists, "{error}");
    assert!(requests.lock().unwrap()[1].contains("if-none-match: *"));
    Ok(())
}

/// A scripted answer that simulates a lost response.
const LOST: &str = "";

#[tokio::test]
async fn create_new_retries_its_head_and_recognises_its_object_after_a_lost_response() -> Result<()> {
    let (busy, absent) = (answer("503 Slow Down", "", ""), answer("404 Not Found", "", ""));
    let exists = || refusal("412 Precondition Failed", "PreconditionFailed");
    let ours = || answer("200 OK", "x-amz-meta-coffer-put: {mark}\r\n", "");
    let others = answer("200 OK", "", "");
    let new = PutOptions { create_new: true, length_hint: None };
    let begin = [busy.clone(), absent, LOST.to_owned(), exists(), busy];
    let (store, requests) = scripted([&begin[..], &[ours()]].concat()).await?;
    store.put("a", from_bytes("body"), new).await?;
    assert_eq!(requests.lock().unwrap().len(), 6);
    // Another writer created the object before the retry.
    let (store, _) = scripted([&begin[..], &[others]].concat()).await?;
    assert_eq!(store.put("a", from_bytes("body"), new).await.unwrap_err().kind(), ErrorKind::AlreadyExists);
    Ok(())
}

#[tokio::test]
async fn a_completion_with_a_lost_response_is_recognised_by_its_put_id() -> Result<()> {
    let stored = || answer("200 OK", "etag: \"e\"\r\n", "");
    let gone = || refusal("404 Not Found", "NoSuchUpload");
    let parts = [answer("200 OK", "", BEGUN), stored(), stored(), LOST.to_owned(), gone()];
    let ours = answer("200 OK", "x-amz-meta-coffer-put: {mark}\r\n", "");
    let body = || from_bytes(vec![1; 9 << 20]);
    let script = [&parts[..], &[answer("503 Slow Down", "", ""), ours]].concat();
    let (store, requests) = scripted(script).await?;
    store.put("a", body(), PutOptions::default()).await?;
    assert_eq!(requests.lock().unwrap().len(), 7);
    // An older object with the same name and size is not mistaken for this put's. The lost upload is reported as
    // `Unavailable`, because `NotFound` would suggest that the caller's files are missing.
    let older = answer("200 OK", "x-amz-meta-coffer-put: another\r\n", "");
    let (store, _) = scripted([&parts[..], &[older, answer("204 No Content", "", "")]].concat()).await?;
    let error = store.put("a", body(), PutOptions::default()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    Ok(())
}

#[tokio::test]
async fn the_first_multipart_put_sweeps_abandoned_uploads() -> Result<()> {
    let stored = answer("200 OK", "etag: \"e\"\r\n", "");
    let upload = |key: &str, began: &str| {
        format!("<Upload><Key>{key}</Key><UploadId>left</UploadId><Initiated>{began}</Initiated></Upload>")
    };
    let young = upload("p/young", "2099-01-01T00:00:00.000Z");
    let listed = format!(
        "<?xml version=\"1.0\"?><ListMultipartUploadsResult><IsTruncated>false</IsTruncated>{}{young}\
         </ListMultipartUploadsResult>",
        upload("p/old", "2019-01-01T00:00:00.000Z")
    );
    let put = [answer("200 OK", "", BEGUN), stored.clone(), stored, answer("200 OK", "", COMPLETED)];
    let sweep = [answer("200 OK", "", &listed), answer("204 No Content", "", "")];
    let (store, requests) = scripted([&put[..], &sweep].concat()).await?;
    store.put("a", from_bytes(vec![1; 9 << 20]), PutOptions::default()).await?;
    let swept = async {
        while requests.lock().unwrap().len() < 6 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), swept).await.expect("nothing is swept");
    let requests = requests.lock().unwrap();
    assert!(requests[4].starts_with("get /bucket/?uploads") && requests[4].contains("prefix=p%2f"), "{}", requests[4]);
    assert!(
        requests[5].starts_with("delete /bucket/p/old?") && requests[5].contains("uploadid=left"),
        "{}",
        requests[5]
    );
    Ok(())
}

#[tokio::test]
async fn an_interrupted_body_resumes_at_the_failed_offset() -> Result<()> {
    let broken = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 10\r\n\r\n0123".to_owned();
    let rest = answer("206 Partial Content", "content-range: bytes 4-9/10\r\n", "456789");
    let (store, requests) = scripted(vec![broken, rest]).await?;
    assert_eq!(read_all(&*store, "a", 10).await?, "0123456789");
    assert!(requests.lock().unwrap()[1].contains("range: bytes=4-\r\n"));
    Ok(())
}

#[tokio::test]
async fn a_web_site_endpoint_is_rejected() -> Result<()> {
    let page = answer("200 OK", "content-type: text/html\r\n", "<html><body>It works!</body></html>");
    let (store, _) = scripted(vec![page.clone(); 4]).await?;
    let listed: Result<Vec<_>> = async { store.list("").await?.try_collect().await }.await;
    assert!(listed.is_err(), "it must not look like an empty bucket: {listed:?}");
    Ok(())
}

#[tokio::test]
async fn an_upload_whose_body_fails_is_aborted() -> Result<()> {
    let stored = answer("200 OK", "etag: \"e\"\r\n", "");
    let script = vec![answer("200 OK", "", BEGUN), stored, answer("204 No Content", "", "")];
    let (store, requests) = scripted(script).await?;
    // Fail the body only after the first part was sent, because an unsent part would not consume its scripted response.
    let seen = Arc::clone(&requests);
    let failing = stream::once(async move {
        while seen.lock().unwrap().len() < 2 {
            tokio::task::yield_now().await;
        }
        Err(Error::cancelled("stop"))
    });
    let body = stream::once(async { Ok(bytes::Bytes::from(vec![1; 9 << 20])) }).chain(failing).boxed();
    let error = store.put("a", body, PutOptions::default()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Cancelled, "{error}");
    let requests = requests.lock().unwrap();
    assert!(requests[2].starts_with("delete /bucket/p/a?") && requests[2].contains("uploadid=u1"), "{}", requests[2]);
    Ok(())
}

#[tokio::test]
async fn an_unresolvable_bucket_host_is_distinguished_from_a_wrong_endpoint() -> Result<()> {
    // Host names under `.invalid` never resolve.
    for (path_style, says) in [("false", "set use_path_style = true"), ("true", "check s3.endpoint")] {
        let (mut spec, _) = start_mock_server(Vec::new(), &[("use_path_style", path_style)]).await?;
        spec.properties.insert("s3.endpoint".to_owned(), "http://storage.invalid:9".to_owned());
        let store = S3Store::open(&spec, &Budget::new(64 << 20))?;
        let error = store.stat("a").await.unwrap_err();
        assert!(error.message().contains(says), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn errors_include_advice() -> Result<()> {
    let refused = |status: &str, headers: &str, code: &str| {
        let body = format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>said so</Message></Error>");
        answer(status, headers, &body)
    };
    let long_ago = "date: Tue, 01 Jan 2019 00:00:00 GMT\r\n";
    for (answer, kind, says) in [
        (refused("400 Bad Request", "", "ExpiredToken"), ErrorKind::Denied, "set a new s3.session_token"),
        (refused("403 Forbidden", "", "InvalidAccessKeyId"), ErrorKind::Denied, "check s3.access_key"),
        (refused("403 Forbidden", "", "SignatureDoesNotMatch"), ErrorKind::Denied, "check s3.secret_key"),
        (refused("403 Forbidden", long_ago, "RequestTimeTooSkewed"), ErrorKind::Denied, "ahead of that of the service"),
        (refused("403 Forbidden", long_ago, "AccessDenied"), ErrorKind::Denied, "the clock of this host is"),
        (
            refused("301 Moved Permanently", "x-amz-bucket-region: eu-west-1\r\n", "PermanentRedirect"),
            ErrorKind::Invalid,
            "is in region eu-west-1: set s3.region",
        ),
        (refused("400 Bad Request", "", "AuthorizationHeaderMalformed"), ErrorKind::Invalid, "set s3.region"),
        (refused("403 Forbidden", "", "QuotaExceeded"), ErrorKind::NoSpace, "raise its quota"),
        (refused("400 Bad Request", "", "XMinioAdminBucketQuotaExceeded"), ErrorKind::NoSpace, "raise its quota"),
        (refused("404 Not Found", "", "NoSuchBucket"), ErrorKind::Invalid, "create the bucket 'bucket' first"),
    ] {
        let (store, _) = scripted(vec![answer]).await?;
        let error = store.put("a", from_bytes("x"), PutOptions::default()).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.message().contains(says), "{says}: {error}");
        assert!(!error.message().contains('\n'), "{error}");
    }
    // A `create_new` put starts with a HEAD, whose error response has no body.
    for (status, code, says) in [
        ("400 Bad Request", "ExpiredToken", "set a new s3.session_token"),
        ("403 Forbidden", "InvalidAccessKeyId", "check s3.access_key"),
    ] {
        let (store, requests) = scripted(vec![answer(status, "", ""), refused(status, "", code)]).await?;
        let options = PutOptions { create_new: true, length_hint: None };
        let error = store.put("a", from_bytes("x"), options).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
        assert!(error.message().contains(code) && error.message().contains(says), "{says}: {error}");
        let requests = requests.lock().unwrap();
        assert!(requests[1].starts_with("get ") && requests[1].contains("range: bytes=0-0\r\n"), "{}", requests[1]);
    }
    Ok(())
}

#[tokio::test]
async fn an_unresponsive_service_times_out() -> Result<()> {
    let silent = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = format!("http://{}", silent.local_addr()?);
    let properties = [("s3.endpoint", endpoint.as_str()), ("s3.access_key", "k"), ("s3.secret_key", "s")];
    let spec = StorageSpec {
        location: "s3://bucket/p".to_owned(),
        properties: properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..StorageSpec::default()
    };
    let store = open(&spec, &LocalAccess::default())?;
    let all = async {
        tokio::join!(
            async { store.stat("a").await.map(drop) },
            async { store.list("").await?.try_collect::<Vec<_>>().await.map(drop) },
            async { store.put("a", from_bytes("x"), PutOptions::default()).await.map(drop) },
            async { store.delete("a", false).await },
        )
    };
    // This takes 17 s on an idle machine.
    let (stat, list, put, delete) = tokio::time::timeout(Duration::from_secs(40), all).await.unwrap();
    for outcome in [stat, list, put, delete] {
        let error = outcome.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
        assert!(error.message().contains(&endpoint), "{error}");
    }
    Ok(())
}

const BEGUN: &str =
    "<?xml version=\"1.0\"?><InitiateMultipartUploadResult><UploadId>u1</UploadId></InitiateMultipartUploadResult>";

const COMPLETED: &str =
    "<?xml version=\"1.0\"?><CompleteMultipartUploadResult><ETag>e</ETag></CompleteMultipartUploadResult>";

#[tokio::test]
async fn keys_that_expire_during_an_upload_are_reported_and_abort_it() -> Result<()> {
    let stored = answer("200 OK", "etag: \"e\"\r\n", "");
    let expired = refusal("400 Bad Request", "ExpiredToken");
    // The abort is refused as well, which must not hide the cause.
    let (store, requests) = scripted(vec![answer("200 OK", "", BEGUN), stored, expired.clone(), expired]).await?;
    let error = store.put("a", from_bytes(vec![1; 9 << 20]), PutOptions::default()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    assert!(error.message().contains("set a new s3.session_token") && error.message().contains("p/a"), "{error}");
    let requests = requests.lock().unwrap();
    assert!(requests.len() == 4 && requests[3].starts_with("delete /bucket/p/a?"), "{}", requests[3]);
    Ok(())
}

#[tokio::test]
async fn no_memory_is_taken_for_a_part_that_never_comes() -> Result<()> {
    const PART: usize = 8 << 10;
    // The number of minimum-size parts after which the part size doubles.
    const PARTS: usize = 640;
    let stored = answer("200 OK", "etag: \"e\"\r\n", "");
    let script = [vec![answer("200 OK", "", BEGUN)], vec![stored; PARTS], vec![answer("200 OK", "", COMPLETED)]];
    let (spec, requests) = start_mock_server(script.concat(), &[]).await?;
    let memory = Budget::new(64 << 20);
    let store = S3Store::open_with(&spec, &memory, Scale { smallest_part: PART, ..Scale::default() })?;
    let parts = stream::iter((0..PARTS).map(|_| Ok(bytes::Bytes::from(vec![1; PART]))));
    // End the body only after all parts are stored.
    let end = stream::once(async move {
        let stored = async {
            while requests.lock().unwrap().len() <= PARTS || memory.used() > PART as u64 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let late = |_| Error::timeout(format!("{} bytes are taken for nothing", memory.used()));
        tokio::time::timeout(Duration::from_secs(60), stored).await.map(|()| bytes::Bytes::new()).map_err(late)
    });
    let put = store.put("a", parts.chain(end).boxed(), PutOptions::default()).await?;
    assert_eq!(put.bytes, (PARTS * PART) as u64);
    Ok(())
}

#[tokio::test]
async fn object_options_are_sent_on_every_write_path() -> Result<()> {
    let options = [
        ("s3.server_side_encryption", "aws:kms"),
        ("s3.kms_key_id", "k1"),
        ("s3.storage_class", "STANDARD_IA"),
        ("s3.session_token", "t0ken"),
        ("s3.checksums", "always"),
    ];
    let stored = answer("200 OK", "etag: \"e\"\r\nx-amz-checksum-crc32: AAAAAA==\r\n", "");
    let copied = answer("200 OK", "", "<?xml version=\"1.0\"?><CopyObjectResult><ETag>e</ETag></CopyObjectResult>");
    let head = answer("200 OK", "", "");
    let completed = answer("200 OK", "", COMPLETED);
    let begun = answer("200 OK", "", BEGUN);
    let gone = answer("204 No Content", "", "");
    let script = vec![stored.clone(), head, copied, gone, begun, stored.clone(), stored, completed];
    let (store, requests) = scripted_with(script, &options).await?;
    store.put("a", from_bytes("x"), PutOptions::default()).await?;
    store.rename("a", "b").await?;
    store.put("c", from_bytes(vec![1; 9 << 20]), PutOptions::default()).await?;
    let requests = requests.lock().unwrap();
    // AWS requires the checksum to be declared up front, sent with each part, and repeated in the completion.
    assert!(requests[4].contains("x-amz-checksum-algorithm: crc32\r\n"), "{}", requests[4]);
    for at in [5, 6] {
        assert!(requests[at].contains("x-amz-checksum-crc32: "), "{}", requests[at]);
    }
    assert_eq!(requests[7].matches("<checksumcrc32>aaaaaa==</checksumcrc32>").count(), 2, "{}", requests[7]);
    for at in [0, 2, 4] {
        for header in [
            "x-amz-server-side-encryption: aws:kms\r\n",
            "x-amz-server-side-encryption-aws-kms-key-id: k1\r\n",
            "x-amz-storage-class: standard_ia\r\n",
            "x-amz-security-token: t0ken\r\n",
        ] {
            assert!(requests[at].contains(header), "{header} in {}", requests[at]);
        }
    }
    Ok(())
}

#[tokio::test]
async fn failed_and_corrupted_parts_are_retried() -> Result<()> {
    let stored = answer("200 OK", "etag: \"e\"\r\n", "");
    let (store, requests) = scripted(vec![
        refusal("400 Bad Request", "BadDigest"),
        refusal("500 Internal Server Error", "InternalError"),
        refusal("503 Service Unavailable", "SlowDown"),
        stored,
    ])
    .await?;
    store.put("a", from_bytes(vec![1; 3 << 20]), PutOptions::default()).await?;
    assert_eq!(requests.lock().unwrap().len(), 4);
    Ok(())
}

#[tokio::test]
async fn checksums_are_sent_where_they_are_wanted() -> Result<()> {
    for (value, sent) in [("always", true), ("never", false), ("auto", false)] {
        let (store, requests) = scripted_with(vec![answer("200 OK", "", "")], &[("s3.checksums", value)]).await?;
        store.put("a", from_bytes("x"), PutOptions::default()).await?;
        let request = requests.lock().unwrap()[0].clone();
        assert_eq!(request.contains("x-amz-checksum-crc32: "), sent, "{request}");
        assert!(!request.contains("aws-chunked"), "{request}");
    }
    Ok(())
}

#[tokio::test]
async fn a_put_without_tls_carries_exactly_one_digest_that_the_service_verifies() -> Result<()> {
    for (properties, md5) in
        [(&[("s3.content_md5", "true")][..], Some(true)), (&[("s3.content_md5", "false")], Some(false)), (&[], None)]
    {
        let (store, requests) = scripted_with(vec![answer("200 OK", "", "")], properties).await?;
        store.put("a", from_bytes("x"), PutOptions::default()).await?;
        let request = requests.lock().unwrap()[0].clone();
        let has_md5 = request.contains("content-md5: ");
        assert_eq!(request.contains("unsigned-payload"), has_md5, "{request}");
        assert_eq!(request.contains("content-md5;"), has_md5, "the header must be signed: {request}");
        assert!(md5.is_none_or(|md5| md5 == has_md5), "{request}");
    }
    Ok(())
}

#[tokio::test]
async fn archived_objects_missing_permissions_and_bad_regions_are_named() -> Result<()> {
    for (code, region, kind, says) in [
        ("InvalidObjectState", "r", ErrorKind::Invalid, "the object is archived"),
        ("AccessDenied", "r", ErrorKind::Denied, "s3:ListBucket"),
        ("AccessDenied", "not_a_region", ErrorKind::Invalid, "set s3.region"),
    ] {
        // Use virtual-hosted addressing, because path-style addressing takes any region.
        let properties = [("s3.region", region), ("use_path_style", "false")];
        let (store, _) = scripted_with(vec![refusal("403 Forbidden", code)], &properties).await?;
        let error = read_all(&*store, "a", 10).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.message().contains(says), "{error}");
    }
    Ok(())
}
