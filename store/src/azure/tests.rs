//! Tests of settings, and of responses that Azurite does not give. `store/tests/integration/azure.rs` has those against
//! Azurite.

use super::*;
use crate::{from_bytes, read_all};
use coffer_stdx::ErrorKind;
use coffer_stdx::secret::is_secret_key;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const WASBS: &str = "wasbs://box@acct.blob.core.windows.net/p";

/// `properties` are `name=value`, separated by spaces.
fn spec(location: &str, properties: &str) -> StorageSpec {
    let pairs = properties.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    let properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    StorageSpec { location: location.to_owned(), properties, ..StorageSpec::default() }
}

#[test]
fn doris_and_starrocks_spellings_name_the_same_place_and_their_secrets_are_masked() {
    for (location, properties) in [
        (
            "s3://box/p",
            "provider=AZURE s3.endpoint=acct.blob.core.windows.net s3.region=x s3.access_key=acct s3.secret_key=a2V5",
        ),
        ("s3://box/p/", "fs.azure.support=true AWS_ACCESS_KEY=acct AWS_SECRET_KEY=a2V5"),
        ("s3://box/p", "azure.account_name=acct azure.account_key=a2V5 azure.auth_type=SharedKey"),
        (WASBS, "azure.blob.storage_account=acct azure.blob.shared_key=a2V5"),
        (WASBS, "azure.blob.container=box azure.blob.sas_token=?sv=1&sig=a2V5"),
        ("azblob://box/p", "azure.sas_token=https://acct.blob.core.windows.net/box?sv=1&sig=a2V5"),
        (WASBS, "azure.sas_token=https://acct.blob.core.windows.net/?sv=1&sig=a2V5"),
        ("wasb://box@acct.blob.core.windows.net/p", "fs.azure.account.key.acct.blob.core.windows.net=a2V5"),
        ("abfss://box@acct.dfs.core.windows.net/p", "azure.adls2.shared_key=a2V5"),
        ("azblob://box/p", "azure.blob.endpoint=https://acct.blob.core.windows.net/ azure.blob.shared_key=a2V5"),
    ] {
        let spec = spec(location, properties);
        assert!(serves(location, &spec.properties), "{properties}");
        let settings = Settings::parse(&spec).unwrap();
        assert_eq!(format!("{} {settings:?}", settings.account), "acct https://acct.blob.core.windows.net/box/p/");
        assert!(spec.properties.iter().all(|(name, value)| is_secret_key(name) || !value.contains("a2V5")));
    }
    assert!(!serves("s3://box", &spec("", "provider=S3").properties));
    assert!(same_property("s3.secret_key", "azure.blob.shared_key") && !same_property("x", "x"));
}

#[test]
fn bad_settings_are_refused_without_repeating_secrets() {
    for (location, properties, says) in [
        (WASBS, "", "no Azure credentials"),
        (WASBS, "azure.account_key=a2V5 azure.sas_token=sig=hunter2", "two Azure credentials"),
        (WASBS, "azure.account_key=hunter2!", "not Base64"),
        (WASBS, "azure.sas_token=hunter2", "malformed"),
        (WASBS, "azure.sas_token=https://acct.blob.core.windows.net/other?sig=hunter2", "not that of the container"),
        (
            WASBS,
            "azure.sas_token=https://else.blob.core.windows.net/box?sig=hunter2",
            "different Azure storage accounts",
        ),
        (WASBS, "azure.account_key=a2V5 s3.secret_key=hunter2", "another name"),
        (WASBS, "azure.blob.oauth2_use_managed_identity=true", "not supported"),
        (WASBS, "azure.auth_type=OAuth2", "not supported"),
        (WASBS, "s3.storage_class=Cool", "'s3.storage_class' is unknown"),
        (WASBS, "s3.access_key=hunter2", "different Azure storage accounts"),
        (WASBS, "azure.blob.container=other", "differs"),
        (WASBS, "provider=S3", "must be AZURE"),
        (WASBS, "azure.endpoint=https://host?sig=hunter2", "endpoint is invalid"),
        (WASBS, "azure.endpoint=acct.blob.core.windows.net/box", "endpoint is invalid"),
        ("azblob://box/p?sig=hunter2", "", "has a query"),
        ("wasbs://acct.blob.core.windows.net/box", "", "container's name"),
        ("azblob://box/../other", "", "'..'"),
        ("azblob://box", "azure.account_key=a2V5", "account is missing"),
    ] {
        let error = Settings::parse(&spec(location, properties)).unwrap_err();
        assert!(error.message().contains(says) && !error.message().contains("hunter2"), "{properties}: {error}");
    }
}

/// A store whose server sends each of `responses` on one connection, and closes none.
async fn scripted(responses: Vec<String>, scale: Scale) -> AzureStore {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let properties =
        format!("azure.endpoint=http://{}/acct azure.sas_token=sig=hunter2", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut open = Vec::new();
        for response in responses {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            lines.get_mut().write_all(response.as_bytes()).await.unwrap();
            open.push(lines);
        }
        std::future::pending::<()>().await;
    });
    AzureStore::open(&spec("azblob://box", &properties), &Budget::new(1 << 20), scale).unwrap()
}

fn response(status: u16, code: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\nx-ms-error-code: {code}\r\netag: \"1\"\r\n\
         last-modified: Mon, 01 Jan 2024 00:00:00 GMT\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn errors_are_classified_by_code_and_hold_no_token() {
    for (status, code, kind) in [
        (404, "BlobNotFound", ErrorKind::NotFound),
        (404, "ContainerNotFound", ErrorKind::Invalid),
        (404, "", ErrorKind::Unavailable),
        (407, "", ErrorKind::Denied),
        (409, "BlobArchived", ErrorKind::Invalid),
        (409, "BlobImmutableDueToPolicy", ErrorKind::Denied),
        (403, "AuthenticationFailed", ErrorKind::Denied),
        (503, "ServerBusy", ErrorKind::Unavailable),
    ] {
        let store = scripted(vec![response(status, code, "/a?sig=hunter2"); 2], Scale::default()).await;
        let error = read_all(&store, "a", 99).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(
            error.message().contains("/acct/box/a") && !format!("{error} {store:?}").contains("hunter2"),
            "{error}"
        );
        assert_eq!(store.delete("a", false).await.is_ok(), kind == ErrorKind::NotFound, "{code}");
    }
}

#[tokio::test]
async fn emptied_directories_are_removed_and_a_flat_account_is_asked_once() {
    let directory = || response(200, "", "").replace("etag", "x-ms-resource-type: directory\r\netag");
    let (done, absent) = (|| response(202, "", ""), || response(404, "BlobNotFound", ""));
    let not_empty = response(409, "DirectoryIsNotEmpty", "");
    for script in [vec![directory(), done(), directory(), done(), directory(), not_empty], vec![absent(), done()]] {
        // The next delete gets this answer only if the first has sent exactly the scripted requests.
        let store = scripted([script, vec![response(409, "SnapshotsPresent", "")]].concat(), Scale::default()).await;
        store.delete("a/b/c/d", false).await.unwrap();
        assert_eq!(store.delete("a/e", false).await.unwrap_err().kind(), ErrorKind::Denied);
    }
}

#[tokio::test]
async fn stalled_requests_and_bodies_time_out() {
    let scale = Scale { stall: Duration::from_millis(200), ..Scale::default() };
    let store = scripted(vec![response(200, "", "begin-end").replace("-end", "")], scale).await;
    assert_eq!(read_all(&store, "a", 99).await.unwrap_err().kind(), ErrorKind::Timeout);
    assert_eq!(store.put("a", from_bytes("x"), PutOptions::default()).await.unwrap_err().kind(), ErrorKind::Timeout);
}

#[tokio::test]
async fn a_listing_is_complete_or_fails() {
    let page = |blobs: &str, next: &str| {
        let xml =
            format!("<EnumerationResults><Blobs>{blobs}</Blobs><NextMarker>{next}</NextMarker></EnumerationResults>");
        response(200, "", &xml)
    };
    let folder = |name: &str| page(&format!("<BlobPrefix><Name>{name}/</Name></BlobPrefix>"), "");
    for (responses, wanted) in [
        (vec![page("", "m"), response(503, "ServerBusy", ""), folder("a")], Ok(vec![Child::Folder("a".to_owned())])),
        (vec![page("", "m"); 5], Err(ErrorKind::Unavailable)),
        (vec![response(200, "", "<html></html>"); 4], Err(ErrorKind::Unavailable)),
        (vec![folder("a//b")], Err(ErrorKind::Invalid)),
    ] {
        let listing = scripted(responses, Scale::default()).await.children("").await.unwrap();
        assert_eq!(listing.try_collect::<Vec<_>>().await.map_err(|error| error.kind()), wanted);
    }
}

#[tokio::test]
async fn locks_and_oversized_objects_are_refused() {
    let store = scripted(Vec::new(), Scale::default()).await;
    let lock = store.lock("a", Retention { mode: crate::lock::LockMode::Governance, until_ms: 1 }).await;
    let put = store.put("a", from_bytes("x"), PutOptions { create_new: false, length_hint: Some(1 << 40) }).await;
    assert_eq!([lock.unwrap_err().kind(), put.unwrap_err().kind()], [ErrorKind::NotSupported; 2]);
}

#[test]
fn a_scan_lists_no_blob_twice() {
    let starts = ["r/run1", "r/run23"].map(str::to_owned);
    let listings = super::by_blob_prefix(&starts).unwrap();
    assert!(listings.iter().any(|(blobs, _)| blobs == "r/run"), "{listings:?}");
    assert!(listings.iter().all(|(_, served)| *served == starts), "{listings:?}");
}
