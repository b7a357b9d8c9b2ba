//! Deliveries to receivers on loopback that check a request as the manuals of the chat services describe it.

use super::*;
use coffer_fe_cluster::config::Config;
use ring::hmac;
use serde_json::{Value, json};
use std::collections::HashMap;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const KEY: &str = "SECright";

fn mac(key: &str, text: &str) -> String {
    STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), text.as_bytes()))
}

/// The status and the body with which `service` answers.
fn answer(service: &str, target: &str, body: &Value) -> (u16, String) {
    let query: HashMap<_, _> = url::form_urlencoded::parse(target.split_once('?').unwrap().1.as_bytes()).collect();
    let is_text = body["msgtype"] == "text" && body["text"]["content"].is_string();
    let is_recent = |ms: Option<u64>| ms.is_some_and(|ms| ms.abs_diff(now_ms()) < 3_600_000);
    let bot = |code: u32| (200, json!({"errcode": code, "errmsg": format!("see {target}")}).to_string());
    match service {
        "dingtalk" | "wecom" if !is_text => bot(40_008),
        "dingtalk" => {
            let time = query.get("timestamp").cloned().unwrap_or_default();
            let is_signed = query.get("sign").is_some_and(|sign| *sign == mac(KEY, &format!("{time}\n{KEY}")));
            bot(if is_signed && is_recent(time.parse().ok()) { 0 } else { 310_000 })
        }
        "wecom" => bot(0),
        "feishu" if body["msg_type"] != "text" || !body["content"]["text"].is_string() => {
            (200, json!({"code": 19_002, "msg": "params error"}).to_string())
        }
        "feishu" => {
            let time = body["timestamp"].as_str().unwrap_or_default();
            let is_signed =
                body["sign"] == mac(&format!("{time}\n{KEY}"), "") && is_recent(format!("{time}000").parse().ok());
            (200, json!({"code": if is_signed { 0 } else { 19_021 }}).to_string())
        }
        "mattermost" if body["type"].as_str().is_some_and(|kind| !kind.starts_with("custom_")) => (400, String::new()),
        _ if body["text"].is_string() => (200, "ok".to_owned()),
        _ => (400, "no_text".to_owned()),
    }
}

async fn receive(listener: &TcpListener, service: &str) {
    let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
    let (first, mut length) = (lines.next_line().await.unwrap().unwrap(), 0);
    while let Some((name, value)) = lines.next_line().await.unwrap().unwrap().split_once(": ") {
        length = if name == "content-length" { value.parse().unwrap() } else { length };
    }
    let (mut stream, mut body) = (lines.into_inner(), vec![0; length]);
    stream.read_exact(&mut body).await.unwrap();
    let (status, text) = answer(service, first.split(' ').nth(1).unwrap(), &serde_json::from_slice(&body).unwrap());
    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{text}", text.len());
    stream.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn each_chat_service_accepts_its_format_and_its_refusals_are_failures() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let config = Config { notification_hosts: vec![address.clone()], ..Config::default() };
    let message = Message::test("c", &Default::default(), "n", 1);
    for (service, format, secret, refusal) in [
        ("dingtalk", "dingtalk", Some(KEY), None),
        ("dingtalk", "dingtalk", Some("SECwrong"), Some("code 310000, see /send?token=")),
        ("dingtalk", "feishu", Some(KEY), Some("code 40008")),
        ("feishu", "Feishu", Some(KEY), None),
        ("feishu", "feishu", None, Some("code 19021")),
        ("wecom", "wecom", None, None),
        ("wecom", "slack", None, Some("refused the message")),
        ("slack", "slack", None, None),
        ("mattermost", "mattermost", None, None),
        ("mattermost", "generic", None, Some("400")),
    ] {
        let endpoint = Endpoint::new(&format!("http://{address}/send?token=hunter2"), secret, &config);
        let endpoint = endpoint.and_then(|endpoint| endpoint.with_format(Some(format))).unwrap();
        let (sent, ()) = tokio::join!(post(&endpoint, &message), receive(&listener, service));
        let error = sent.err().map(|error| error.to_string());
        let is_right = match (&error, refusal) {
            (Some(error), Some(refusal)) => error.contains(refusal) && !error.contains("hunter2"),
            _ => error.is_none() && refusal.is_none(),
        };
        assert!(is_right, "{format} to {service}: {error:?}");
    }
}
