//! Empties the outboxes on the leader. Each notification has its own task, so a dead receiver delays no other.
//!
//! An event leaves its outbox only after the receiver has accepted it. If the leader fails in between, the next one
//! sends the event again under the same id.

use super::endpoint::Endpoint;
use super::http;
use super::message::Message;
use crate::context::Context;
use coffer_fe_meta::catalog::notification::Notification;
use coffer_fe_meta::command::{Command, NotificationChange};
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::collections::HashMap;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The delay after a failed attempt doubles from the first value up to the second.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(60);

pub(super) async fn lead(context: &Context) {
    let mut tasks: HashMap<String, AbortOnDropHandle<()>> = HashMap::new();
    loop {
        let hooks = context.meta.view(|state| state.notifications.hooks.clone());
        tasks.retain(|id, task| hooks.contains_key(id) && !task.is_finished());
        for hook in hooks.values().filter(|hook| !hook.outbox.is_empty()) {
            let start = || AbortOnDropHandle::new(tokio::spawn(empty_outbox(context.clone(), hook.id.clone())));
            tasks.entry(hook.id.clone()).or_insert_with(start);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Delivers a notification's events in order, until none is left or the notification is dropped.
async fn empty_outbox(context: Context, id: String) {
    let mut delay = FIRST_RETRY;
    while let Some(hook) = context.meta.view(|state| state.notifications.hooks.get(&id).cloned()) {
        let Some((sequence, event)) = hook.outbox.iter().next() else { return };
        let message = context.meta.view(|state| Message::of_event(&state.cluster_id, &hook, *sequence, event));
        if deliver(&context, &hook, *sequence, &message).await.is_ok() {
            delay = FIRST_RETRY;
        } else {
            tokio::time::sleep(delay).await;
            delay = LONGEST_RETRY.min(delay * 2);
        }
    }
}

/// Makes one attempt and records its result. A failure is recorded only if it differs from the last one.
async fn deliver(context: &Context, hook: &Notification, sequence: u64, message: &Message) -> Result<()> {
    let sent = async {
        let endpoint = Endpoint::open(&hook.secrets, context.backends.keyring(), &context.config)?;
        http::post(&endpoint, message).await
    };
    let (sent, id) = (sent.await, hook.id.clone());
    let change = match &sent {
        Ok(()) => NotificationChange::Delivered { id, sequence, dropped: hook.dropped, now_ms: now_ms() },
        Err(error) if hook.error.as_ref().is_some_and(|last| last.message == error.message()) => return sent,
        Err(error) => {
            tracing::warn!(notification = hook.name, %error, "an event was not delivered; it will be sent again");
            NotificationChange::Undelivered { id, error: error.message().to_owned(), now_ms: now_ms() }
        }
    };
    context.meta.propose(Command::Notification(change)).await?;
    sent
}
