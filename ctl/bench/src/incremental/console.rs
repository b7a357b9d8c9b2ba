//! The requests and time of the console's first page of a repository with many snapshots.
//!
//! All snapshots but one are relabelled copies of its `__info_` object, which is all that a listing reads.

use super::stage::{CHAIN, Stage};
use super::trace::Trace;
use super::{data, observe};
use crate::common::{self, Target};
use crate::report;
use coffer_ctl::client::progress;
use coffer_ctl::cluster::state::Role;
use coffer_stdx::{Error, Result};
use coffer_store::{ObjectInfo, PutOptions, from_bytes, read_all};
use futures::{StreamExt, TryStreamExt, stream};
use reqwest::header::{COOKIE, REFRESH, SET_COOKIE};
use std::time::Instant;

const LABEL: &str = "original";
const CONCURRENT_PUTS: usize = 32;
/// Broker requests that a page may make, whatever the number of snapshots.
const MAX_REQUESTS: f64 = 20.0;

pub(super) async fn measure(stage: &mut Stage<'_>, trace: Option<&Trace>) -> Result<()> {
    let count = stage.args.console_snapshots;
    progress::chapter(&format!("console: the first page of {count} snapshots"));
    data::create(stage, "DUPLICATE", 1, 1).await?;
    stage.incremental(LABEL).await?;
    copy_info(stage, count - 1).await?;

    let site = format!("http://{}", common::first(stage.state, Role::Frontend)?.addresses.http);
    let failed = |error: reqwest::Error| Error::unavailable(format!("the console at {site}: {error}"));
    let client = reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
    let client = client.timeout(stage.limit()).build().map_err(failed)?;
    let login = client.post(format!("{site}/login")).body("user=root&password=").send().await.map_err(failed)?;
    let cookie = login.headers().get(SET_COOKIE).and_then(|value| value.to_str().ok()?.split(';').next());
    let cookie = cookie.ok_or_else(|| Error::denied(format!("the console refused the login: {}", login.status())))?;

    common::reset_peak_memory(stage.state)?;
    for (visit, target) in [("first visit", None), ("second visit", Some(Target::AtMost(MAX_REQUESTS)))] {
        let (before, begun) = (observe::requests(stage).await?, Instant::now());
        // A placeholder names the address under which the browser asks again.
        let (mut next, mut page) = (Some(format!("/repository?name={CHAIN}")), String::new());
        while let Some(path) = next {
            let reply = client.get(format!("{site}{path}")).header(COOKIE, cookie).send().await;
            let reply = reply.and_then(reqwest::Response::error_for_status).map_err(failed)?;
            next = reply
                .headers()
                .get(REFRESH)
                .and_then(|value| Some(value.to_str().ok()?.split_once("url=")?.1.to_owned()));
            page = reply.text().await.map_err(failed)?;
        }
        if !page.contains(&format!("Snapshots</dt><dd>{count}<")) || !page.contains("Damaged</dt><dd>0<") {
            return Err(Error::corrupt(format!("the console does not show {count} intact snapshots")));
        }
        report::times(visit, &[begun.elapsed()]);
        let (what, requests) =
            (format!("{visit}, broker requests"), observe::requests(stage).await?.saturating_sub(before));
        match target {
            Some(target) => report::target(&what, requests as f64, target),
            None => report::figure(&what, &requests.to_string()),
        }
        if let Some(trace) = trace {
            report::figure(&format!("{visit}, S3 requests"), &trace.since(begun).len().to_string());
        }
    }
    stage.peaks.record(stage.state, "console");
    Ok(())
}

async fn copy_info(stage: &Stage<'_>, copies: u32) -> Result<()> {
    let objects: Vec<ObjectInfo> = stage.store.list(&format!("{}/{CHAIN}", stage.folder)).await?.try_collect().await?;
    let info = objects.iter().find(|object| object.path.contains("/__info_"));
    let info = info.ok_or_else(|| Error::not_found("the backup wrote no __info_ object"))?;
    let content = read_all(stage.store, &info.path, info.bytes).await?;
    let (stem, _checksum) = info.path.rsplit_once('.').unwrap_or_default();
    let copy = async |number: u32| {
        let label = format!("copy_{number}");
        let content = String::from_utf8_lossy(&content).replace(LABEL, &label).into_bytes();
        let path = format!("{}.{}", stem.replace(LABEL, &label), blake3::hash(&content));
        stage.store.put(&path, from_bytes(content), PutOptions::default()).await.map(drop)
    };
    stream::iter(0..copies).map(&copy).buffer_unordered(CONCURRENT_PUTS).try_collect().await
}
