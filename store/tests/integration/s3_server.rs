//! Tests against a real S3 server beyond the contract suite, mainly of the process environment.
//!
//! Credentials and certificates come from the environment, so these tests run in child processes. They start the test
//! `child`, which performs the action named in `COFFER_TEST_CHILD`.

use coffer_proto::v1::StorageSpec;
use coffer_stdx::{Error, ErrorKind, Result, testing};
use coffer_store::retrying::Retrying;
use coffer_store::s3::{S3Store, Scale};
use coffer_store::suite::Suite;
use coffer_store::suite::wire::{Harm, Way, Wire};
use coffer_store::{Budget, LocalAccess, PutOptions, Store, from_bytes, open, read_all};
use futures::{StreamExt, TryStreamExt, stream};
use std::process::Output;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// Timeout for an expected error, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn variable(name: &str) -> String {
    testing::server_variable(&format!("COFFER_TEST_S3{name}")).unwrap_or_default()
}

fn spec(endpoint: &str, keys: bool, prefix: &str) -> StorageSpec {
    let (key, secret) = (variable("_KEY"), variable("_SECRET"));
    let mut properties = vec![("s3.endpoint", endpoint), ("use_path_style", "true")];
    if keys {
        properties.extend([("s3.access_key", key.as_str()), ("s3.secret_key", secret.as_str())]);
    }
    StorageSpec {
        location: format!("s3://{}/{prefix}", variable("_BUCKET")),
        properties: properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        ..StorageSpec::default()
    }
}

fn at(endpoint: &str, keys: bool) -> Result<Arc<dyn Store>> {
    open(&spec(endpoint, keys, &uuid::Uuid::new_v4().to_string()), &LocalAccess::default())
}

async fn round_trip(store: &dyn Store) -> Result<()> {
    store.put("a/b", from_bytes("hello"), PutOptions::default()).await?;
    assert_eq!(read_all(store, "a/b", 5).await?, "hello");
    store.delete("a", true).await
}

/// Runs the test `child` in a new process with `variables` set and other relevant variables cleared.
async fn run_child(what: &str, variables: &[(&str, &str)]) -> Result<Output> {
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.args(["s3_server::child", "--exact", "--nocapture", "--include-ignored"]).env("COFFER_TEST_CHILD", what);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("AWS_")) {
        command.env_remove(name);
    }
    // Keep the user's AWS config and credentials files from affecting the outcome.
    command.envs([("AWS_CONFIG_FILE", "/nonexistent"), ("AWS_SHARED_CREDENTIALS_FILE", "/nonexistent")]);
    command.envs(variables.iter().copied()).kill_on_drop(true);
    let ended = tokio::time::timeout(TIMEOUT * 2, command.output()).await;
    Ok(ended.map_err(|_| Error::timeout("the child did not end"))??)
}

#[tokio::test]
#[ignore = "started by the others, in a process of its own"]
async fn child() -> Result<()> {
    let outcome = match std::env::var("COFFER_TEST_CHILD").unwrap_or_default().as_str() {
        "surroundings" => round_trip(&*at(&variable(""), false)?).await,
        "tls" => round_trip(&*at(&variable("_TLS"), true)?).await,
        other => Err(Error::invalid(format!("no such child: {other}"))),
    };
    #[allow(clippy::print_stdout, reason = "what the parent reads")]
    {
        println!("outcome: {outcome:?}");
    }
    Ok(())
}

fn succeeded(output: &Output) {
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("outcome: Ok(())"), "{said}{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
async fn keys_come_from_the_environment() -> Result<()> {
    if testing::server("COFFER_TEST_S3", "s3_server::keys_come_from_the_environment").is_none() {
        return Ok(());
    }
    let (key, secret) = (variable("_KEY"), variable("_SECRET"));
    let keys = [("AWS_ACCESS_KEY_ID", key.as_str()), ("AWS_SECRET_ACCESS_KEY", secret.as_str())];
    succeeded(&run_child("surroundings", &keys).await?);
    Ok(())
}

/// A mock instance metadata service that serves role credentials.
async fn metadata_service(key: String, secret: String) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let (key, secret) = (key.clone(), secret.clone());
            tokio::spawn(async move {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    let Ok(byte) = socket.read_u8().await else { return };
                    request.push(byte);
                }
                let request = String::from_utf8_lossy(&request).into_owned();
                let path = request.split(' ').nth(1).unwrap_or_default();
                let (status, body) = match path {
                    "/latest/api/token" => ("200 OK", "a-token".to_owned()),
                    path if path.ends_with("/security-credentials-extended/")
                        || path.ends_with("/security-credentials/") =>
                    {
                        ("200 OK", "backup-role".to_owned())
                    }
                    path if path.ends_with("/backup-role") => (
                        "200 OK",
                        format!(
                            "{{\"Code\":\"Success\",\"Type\":\"AWS-HMAC\",\"LastUpdated\":\"2026-01-01T00:00:00Z\",\
                             \"AccessKeyId\":\"{key}\",\"SecretAccessKey\":\"{secret}\",\"Token\":\"\",\
                             \"AccountId\":\"1\",\"Expiration\":\"2099-01-01T00:00:00Z\"}}"
                        ),
                    ),
                    _ => ("404 Not Found", String::new()),
                };
                let ttl = "x-aws-ec2-metadata-token-ttl-seconds: 21600\r\n";
                let length = body.len();
                let answer =
                    format!("HTTP/1.1 {status}\r\n{ttl}connection: close\r\ncontent-length: {length}\r\n\r\n{body}");
                let _ = socket.write_all(answer.as_bytes()).await;
            });
        }
    });
    Ok(format!("http://{address}"))
}

#[tokio::test]
async fn keys_come_from_the_instance_role() -> Result<()> {
    if testing::server("COFFER_TEST_S3", "s3_server::keys_come_from_the_instance_role").is_none() {
        return Ok(());
    }
    // The test server does not support session tokens, so the mock returns an empty one.
    let service = metadata_service(variable("_KEY"), variable("_SECRET")).await?;
    succeeded(&run_child("surroundings", &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.as_str())]).await?);
    Ok(())
}

/// Only a complete lack of credentials is `Denied`, which fails a job. An overloaded or unresponsive metadata service
/// gives a transient error.
#[tokio::test]
async fn without_any_keys_the_error_says_where_they_were_looked_for() -> Result<()> {
    let silent = TcpListener::bind("127.0.0.1:0").await?;
    let silent = format!("http://{}", silent.local_addr()?);
    for (service, kind) in [
        (metadata_service_with_status("404 Not Found").await?, "kind: Denied"),
        (metadata_service_with_status("503 Service Unavailable").await?, "kind: Unavailable"),
        (silent.clone(), "kind: Unavailable"),
    ] {
        let begun = Instant::now();
        let variables = [
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.as_str()),
            ("COFFER_TEST_S3", silent.as_str()),
            ("COFFER_TEST_S3_BUCKET", "bucket"),
        ];
        let output = run_child("surroundings", &variables).await?;
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains(kind) && said.contains("no credentials") && !said.contains("\\n"), "{kind}: {said}");
        assert!(begun.elapsed() < TIMEOUT, "{:?}", begun.elapsed());
    }
    Ok(())
}

/// A mock metadata service that issues tokens and answers all other requests with `status`.
async fn metadata_service_with_status(status: &'static str) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                let Ok(byte) = socket.read_u8().await else { break };
                request.push(byte);
            }
            let is_token = request.starts_with(b"PUT /latest/api/token");
            let (status, body) = if is_token { ("200 OK", "a-token") } else { (status, "") };
            let head = "x-aws-ec2-metadata-token-ttl-seconds: 21600\r\nconnection: close";
            let answer = format!("HTTP/1.1 {status}\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let _ = socket.write_all(answer.as_bytes()).await;
        }
    });
    Ok(format!("http://{address}"))
}

#[tokio::test]
async fn certificates_are_checked_and_an_authority_can_be_named() -> Result<()> {
    if testing::server("COFFER_TEST_S3_TLS", "s3_server::certificates_are_checked").is_none() {
        return Ok(());
    }
    succeeded(&run_child("tls", &[("SSL_CERT_FILE", variable("_CA").as_str())]).await?);
    let refused = run_child("tls", &[("SSL_CERT_FILE", "/etc/ssl/certs/ca-certificates.crt")]).await?;
    let said = String::from_utf8_lossy(&refused.stdout);
    assert!(said.contains("kind: Unavailable") && said.contains("SSL_CERT_FILE") && said.contains("restart"), "{said}");
    Ok(())
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_once_it_is_named() -> Result<()> {
    let Some(endpoint) = testing::server("COFFER_TEST_S3", "s3_server::a_self_signed_certificate") else {
        return Ok(());
    };
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let (key, file) = (rcgen::KeyPair::generate().unwrap(), tempfile::NamedTempFile::new()?);
    let certificate = params.self_signed(&key).unwrap();
    std::fs::write(&file, certificate.pem())?;
    #[expect(deprecated, reason = "Coffer's TLS uses ring")]
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.der().clone()], key.serialize_der().try_into().unwrap());
    let (tls, listener) =
        (tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap())), TcpListener::bind("127.0.0.1:0").await?);
    let port = listener.local_addr()?.port();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (accepted, server) = (tls.accept(socket), endpoint.trim_start_matches("http://").to_owned());
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut accepted.await?, &mut tokio::net::TcpStream::connect(server).await?)
                    .await
            });
        }
    });
    let (named, others) = (file.path().to_str().unwrap(), variable("_CA"));
    for (host, trusted, says) in [
        ("localhost", named, "outcome: Ok(())"),
        ("127.0.0.1", named, "for other names"),
        ("localhost", &others, "is not trusted"),
    ] {
        let endpoint = format!("https://{host}:{port}");
        let output = run_child("tls", &[("COFFER_TEST_S3_TLS", &endpoint), ("SSL_CERT_FILE", trusted)]).await?;
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains(says), "{host}: {said}");
    }
    Ok(())
}

#[tokio::test]
async fn abandoned_uploads_are_swept_and_others_left() -> Result<()> {
    let test = "s3_server::abandoned_uploads_are_swept_and_others_left";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let prefix = uuid::Uuid::new_v4().to_string();
    let store = S3Store::open(&spec(&endpoint, true, &prefix), &Budget::new(64 << 20))?;
    let (reached, mut halted) = tokio::sync::mpsc::channel(1);
    let body = stream::once(async { Ok(bytes::Bytes::from(vec![7; 9 << 20])) }).chain(stream::once(async move {
        let _ = reached.send(()).await;
        std::future::pending().await
    }));
    // Simulate a crash during a put, so that its upload is never aborted.
    let dying = S3Store::open(&spec(&endpoint, true, &prefix), &Budget::new(64 << 20))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let put = runtime.spawn(async move { dying.put("a/b", body.boxed(), PutOptions::default()).await });
    halted.recv().await.expect("the put asks for more");
    runtime.shutdown_background();
    drop(put);
    assert_eq!(store.sweep(Duration::from_secs(3600)).await?, 0, "a young upload may be somebody's");
    assert_eq!(store.sweep(Duration::ZERO).await?, 1);
    assert_eq!(store.sweep(Duration::ZERO).await?, 0);
    let left: Vec<_> = store.list("").await?.try_collect().await?;
    assert_eq!(left, []);
    Ok(())
}

#[tokio::test]
async fn objects_above_the_copy_limit_can_be_renamed() -> Result<()> {
    let test = "s3_server::objects_above_the_copy_limit_can_be_renamed";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let spec = spec(&endpoint, true, &uuid::Uuid::new_v4().to_string());
    let scale = Scale { largest_copy: 5 << 20, ..Scale::default() };
    let store = S3Store::open_with(&spec, &Budget::new(64 << 20), scale)?;
    let bytes: Vec<u8> = (0..(11 << 20) + 5_u32).map(|at| (at >> 8) as u8 ^ at as u8).collect();
    store.put("from %/x", from_bytes(bytes.clone()), PutOptions::default()).await?;
    store.rename("from %/x", "to").await?;
    assert!(read_all(&store, "to", u64::MAX).await? == bytes);
    assert_eq!(store.stat("from %/x").await.unwrap_err().kind(), ErrorKind::NotFound);
    store.delete("to", false).await
}

#[tokio::test]
async fn errors_from_the_real_server_name_the_cause() -> Result<()> {
    let test = "s3_server::errors_from_the_real_server_name_the_cause";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let keys = spec(&endpoint, true, "p");
    let with = |name: &str, value: &str| {
        let mut spec = keys.clone();
        spec.properties.insert(name.to_owned(), value.to_owned());
        spec
    };
    let no_bucket = StorageSpec { location: "s3://no-such-bucket/p".to_owned(), ..keys.clone() };
    for (spec, kind, says) in [
        (no_bucket, ErrorKind::Invalid, "create the bucket 'no-such-bucket' first"),
        (with("s3.access_key", "wrong"), ErrorKind::Denied, "check s3.access_key"),
        (with("s3.secret_key", "wrong"), ErrorKind::Denied, "check s3.secret_key"),
    ] {
        let store = open(&spec, &LocalAccess::default())?;
        let list = async { store.list("").await?.try_collect::<Vec<_>>().await }.await.unwrap_err();
        let put = store.put("a", from_bytes("x"), PutOptions::default()).await.unwrap_err();
        for error in [list, put] {
            assert_eq!(error.kind(), kind, "{error}");
            assert!(error.message().contains(says), "{error}");
        }
    }
    Ok(())
}

/// Scaled 1:1024, with 8 KiB parts instead of 8 MiB and an object just over 5 MiB. After 640 minimum-size parts (5 GiB
/// at full scale) the part size doubles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scaled_down_5_gib_object_is_uploaded_in_hundreds_of_parts() -> Result<()> {
    let test = "s3_server::a_scaled_down_5_gib_object_is_uploaded_in_hundreds_of_parts";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let spec = spec(&endpoint, true, &uuid::Uuid::new_v4().to_string());
    let scale = Scale { smallest_part: 8 << 10, ..Scale::default() };
    let store = S3Store::open_with(&spec, &Budget::new(64 << 20), scale)?;
    let bytes = (5 << 20) + 3 * (16 << 10) + 77;
    Suite::new(Arc::new(store), "suite").big(bytes).only("big").run().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_connection_does_not_hang_the_store() -> Result<()> {
    let test = "s3_server::a_stalled_connection_does_not_hang_the_store";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let wire = Arc::new(Wire::to(endpoint.trim_start_matches("http://")).await?);
    let spec = spec(&format!("http://{}", wire.address()), true, &uuid::Uuid::new_v4().to_string());
    let scale = Scale { stall: Duration::from_secs(2), ..Scale::default() };
    let store = S3Store::open_with(&spec, &Budget::new(64 << 20), scale)?;
    let store = Retrying::new(Arc::new(store), S3Store::RETRY);
    Suite::new(Arc::new(store), "suite").only("large").wire(wire, false).silence().run().await
}

/// The first put uses signed chunks. Its failure makes the store send parts, as it does from the start with `Content-MD5`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_refuses_an_unbuffered_put_with_a_changed_byte() -> Result<()> {
    let test = "s3_server::the_server_refuses_an_unbuffered_put_with_a_changed_byte";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let wire = Wire::to(endpoint.trim_start_matches("http://")).await?;
    let data = bytes::Bytes::from_iter((0..(8 << 20) + 99_999).map(|at: u32| (at % 251) as u8));
    let digests = coffer_store::digest::BodyDigests { length: data.len() as u64, ..Default::default() };
    for (md5, faults) in [
        ("false", [None, Some(1 << 20), Some(8_480_000)]),
        ("false", [Some(9_000), Some(9_000), None]),
        ("true", [Some(9_000), None, Some(8_300_000)]),
    ] {
        let mut spec = spec(&format!("http://{}", wire.address()), true, &uuid::Uuid::new_v4().to_string());
        spec.properties.insert("s3.content_md5".to_owned(), md5.to_owned());
        let store = open(&spec, &LocalAccess::default())?;
        for fault in faults {
            fault.inspect(|after| wire.arm(Way::Up, *after, Harm::Garble));
            let put = store.put_unbuffered("a", from_bytes(data.clone()), digests.clone(), PutOptions::default()).await;
            if fault.is_some() {
                assert!(wire.has_harmed() && put.is_err_and(|error| error.kind().is_transient()), "{md5} {faults:?}");
                assert_eq!(store.list("").await?.count().await, 0);
            } else {
                assert!(read_all(&*store, &put?.path, u64::MAX).await? == data);
                store.delete("a", false).await?;
            }
        }
    }
    Ok(())
}

/// Uses a bucket with a 1 MiB quota.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_bucket_is_reported_and_leaves_no_partial_object() -> Result<()> {
    let test = "s3_server::a_full_bucket_is_reported_and_leaves_no_partial_object";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let prefix = uuid::Uuid::new_v4();
    let spec =
        StorageSpec { location: format!("s3://{}/{prefix}", variable("_FULL_BUCKET")), ..spec(&endpoint, true, "") };
    let store = open(&spec, &LocalAccess::default())?;
    store.put("kept", from_bytes("x"), PutOptions::default()).await?;
    // Test a single request, and a multipart upload whose first parts fit.
    let scaled = Scale { smallest_part: 64 << 10, ..Scale::default() };
    let by_parts: Arc<dyn Store> = Arc::new(S3Store::open_with(&spec, &Budget::new(64 << 20), scaled)?);
    for writer in [&store, &by_parts] {
        let put = writer.put("large", from_bytes(vec![7; 3 << 20]), PutOptions::default());
        let error = tokio::time::timeout(TIMEOUT, put).await.expect("it hangs").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NoSpace, "{error}");
        let wanted = ["QuotaExceeded", &endpoint, "free space in the bucket", "raise its quota", &prefix.to_string()];
        for part in wanted {
            assert!(error.message().contains(part), "{part}: {error}");
        }
        assert!(!error.message().contains('\n'), "{error}");
        let left: Vec<_> = store.list("").await?.map_ok(|object| object.path).try_collect().await?;
        assert_eq!(left, ["kept"]);
    }
    store.delete("kept", false).await
}

/// Enables the checksums that are used with AWS, because the tests cannot reach AWS itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_object_is_uploaded_with_checksums() -> Result<()> {
    let test = "s3_server::a_large_object_is_uploaded_with_checksums";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let mut spec = spec(&endpoint, true, &uuid::Uuid::new_v4().to_string());
    spec.properties.insert("s3.checksums".to_owned(), "always".to_owned());
    Suite::new(open(&spec, &LocalAccess::default())?, "suite").only("large").run().await
}

#[tokio::test]
async fn bos_works_with_its_own_property_names() -> Result<()> {
    let test = "s3_server::bos_works_with_its_own_property_names";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let properties = [
        ("bos_endpoint", endpoint),
        ("bos_accesskey", variable("_KEY")),
        ("bos_secret_accesskey", variable("_SECRET")),
        // Virtual-hosted bucket names do not resolve in the test environment.
        ("use_path_style", "true".to_owned()),
    ];
    let location = format!("bos://{}/{}", variable("_BUCKET"), uuid::Uuid::new_v4());
    let properties = properties.map(|(key, value)| (key.to_owned(), value)).into();
    round_trip(&*open(&StorageSpec { location, properties, ..StorageSpec::default() }, &LocalAccess::default())?).await
}
