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
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;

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
            && let Some((sequence, event)) = hook.outbox.iter().next()
        {
            let message = context.meta.view(|state| Message::of_event(&state.cluster_id, &hook, *sequence, event));
            match deliver(&context, &hook, *sequence, &message).await {
                Ok(()) => has_delivered = true,
                Err(_) if has_delivered => break,
                Err(error) => return Err(error.while_doing(&format!("notify {}", hook.name))),
            }
        }
        Ok(())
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
        Err(error) => NotificationChange::Undelivered { id, error: error.message().to_owned(), now_ms: now_ms() },
    };
    context.meta.propose(Command::Notification(change)).await?;
    sent
}
