//! Decides whether `--promote` may take its source for lost.

use coffer_stdx::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Longer than a fail-over, and than the 15 s after which a frontend without a leader answers with an error.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) enum Reply<T> {
    Answer(T),
    /// The source runs, but gave only errors. This is the last one.
    Refusal(Error),
    /// Nothing answered, for this reason.
    Silence(String),
}

/// Repeats a question until it is answered or [`PATIENCE`] has passed. An error with a number comes from a frontend.
pub(super) async fn ask<'a, T>(mut question: impl FnMut() -> BoxFuture<'a, Result<T>>) -> Reply<T> {
    let (deadline, mut refusal, mut reason) = (Instant::now() + PATIENCE, None, "no answer".to_owned());
    while Instant::now() < deadline {
        match timeout_at(deadline, question()).await {
            Ok(Ok(answer)) => return Reply::Answer(answer),
            Ok(Err(error)) if error.kind() == ErrorKind::Denied => return Reply::Refusal(error),
            Ok(Err(error)) if error.number() != 0 || !error.kind().is_transient() => refusal = Some(error),
            Ok(Err(error)) => error.message().clone_into(&mut reason),
            Err(_) => break,
        }
        sleep(RETRY_AFTER).await;
    }
    refusal.map_or(Reply::Silence(reason), Reply::Refusal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// `reply` gets the seconds since the first question, and returns `None` to hang. Returns the result and its time.
    async fn outcome(reply: fn(u64) -> Option<Result<()>>) -> (&'static str, u64) {
        let begun = Instant::now();
        let question = || match reply(begun.elapsed().as_secs()) {
            Some(reply) => std::future::ready(reply).boxed(),
            None => std::future::pending().boxed(),
        };
        let word = match ask(question).await {
            Reply::Answer(()) => "answer",
            Reply::Refusal(_) => "refusal",
            Reply::Silence(_) => "silence",
        };
        (word, begun.elapsed().as_secs())
    }

    fn down() -> Result<()> {
        Err(Error::unavailable("connection refused"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_is_lost_only_if_nothing_answers_for_longer_than_a_fail_over() {
        assert_eq!(outcome(|_| Some(down())).await, ("silence", 30));
        assert_eq!(outcome(|_| None).await, ("silence", 30));
        assert_eq!(outcome(|second| Some(if second < 29 { down() } else { Ok(()) })).await, ("answer", 29));
        let no_leader = |second| (second == 0).then(|| Err(Error::conflict("no leader").numbered(1105)));
        assert_eq!(outcome(no_leader).await, ("refusal", 30));
        assert_eq!(outcome(|_| Some(Err(Error::denied("wrong password")))).await, ("refusal", 0));
    }
}
