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
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_fe_raft::preparatory;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;

/// Events are numbered from 1.
const NO_EVENT: u64 = 0;

#[derive(Clone)]
pub(crate) struct Deliveries(pub(crate) Context);

impl Duty for Deliveries {
    /// The id of a notification.
    type Key = String;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, String>) {
        let hooks = &state.notifications.hooks;
        plan.stop(|id| !hooks.contains_key(id));
        hooks.values().filter(|hook| !hook.outbox.is_empty()).for_each(|hook| plan.start(hook.id.clone()));
    }

    /// Delivers its events in order. Fails only if none was delivered, so that a delivery resets the backoff.
    async fn run(self, id: String, _: u64) -> Result<()> {
        let Self(context) = self;
        let mut has_delivered = false;
        while let Some(hook) = context.meta.view(|state| state.notifications.hooks.get(&id).cloned())
            && !hook.outbox.is_empty()
        {
            match deliver(&context, &hook).await {
                Ok(()) => has_delivered = true,
                Err(_) if has_delivered => break,
                Err(error) => return Err(error.while_doing(&format!("notify {}", hook.name))),
            }
        }
        Ok(())
    }
}

/// Makes one attempt with the oldest events, and then waits as long as the receiver needs.
async fn deliver(context: &Context, hook: &Notification) -> Result<()> {
    let endpoint = open(context, hook).await?;
    let cluster_id = context.meta.view(|state| state.cluster_id.clone());
    let Some((message, count)) = endpoint
        .format
        .join(hook.outbox.iter().map(|(sequence, event)| Message::of_event(&cluster_id, hook, *sequence, event)))
    else {
        return Ok(());
    };
    let sequences = hook.outbox.keys().take(count).copied().collect();
    let sent = send(context, hook, &endpoint, &message, sequences, hook.dropped).await;
    if let Some(pause) = endpoint.format.pause() {
        tokio::time::sleep(pause).await;
    }
    sent
}

/// Sends a message past the outbox, and records the result like that of a delivery.
pub(super) async fn test(context: &Context, hook: &Notification, message: &Message) -> Result<()> {
    send(context, hook, &open(context, hook).await?, message, vec![NO_EVENT], hook.dropped_reported).await
}

async fn open(context: &Context, hook: &Notification) -> Result<Endpoint> {
    record_failure(context, hook, Endpoint::open(&hook.secrets, context.backends.keyring(), &context.config)).await
}

/// Posts `message`, which tells of the events with these `sequences` and of all `dropped` ones.
async fn send(
    context: &Context,
    hook: &Notification,
    endpoint: &Endpoint,
    message: &Message,
    sequences: Vec<u64>,
    dropped: u64,
) -> Result<()> {
    record_failure(context, hook, http::post(endpoint, message).await).await?;
    for sequence in sequences {
        let change = NotificationChange::Delivered { id: hook.id.clone(), sequence, dropped, now_ms: now_ms() };
        context.meta.propose(Command::Notification(change)).await?;
    }
    Ok(())
}

/// Records the error of `result`, unless it repeats the last one.
async fn record_failure<T>(context: &Context, hook: &Notification, result: Result<T>) -> Result<T> {
    let error = result.as_ref().err().map(|error| error.message().to_owned());
    if let Some(error) = error.filter(|error| hook.error.as_ref().is_none_or(|last| last.message != *error)) {
        let change = NotificationChange::Undelivered { id: hook.id.clone(), error, now_ms: now_ms() };
        // As a statement's main change, this would make the next leader answer a repeated test with OK.
        preparatory(context.meta.propose(Command::Notification(change))).await?;
    }
    result
}
