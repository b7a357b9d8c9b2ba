//! Keeps the SDK client of a location, and replaces it when the service refuses its credentials.
//!
//! The SDK reads a credentials file once per client and caches credentials until they expire, so only a new client
//! picks up a rotated key.

use super::failure::Failure;
use aws_sdk_s3::Client;
use coffer_stdx::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// Minimum time between two renewals, so that a lasting refusal does not flood the credential provider.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// A client that is built on first use.
type Slot = Arc<OnceCell<Client>>;

#[derive(Debug)]
pub(super) struct RenewableClient {
    /// False if the credentials are fixed by the properties, so that a new client would change nothing.
    renews: bool,
    current: Mutex<Current>,
}

#[derive(Debug, Default)]
struct Current {
    slot: Slot,
    renewed: Option<Instant>,
}

impl RenewableClient {
    pub(super) fn new(renews: bool) -> RenewableClient {
        RenewableClient { renews, current: Mutex::default() }
    }

    pub(super) fn slot(&self) -> Slot {
        Arc::clone(&self.lock().slot)
    }

    /// Runs `send`, and once more if it was denied and there is a newer client than the one it started with.
    pub(super) async fn send<T, F>(&self, send: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (used, mut is_first) = (self.slot(), true);
        loop {
            match send().await {
                Err(failure)
                    if is_first && failure.error.kind() == ErrorKind::Denied && self.renew(&used, Instant::now()) =>
                {
                    is_first = false;
                }
                // One call of the store can take many requests, as deleting a folder does.
                outcome => return outcome.inspect(|_| coffer_stdx::progress::report()),
            }
        }
    }

    /// Discards `refused` if that is due. Returns whether the current client is another one.
    fn renew(&self, refused: &Slot, now: Instant) -> bool {
        let mut current = self.lock();
        let is_due = current.renewed.is_none_or(|at| now.duration_since(at) >= RENEWAL_INTERVAL);
        if self.renews && is_due && Arc::ptr_eq(&current.slot, refused) {
            tracing::info!("the S3 service denied a request; loading the credentials again");
            *current = Current { slot: Slot::default(), renewed: Some(now) };
        }
        !Arc::ptr_eq(&current.slot, refused)
    }

    fn lock(&self) -> MutexGuard<'_, Current> {
        // Nothing panics while it holds the lock.
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::Error;
    use std::cell::Cell;

    #[test]
    fn concurrent_refusals_share_one_renewal_per_interval() {
        let (client, start) = (RenewableClient::new(true), Instant::now());
        let first = client.slot();
        assert!(client.renew(&first, start));
        let second = client.slot();
        assert!(client.renew(&first, start + RENEWAL_INTERVAL) && Arc::ptr_eq(&second, &client.slot()));
        assert!(!client.renew(&second, start + RENEWAL_INTERVAL / 2));
        assert!(client.renew(&second, start + RENEWAL_INTERVAL));
    }

    #[tokio::test]
    async fn only_a_denied_request_with_renewable_credentials_is_repeated_once() {
        for (renews, kind, expected) in
            [(true, ErrorKind::Denied, 2), (false, ErrorKind::Denied, 1), (true, ErrorKind::NoSpace, 1)]
        {
            let sent = Cell::new(0);
            let send = || async {
                sent.set(sent.get() + 1);
                Err::<(), _>(Failure { error: Error::new(kind, "no"), code: String::new(), lacks_reason: false })
            };
            let failure = RenewableClient::new(renews).send(send).await.unwrap_err();
            assert_eq!((failure.error.kind(), sent.get()), (kind, expected));
        }
    }
}
