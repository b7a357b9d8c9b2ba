//! The sequential storage round trips of a small incremental backup, from the statement to FINISHED, and those of its
//! restore until the download starts.

use super::stage::{CHAIN, Stage, TABLE};
use super::trace::{Request, Trace};
use super::{data, observe};
use crate::common::Target;
use crate::report;
use crate::rows::ROWS_PER_TABLET;
use coffer_ctl::client::progress;
use coffer_ctl::screen;
use coffer_stdx::{Error, Result};
use std::time::{Duration, Instant};

/// Added to each request. It is long enough for concurrent requests to overlap, and longer than the job's poll interval.
pub(super) const DELAY: Duration = Duration::from_millis(100);
const BUCKETS: u32 = 8;
/// Unmeasured backups, after which the base is itself incremental.
const WARM_UP_BACKUPS: u32 = 2;

pub(super) async fn measure(stage: &mut Stage<'_>, trace: Option<&Trace>) -> Result<()> {
    progress::chapter(&format!(
        "round-trips: a small load into {BUCKETS} tablets, {} ms per request",
        DELAY.as_millis()
    ));
    let Some(trace) = trace else {
        report::figure("sequential round trips", "NOT MEASURED: needs --property s3.endpoint=http://host:port");
        return Ok(());
    };
    data::create(stage, "DUPLICATE", 1, BUCKETS).await?;
    let (mut rounds, mut times) = (Vec::new(), Vec::new());
    for number in 1..=WARM_UP_BACKUPS + stage.args.rounds {
        data::append(stage, 1, ROWS_PER_TABLET * u64::from(BUCKETS)).await?;
        // Wait for the previous job's clean-up.
        observe::requests(stage).await?;
        let begun = Instant::now();
        let took = stage.incremental(&format!("run_{number}")).await?;
        if number > WARM_UP_BACKUPS {
            rounds.push(trace.since(begun));
            times.push(took);
        }
    }
    rounds.sort_by_cached_key(|requests| longest_chain(requests).len());
    let requests = &rounds[rounds.len() / 2];
    if requests.is_empty() {
        return Err(Error::invalid("the backup sent no request to s3.endpoint: check --location"));
    }
    let chain = longest_chain(requests);
    if stage.args.print_chain {
        print(requests, &chain);
    }
    report::times("BACKUP", &times);
    report::figure("BACKUP, storage requests", &requests.len().to_string());
    report::target("BACKUP, sequential round trips", chain.len() as f64, Target::AtMost(10.0));
    measure_restore(stage, trace, &format!("run_{}", WARM_UP_BACKUPS + stage.args.rounds)).await
}

async fn measure_restore(stage: &mut Stage<'_>, trace: &Trace, label: &str) -> Result<()> {
    let (expected, mut rounds) = (stage.fingerprint(TABLE).await?, Vec::new());
    for _ in 0..stage.args.rounds {
        observe::requests(stage).await?;
        let begun = Instant::now();
        stage.restore(CHAIN, label, Some(&expected)).await?;
        let mut requests = trace.since(begun);
        // A snapshot this small has no metadata in packs.
        let download = requests.iter().find(|one| one.line.starts_with("GET ") && one.line.contains("/packs/"));
        let start = download.ok_or_else(|| Error::invalid("the restore read no pack from s3.endpoint"))?.start;
        requests.retain(|request| request.end <= start);
        rounds.push(requests);
    }
    rounds.sort_by_cached_key(|requests| longest_chain(requests).len());
    let requests = &rounds[rounds.len() / 2];
    let chain = longest_chain(requests);
    if stage.args.print_chain {
        print(requests, &chain);
    }
    report::target("RESTORE, sequential round trips before the download", chain.len() as f64, Target::AtMost(5.0));
    Ok(())
}

/// The indexes of a longest sequence of requests that do not overlap.
fn longest_chain(requests: &[Request]) -> Vec<usize> {
    let mut chain: Vec<usize> = (0..requests.len()).collect();
    chain.sort_by_key(|at| requests[*at].end);
    chain.dedup_by(|next, kept| requests[*next].start < requests[*kept].end);
    chain
}

fn print(requests: &[Request], chain: &[usize]) {
    let millis = |time: Instant| (time - requests[0].start).as_millis().to_string();
    let row = |(at, request): (usize, &Request)| {
        let step = chain.iter().position(|link| *link == at).map(|step| (step + 1).to_string());
        let line = request.line.replace("%2F", "/");
        let (method, target) = line.split_once(' ').unwrap_or_default();
        let method = if target.contains("list-type=") { "LIST" } else { method };
        let path = target.rsplit(CHAIN).next().unwrap_or_default();
        vec![step.unwrap_or_default(), millis(request.start), millis(request.end), format!("{method} {path:.70}")]
    };
    let rows: Vec<_> = requests.iter().enumerate().map(row).collect();
    screen::line(&format!("{}\n", screen::table(&["step", "from ms", "to ms", "request"], &rows)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_requests_count_once_and_a_slow_one_hides_nothing() {
        let zero = Instant::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let requests = [(0, 20), (1, 3), (2, 5), (4, 6), (7, 8), (21, 22)];
        let requests = requests.map(|(start, end)| Request { line: String::new(), start: at(start), end: at(end) });
        assert_eq!(longest_chain(&requests), [1, 3, 4, 5]);
    }
}
