//! Contract cases for a gateway that answers HTTP requests itself. An intact object must never look missing or damaged.

use super::place::{Fixture, contract_violation, ensure, ensure_same_bytes, expect_kind};
use super::wire::Wire;
use coffer_stdx::{ErrorKind, Result};

const CONTENT: &str = "0123456789";

fn response(status: &str, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

/// Whether a request is for the case's object or for a missing one, and so no listing.
fn is_for_object(head: &str) -> bool {
    head.split(' ').nth(1).and_then(|target| target.split('?').next()).is_some_and(|path| path.contains("/gateway/"))
}

fn is_outage<T>(outcome: Result<T>, doing: &str) -> Result<()> {
    match outcome.err().map(|error| error.kind()) {
        None | Some(ErrorKind::NotFound | ErrorKind::Corrupt) => {
            Err(contract_violation(format!("{doing} is no outage")))
        }
        Some(_) => Ok(()),
    }
}

pub(super) async fn run(place: Fixture, wire: &Wire) -> Result<()> {
    place.put("a", CONTENT).await?;
    let (path, text) = (place.path("a"), "content-type: text/plain\r\n");
    let coded = "<Error><Code>NoSuchRoute</Code></Error>";
    for answer in [response("404 Not Found", text, "404 page not found\n"), response("404 Not Found", "", coded)] {
        wire.impersonate(is_for_object, answer);
        let (get, stat, delete) =
            tokio::join!(place.get("a"), place.store.stat(&path), place.store.delete(&path, false));
        is_outage(get, "a gateway's 404 to a get")?;
        is_outage(stat, "a gateway's 404 to a stat")?;
        is_outage(delete, "a gateway's 404 to a delete")?;
    }
    let missing = place.path("b");
    expect_kind(place.store.stat(&missing).await, ErrorKind::NotFound, "a gateway's 404 that a listing confirms")?;
    wire.impersonate(|head| head.starts_with("GET "), response("404 Not Found", "", ""));
    let (get, list) = tokio::join!(place.get("a"), place.names(""));
    is_outage(get, "a gateway's 404 to every GET")?;
    is_outage(list, "a gateway's 404 to a listing")?;
    for status in ["200 OK", "407 Proxy Authentication Required", "413 Too Large"] {
        wire.impersonate(is_for_object, response(status, "content-type: text/html\r\n", "<html></html>"));
        is_outage(place.get("a").await, status)?;
    }
    let object = "etag: \"1\"\r\nlast-modified: Mon, 01 Jan 2024 00:00:00 GMT\r\n";
    let compressed = response("200 OK", &format!("{object}content-encoding: gzip\r\n"), "packed");
    wire.impersonate(|head| head.starts_with("GET "), compressed);
    is_outage(place.get("a").await, "a body that a gateway has compressed")?;
    let refusals =
        ["501 Not Implemented", "403 Forbidden", "416 Range Not Satisfiable"].map(|status| response(status, "", ""));
    for answer in
        refusals.into_iter().chain(["200 OK", "206 Partial Content"].map(|status| response(status, object, CONTENT)))
    {
        wire.impersonate(|head| head.starts_with("GET ") && head.contains("range: "), answer);
        for (range, wanted) in [(2..5, "234"), (0..1, "0"), (7..u64::MAX, "789"), (3..14, "3456789"), (10..12, "")] {
            ensure_same_bytes(
                &place.range("a", range).await?,
                wanted.as_bytes(),
                "a range that a gateway ignores or refuses",
            )?;
        }
    }
    ensure(wire.has_harmed(), || "the gets took another way than the wire".to_owned())?;
    wire.heal();
    expect_kind(place.store.stat(&missing).await, ErrorKind::NotFound, "stat of a missing object")
}
