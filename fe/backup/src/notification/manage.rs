//! CREATE, DROP and TEST NOTIFICATION.

use super::delivery;
use super::endpoint::{Endpoint, FORMAT, SECRET};
use super::message::Message;
use crate::context::Context;
use coffer_fe_meta::catalog::notification::EventKind;
use coffer_fe_meta::command::{Command, NotificationChange};
use coffer_fe_meta::error::{Error, Result, unknown_notification};
use coffer_fe_meta::feature_version::{LOSSES, RECOVERY_POINTS};
use coffer_fe_sql::ast::Properties;
use coffer_stdx::secret::Secret;
use coffer_stdx::time::now_ms;
use std::collections::BTreeSet;

const EVENTS: &str = "events";

/// Creates a notification without calling its receiver.
pub async fn create(context: &Context, name: &str, url: &Secret, properties: &Properties) -> Result<()> {
    if let Some(unknown) = properties.keys().find(|key| ![EVENTS, FORMAT, SECRET].contains(&key.as_str())) {
        return Err(Error::invalid(format!(
            "Unknown property{}: a notification takes {EVENTS}, {FORMAT} and {SECRET}",
            quoted(unknown)
        )));
    }
    let mut events = events(properties.get(EVENTS).map(String::as_str))?;
    if !properties.contains_key(EVENTS) && context.meta.view(|state| state.rules >= RECOVERY_POINTS) {
        // A notification for all other events gets `weakened` too, and earlier frontends cannot store it.
        let has_weakened = context.meta.view(|state| state.rules >= LOSSES);
        events.extend(EventKind::all().filter(|kind| has_weakened || *kind != EventKind::Weakened));
    }
    let endpoint = Endpoint::new(url.reveal(), properties.get(SECRET).map(String::as_str), &context.config)?;
    let endpoint = endpoint.with_format(properties.get(FORMAT).map(String::as_str))?;
    let (origin, secrets) = (endpoint.origin(), endpoint.seal(context.backends.keyring())?);
    let change =
        NotificationChange::Create { id: nonce(), name: name.to_owned(), origin, secrets, events, now_ms: now_ms() };
    context.meta.propose(Command::Notification(change)).await.map(|_| ())
}

/// Drops a notification with its undelivered events.
pub async fn drop(context: &Context, name: &str) -> Result<()> {
    context.meta.propose(Command::Notification(NotificationChange::Drop { name: name.to_owned() })).await.map(|_| ())
}

/// Sends one test message, past the outbox, and fails unless the receiver accepts it. The result becomes the
/// notification's state.
pub async fn test(context: &Context, name: &str) -> Result<()> {
    let (cluster_id, hook) =
        context.meta.view(|state| (state.cluster_id.clone(), state.notifications.find(name).cloned()));
    let hook = hook.ok_or_else(|| unknown_notification(name))?;
    delivery::test(context, &hook, &Message::test(&cluster_id, &hook, &nonce(), now_ms())).await
}

fn nonce() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// Parses a comma-separated list of events. The default is all of them.
fn events(list: Option<&str>) -> Result<BTreeSet<EventKind>> {
    let Some(list) = list else { return Ok(EventKind::ALL.into()) };
    let parse = |word: &str| {
        EventKind::all().find(|kind| kind.name().eq_ignore_ascii_case(word)).ok_or_else(|| {
            let known = EventKind::all().map(EventKind::name).collect::<Vec<_>>().join(", ");
            Error::invalid(format!(
                "Unknown event{}: {EVENTS} must list some of {known}, separated by commas",
                quoted(word)
            ))
        })
    };
    list.split(',').map(str::trim).map(parse).collect()
}

/// A word to name in an error; nothing if it might be a misplaced URL or secret.
fn quoted(word: &str) -> String {
    let is_plain = word.len() <= 20 && word.bytes().all(|byte| byte.is_ascii_alphabetic() || b"_ ".contains(&byte));
    if is_plain { format!(" '{word}'") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_a_list_of_known_names() {
        assert_eq!(events(Some(" Failed,overdue , failed")).unwrap(), [EventKind::Failed, EventKind::Overdue].into());
        assert_eq!(events(None).unwrap().len(), 6);
        assert!(events(Some("failed,faild")).unwrap_err().message().contains("'faild'") && events(Some("")).is_err());
        assert!(!events(Some("https://h/hunter2")).unwrap_err().message().contains("hunter2"));
    }
}
