//! The request bodies, signatures and answers of chat services. Pure.

use super::message::{Message, inert};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use std::time::Duration;
use url::Url;

/// WeCom refuses a text of more than 2,048 bytes.
const MAX_BOT_TEXT_BYTES: usize = 2_000;
/// DingTalk blocks a bot for ten minutes after 20 messages in a minute. This leaves room for two test messages.
const CHAT_PAUSE: Duration = Duration::from_millis(3_400);
const PREFIX: &str = "Coffer: ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// Coffer's own JSON.
    Generic,
    Slack,
    Mattermost,
    DingTalk,
    Feishu,
    WeCom,
}

pub(super) const NAMES: [(&str, Format); 6] = [
    ("generic", Format::Generic),
    ("slack", Format::Slack),
    ("mattermost", Format::Mattermost),
    ("dingtalk", Format::DingTalk),
    ("feishu", Format::Feishu),
    ("wecom", Format::WeCom),
];

impl Format {
    pub(super) fn named(name: &str) -> Option<Format> {
        NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim())).map(|(_, format)| *format)
    }

    /// The service that owns the host of `url`.
    pub(super) fn of_host(url: &Url) -> Option<Format> {
        match url.host_str()?.trim_end_matches('.') {
            "oapi.dingtalk.com" => Some(Format::DingTalk),
            "open.feishu.cn" | "open.larksuite.com" => Some(Format::Feishu),
            "qyapi.weixin.qq.com" => Some(Format::WeCom),
            "hooks.slack.com" => Some(Format::Slack),
            _ => None,
        }
    }

    /// How long to wait after an attempt.
    pub(super) fn pause(self) -> Option<Duration> {
        (self != Format::Generic).then_some(CHAT_PAUSE)
    }

    /// Joins as many of the first `messages` as fit into one uncut text, and counts them. The generic format joins none.
    pub(super) fn join(self, mut messages: impl Iterator<Item = Message>) -> Option<(Message, usize)> {
        let (mut joined, mut count) = (messages.next()?, 1);
        for next in messages.take_while(|_| self != Format::Generic) {
            let text = format!("{}\n{}", joined.text, next.text);
            if PREFIX.len() + for_bot(&text).len() > MAX_BOT_TEXT_BYTES {
                break;
            }
            // With the first id, a retry that has gained events would look like a duplicate.
            (joined.text, joined.id, count) = (text, next.id, count + 1);
        }
        Some((joined, count))
    }

    /// The URL and the body of one attempt, with the service's own signature if there is a `secret`.
    pub(super) fn request(self, url: &Url, message: &Message, secret: Option<&str>, now_ms: u64) -> (Url, String) {
        let (mut url, text) = (url.clone(), format!("{PREFIX}{}", message.text));
        let mut body = match self {
            Format::Generic => return (url, message.body.clone()),
            Format::Slack => json!({ "text": inert(&text), "mrkdwn": false }),
            Format::Mattermost => json!({ "text": inert(&text) }),
            Format::DingTalk | Format::WeCom => json!({ "msgtype": "text", "text": { "content": for_bot(&text) } }),
            Format::Feishu => json!({ "msg_type": "text", "content": { "text": for_bot(&text) } }),
        };
        match (self, secret) {
            (Format::DingTalk, Some(secret)) => {
                let sign = sign(secret, &format!("{now_ms}\n{secret}"));
                url.query_pairs_mut().append_pair("timestamp", &now_ms.to_string()).append_pair("sign", &sign);
            }
            (Format::Feishu, Some(secret)) => {
                let seconds = (now_ms / 1_000).to_string();
                (body["sign"], body["timestamp"]) = (sign(&format!("{seconds}\n{secret}"), "").into(), seconds.into());
            }
            _ => {}
        }
        (url, body.to_string())
    }

    /// What the service said, if the `body` of its 2xx answer is no acceptance. It may repeat the URL.
    pub(super) fn refusal(self, body: &[u8]) -> Option<String> {
        let answer: Value = serde_json::from_slice(body).unwrap_or_default();
        let field = |names: &[&str]| names.iter().find_map(|name| answer.get(name));
        let said = field(&["errmsg", "msg", "StatusMessage", "error", "message"]).and_then(Value::as_str);
        let text = String::from_utf8_lossy(body);
        match self {
            Format::Generic => None,
            Format::Slack | Format::Mattermost => {
                let is_accepted = matches!(text.trim(), "" | "ok") || field(&["ok", "success"]) == Some(&json!(true));
                (!is_accepted).then(|| said.unwrap_or(&text).to_owned())
            }
            Format::DingTalk | Format::Feishu | Format::WeCom => match field(&["errcode", "code", "StatusCode"]) {
                Some(code) if *code == 0 || *code == "0" => None,
                Some(code) => Some(format!("code {code}, {}", said.unwrap_or("without a reason"))),
                None => Some("an answer without the service's result code".to_owned()),
            },
        }
    }
}

fn sign(key: &str, text: &str) -> String {
    STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), text.as_bytes()))
}

/// Shortens a text, and breaks up mentions and tags with a zero-width space. These services know no escapes.
fn for_bot(text: &str) -> String {
    let mut text = text.replace('<', "<\u{200b}").replace('@', "@\u{200b}");
    if text.len() > MAX_BOT_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_BOT_TEXT_BYTES));
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(format: Format, text: &str) -> (String, Value) {
        let message = Message { id: String::new(), text: text.to_owned(), body: "{}".to_owned() };
        let (url, body) =
            format.request(&"https://h/send?token=t".parse().unwrap(), &message, Some("SECx"), 1_700_000_000_123);
        (url.query().unwrap().to_owned(), serde_json::from_str(&body).unwrap())
    }

    /// The signatures were computed with Python's `hmac`, as the services' manuals show it.
    #[test]
    fn requests_are_signed_and_their_text_is_short_and_mentions_nobody() {
        assert_eq!(
            request(Format::DingTalk, "a").0,
            "token=t&timestamp=1700000000123&sign=q4wtLvw%2BfNQvkSpza8%2BwKY7QYg1NCXGKj%2F5Hrh4ndQk%3D"
        );
        let wanted = json!({"msg_type": "text", "content": {"text": "Coffer: <\u{200b}at user_id=all>"},
            "timestamp": "1700000000", "sign": "SqAAKq+LeBpM90HLQbQZuXzQJU2DWQuN3nGpYvrdFMc="});
        assert_eq!(request(Format::Feishu, "<at user_id=all>"), ("token=t".to_owned(), wanted));
        let long = request(Format::WeCom, &"数".repeat(1_000)).1;
        assert!((1_900..=2_048).contains(&long["text"]["content"].as_str().unwrap().len()));
        assert_eq!(request(Format::Mattermost, "@all").1, json!({"text": "Coffer: @\u{200b}all"}));
    }

    #[test]
    fn only_an_acceptance_counts_as_delivered() {
        for (format, body, is_accepted) in [
            (Format::DingTalk, r#"{"errcode":0,"errmsg":"ok"}"#, true),
            (Format::DingTalk, r#"{"errcode":310000,"errmsg":"sign not match"}"#, false),
            (Format::WeCom, r#"{"errcode":"93000"}"#, false),
            (Format::WeCom, "<html>Log in</html>", false),
            (Format::Feishu, r#"{"code":0,"StatusCode":0,"msg":"success"}"#, true),
            (Format::Feishu, r#"{"StatusCode":0}"#, true),
            (Format::Feishu, r#"{"code":19021,"StatusCode":0}"#, false),
            (Format::Feishu, "", false),
            (Format::Slack, "ok", true),
            (Format::Slack, r#"{"ok":false,"error":"no_text"}"#, false),
            (Format::Mattermost, "<html></html>", false),
            (Format::Generic, r#"{"code":200}"#, true),
        ] {
            assert_eq!(format.refusal(body.as_bytes()).is_none(), is_accepted, "{format:?} {body}");
        }
    }

    #[test]
    fn joining_cuts_no_event() {
        let events = |text: String| {
            (0..100).map(move |n| Message { id: n.to_string(), text: text.clone(), body: String::new() })
        };
        let text = "@".repeat(20);
        let (joined, count) = Format::WeCom.join(events(text.clone())).unwrap();
        let sent = request(Format::WeCom, &joined.text).1["text"]["content"].as_str().unwrap().replace('\u{200b}', "");
        assert_eq!((count, sent.matches(&text).count(), joined.id.as_str()), (24, 24, "23"));
        assert_eq!(Format::WeCom.join(events("数".repeat(1_000))).unwrap().1, 1);
        assert_eq!(Format::Generic.join(events(text)).unwrap().1, 1);
    }
}
