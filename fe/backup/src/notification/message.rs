//! The JSON messages that receivers get. Pure.

use coffer_fe_meta::catalog::notification::{Event, Notification, Subject};
use serde_json::json;

pub(super) struct Message {
    /// The `webhook-id`, which is the same in every attempt to deliver an event.
    pub(super) id: String,
    /// What happened, without escapes.
    pub(super) text: String,
    /// The body in the generic format.
    pub(super) body: String,
}

impl Message {
    pub(super) fn of_event(cluster_id: &str, hook: &Notification, sequence: u64, event: &Event) -> Message {
        let mut text = event.text.clone();
        let dropped = hook.dropped - hook.dropped_reported;
        // Say it once in a text of several events.
        if dropped > 0 && hook.outbox.keys().next().is_none_or(|first| *first == sequence) {
            text += &format!(" ({dropped} other event(s) were dropped because too many were undelivered)");
        }
        let mut body = body(event.kind.name(), event.at_ms, &text, &event.subject, cluster_id, hook);
        body["data"]["dropped_events"] = dropped.into();
        // The time keeps ids unique when a metadata recovery sets the sequence back.
        Message { id: format!("msg_{}_{sequence}_{}", hook.id, event.at_ms), text, body: body.to_string() }
    }

    pub(super) fn test(cluster_id: &str, hook: &Notification, nonce: &str, now_ms: u64) -> Message {
        let text = format!("This is a test of notification {}", hook.name);
        let body = body("test", now_ms, &text, &Subject::default(), cluster_id, hook);
        Message { id: format!("msg_{nonce}"), text, body: body.to_string() }
    }
}

fn body(
    kind: &str,
    at_ms: u64,
    text: &str,
    subject: &Subject,
    cluster_id: &str,
    hook: &Notification,
) -> serde_json::Value {
    let mut data = json!(subject);
    data["cluster_id"] = cluster_id.into();
    data["notification"] = hook.name.as_str().into();
    data["message"] = text.into();
    data["dropped_events"] = 0.into();
    let timestamp = jiff::Timestamp::from_millisecond(at_ms.cast_signed()).unwrap_or_default().to_string();
    json!({ "type": kind, "timestamp": timestamp, "text": format!("Coffer: {}", inert(text)), "mrkdwn": false, "data": data })
}

/// Escapes Slack's control characters, and breaks up mentions and Markdown links with a zero-width space.
pub(super) fn inert(text: &str) -> String {
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    escaped.replace('@', "@\u{200b}").replace("](", "]\u{200b}(")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_cannot_mention_or_link_and_tells_of_dropped_events() {
        let event = json!({"kind": "failed", "at_ms": 1_500, "text": "<!here> @all [a](b) & \"c\"", "subject": {"database": "d"}});
        let mut hook = Notification::default();
        (hook.id, hook.dropped, hook.dropped_reported) = ("n".to_owned(), 5, 2);
        let message = Message::of_event("c", &hook, 7, &serde_json::from_value(event).unwrap());
        let body: serde_json::Value = serde_json::from_str(&message.body).unwrap();
        let text = body["text"].as_str().unwrap();
        assert!(text.starts_with("Coffer: &lt;!here&gt; @\u{200b}all [a]\u{200b}(b) &amp; \"c\" (3 other"), "{text}");
        assert!(body["data"]["message"].as_str().unwrap().starts_with("<!here> @all"));
        assert_eq!((message.id.as_str(), &body["timestamp"]), ("msg_n_7_1500", &json!("1970-01-01T00:00:01.5Z")));
        assert_eq!((&body["data"]["database"], &body["data"]["dropped_events"]), (&json!("d"), &json!(3)));
    }
}
