//! A receiver of notifications, which accepts every message and remembers it.

use crate::lock;
use crate::os::process;
use anyhow::{Context, Result};
use coffer_stdx::net::{Listener, Socket};
use std::net::Ipv4Addr;
use std::sync::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

pub(crate) const MACHINE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
/// The receiver has no timers.
const QUANTUM_MS: u64 = 60_000;

static MESSAGES: Mutex<Vec<serde_json::Value>> = Mutex::new(Vec::new());

pub(crate) fn start() {
    process::start(MACHINE, QUANTUM_MS, async {
        let listener = Listener::bind(&format!("{MACHINE}:80")).await.expect("nothing else listens on this machine");
        while let Ok((socket, _)) = listener.accept().await {
            // A connection breaks when its sender is killed, and the next leader sends the message again.
            tokio::spawn(receive(socket));
        }
    });
}

async fn receive(socket: Socket) -> Result<()> {
    let (mut socket, mut head) = (BufReader::new(socket), String::new());
    while socket.read_line(&mut head).await? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).context("a length")?;
    let mut body = vec![0; length.parse()?];
    socket.read_exact(&mut body).await?;
    // A panic fails the seed, as a malformed message should.
    lock(&MESSAGES).push(serde_json::from_slice(&body).expect("a message in JSON"));
    Ok(socket.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await?)
}

/// All messages so far, oldest first.
pub(crate) fn messages() -> Vec<serde_json::Value> {
    lock(&MESSAGES).clone()
}
