//! Byte-level protocol tests over an in-memory pipe: disconnects, limits and malformed input.

use crate::toy::Toy;
use async_trait::async_trait;
use coffer_mysql::{Account, Client, Peer, ServerError, ServerOptions, Service, Session, serve, split};
use proptest::prelude::*;
use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::oneshot;

const BASIC: u32 = (1 << 9) | (1 << 15) | (1 << 19);
const DEPRECATE_EOF: u32 = 1 << 24;
/// Server status flags.
const CURSOR_EXISTS: u16 = 64;
const LAST_ROW_SENT: u16 = 128;

/// A minimal client that implements only packet framing.
struct Raw {
    stream: DuplexStream,
    sequence: u8,
}

impl Raw {
    /// Connects through an in-memory pipe to a new server, which runs until `stop` completes.
    fn start(options: ServerOptions, stop: impl Future<Output = ()> + Send + 'static) -> Raw {
        let (stream, far) = duplex(1 << 20);
        let peer = Peer { connection: 1, host: "pipe".to_owned() };
        tokio::spawn(async move { serve(far, peer, &options, &Toy, stop).await });
        Raw { stream, sequence: 0 }
    }

    async fn read(&mut self) -> Option<Vec<u8>> {
        let mut header = [0; 4];
        self.stream.read_exact(&mut header).await.ok()?;
        self.sequence = header[3].wrapping_add(1);
        let mut payload = vec![0; u32::from_le_bytes([header[0], header[1], header[2], 0]) as usize];
        self.stream.read_exact(&mut payload).await.ok()?;
        Some(payload)
    }

    async fn send(&mut self, payload: &[u8]) {
        let [low, middle, high, _] = (payload.len() as u32).to_le_bytes();
        self.stream.write_all(&[low, middle, high, self.sequence]).await.unwrap();
        self.stream.write_all(payload).await.unwrap();
    }

    async fn command(&mut self, payload: &[u8]) -> Option<Vec<u8>> {
        self.sequence = 0;
        self.send(payload).await;
        self.read().await
    }

    /// Log in as root, without a password.
    async fn log_in(self) -> Raw {
        self.log_in_with(BASIC).await
    }

    async fn log_in_with(mut self, capabilities: u32) -> Raw {
        self.read().await.unwrap();
        self.send(&hello(capabilities)).await;
        assert_eq!(self.read().await.unwrap()[0], 0);
        self
    }

    /// Prepares a statement with no parameters and unknown columns, and returns its id.
    async fn prepare(&mut self, sql: &str) -> u32 {
        let told = self.command(&[b"\x16", sql.as_bytes()].concat()).await.unwrap();
        assert_eq!((told[0], &told[5..9]), (0, &[0; 4][..]));
        u32::from_le_bytes(told[1..5].try_into().unwrap())
    }

    async fn execute(&mut self, statement: u32, flags: u8) -> Vec<u8> {
        self.command(&[&[0x17][..], &statement.to_le_bytes(), &[flags, 1, 0, 0, 0]].concat()).await.unwrap()
    }

    /// Fetches from a cursor. Returns the row count and the final status flags.
    async fn fetch(&mut self, statement: u32, rows: u32) -> Result<(usize, u16), u16> {
        let mut packet = self.command(&[&[0x1c][..], &statement.to_le_bytes(), &rows.to_le_bytes()].concat()).await;
        for count in 0.. {
            let row = packet.unwrap();
            match row[0] {
                0 => packet = self.read().await,
                0xfe => return Ok((count, status(&row))),
                _ => return Err(code(&row)),
            }
        }
        unreachable!()
    }
}

/// The status flags of a row terminator: a 5-byte EOF packet, or an OK packet with the EOF header.
fn status(end: &[u8]) -> u16 {
    assert_eq!(end[0], 0xfe, "{end:?}");
    u16::from_le_bytes([end[3], end[4]])
}

/// The handshake response for root, who has no password.
fn hello(capabilities: u32) -> Vec<u8> {
    [&capabilities.to_le_bytes()[..], &[0; 28], b"root\0\0mysql_native_password\0"].concat()
}

fn code(packet: &[u8]) -> u16 {
    assert_eq!(packet[0], 0xff, "{packet:?}");
    u16::from_le_bytes([packet[1], packet[2]])
}

#[tokio::test]
async fn queries_without_a_statement_succeed() {
    let mut raw = Raw::start(ServerOptions::default(), pending()).log_in().await;
    for text in ["", ";", " ;\n; ", "-- ping", "/* ping */"] {
        assert_eq!(raw.command(&[b"\x03", text.as_bytes()].concat()).await.unwrap()[0], 0, "{text:?}");
    }
    assert_eq!(code(&raw.command(b"\x16;").await.unwrap()), 1065);
}

#[tokio::test]
async fn unsupported_commands_get_a_reply() {
    let mut raw = Raw::start(ServerOptions::default(), pending()).log_in().await;
    for (packet, expected) in [
        (&[0x1d][..], 1047),
        (&[0x08], 1047),
        (&[0x0c, 1, 0, 0, 0], 1235),
        (&[0x1c, 1, 0, 0, 0, 1, 0, 0, 0], 1421),
        (&[0x17, 9, 0, 0, 0, 0, 1, 0, 0, 0], 1243),
        (&[0x1a, 9, 0, 0, 0], 1243),
        (&[0x1b, 7, 0], 1047),
        (&[0x17], 1835),
        (&[], 1835),
        (b"\x03\xff\xfe", 1300),
        (b"\x03select 1; select 2", 1064),
        (b"\x02nowhere", 1049),
    ] {
        assert_eq!(code(&raw.command(packet).await.unwrap()), expected, "{packet:?}");
    }
    assert_eq!(raw.command(&[0x0e]).await.unwrap()[0], 0);
    assert!(raw.command(&[0x09]).await.unwrap().starts_with(b"Uptime: "));
    assert_eq!(raw.command(b"\x04t\0%").await.unwrap()[0], 0xfe);
    assert_eq!(raw.command(&[0x1b, 0, 0]).await.unwrap()[0], 0xfe);
    assert_eq!(raw.command(b"\x03set a; set b").await.unwrap()[3] & 8, 8);
    assert_eq!(raw.read().await.unwrap()[3] & 8, 0);
    assert_eq!(raw.command(&[0x1f]).await.unwrap()[0], 0);
    assert_eq!(code(&raw.command(b"\x03set a; set b").await.unwrap()), 1064);
    assert_eq!(raw.command(&[1]).await, None);
}

/// A service whose only account is dropped between the two lookups of a login.
struct Dropping(AtomicU32);

#[async_trait]
impl Service for Dropping {
    fn account(&self, user: &str, host: &str) -> Result<Option<Account>, ServerError> {
        if self.0.fetch_add(1, Ordering::Relaxed) == 0 { Toy.account(user, host) } else { Ok(None) }
    }

    async fn open(&self, client: Client) -> Result<Box<dyn Session>, ServerError> {
        Toy.open(client).await
    }
}

#[tokio::test]
async fn a_login_is_verified_against_the_current_account() {
    let (stream, far) = duplex(1 << 20);
    let peer = Peer { connection: 1, host: "pipe".to_owned() };
    let service = Dropping(AtomicU32::new(0));
    tokio::spawn(async move { serve(far, peer, &ServerOptions::default(), &service, pending()).await });
    let mut raw = Raw { stream, sequence: 0 };
    raw.read().await.unwrap();
    raw.send(&hello(BASIC)).await;
    assert_eq!(code(&raw.read().await.unwrap()), 1045);
}

/// Mimics Connector/J with `useCursorFetch=true`, which checks for a cursor right after the column definitions,
/// regardless of DEPRECATE_EOF.
#[tokio::test]
async fn rows_wait_in_a_cursor_for_their_client() {
    for capabilities in [BASIC, BASIC | DEPRECATE_EOF] {
        let mut raw = Raw::start(ServerOptions::default(), pending()).log_in_with(capabilities).await;
        let statement = raw.prepare("select rows 2500").await;
        assert_eq!(raw.fetch(statement, 1).await, Err(1421), "not open yet");
        for _ in 0..2 {
            assert_eq!(raw.execute(statement, 1).await, [2]);
            assert!(raw.read().await.unwrap().starts_with(b"\x03def"));
            assert!(raw.read().await.unwrap().starts_with(b"\x03def"));
            assert_eq!(status(&raw.read().await.unwrap()) & CURSOR_EXISTS, CURSOR_EXISTS);
            assert_eq!(raw.fetch(statement, 1500).await, Ok((1500, 2 | CURSOR_EXISTS)));
            // Other statements may run while the cursor is open.
            assert_eq!(raw.command(b"\x03set x").await.unwrap()[0], 0);
        }
        assert_eq!(raw.fetch(statement, 1000).await, Ok((1000, 2 | CURSOR_EXISTS)));
        assert_eq!(raw.fetch(statement, 1000).await, Ok((0, 2 | LAST_ROW_SENT)));
        assert_eq!(raw.fetch(statement, 1000).await, Err(1421));
        let empty = raw.prepare("select rows 0").await;
        assert_eq!(raw.execute(empty, 1).await, [2]);
        for _ in 0..2 {
            raw.read().await.unwrap();
        }
        assert_eq!(status(&raw.read().await.unwrap()), 2 | CURSOR_EXISTS);
        assert_eq!(raw.fetch(empty, 5).await, Ok((0, 2 | LAST_ROW_SENT)));
        let change = raw.prepare("set x").await;
        assert_eq!(raw.execute(change, 1).await[0], 0);
        assert_eq!(raw.fetch(change, 5).await, Err(1421));
    }
}

#[tokio::test]
async fn a_text_has_a_bounded_number_of_statements() {
    let mut raw = Raw::start(ServerOptions::default(), pending()).log_in().await;
    assert_eq!(raw.command(&[0x1b, 0, 0]).await.unwrap()[0], 0xfe);
    let text = [b"\x03".to_vec(), b"a;".repeat(split::MAX_STATEMENTS + 1)].concat();
    let told = raw.command(&text).await.unwrap();
    assert_eq!(code(&told), 1064);
    assert!(String::from_utf8_lossy(&told).contains("65536 statements"), "{told:?}");
}

#[tokio::test]
async fn a_stalled_client_is_closed_soon_after_a_stop() {
    let (stream, far) = duplex(1 << 10);
    let peer = Peer { connection: 1, host: "pipe".to_owned() };
    let (stop, stopped) = oneshot::channel::<()>();
    let server = tokio::spawn(async move {
        let stop = async { drop(stopped.await) };
        serve(far, peer, &ServerOptions::default(), &Toy, stop).await
    });
    let mut raw = Raw { stream, sequence: 0 }.log_in().await;
    // Read only the first bytes of a reply that does not fit in the pipe.
    raw.sequence = 0;
    raw.send(b"\x03select big 1000000").await;
    raw.stream.read_exact(&mut [0; 100]).await.unwrap();
    stop.send(()).unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(60), server).await;
    assert!(ended.expect("the server waits for its client").unwrap().is_err());
}

#[tokio::test]
async fn a_query_ends_with_its_client() {
    for sql in ["select forever", "select endless"] {
        let (stream, far) = duplex(1 << 20);
        let peer = Peer { connection: 1, host: "pipe".to_owned() };
        let server = tokio::spawn(async move { serve(far, peer, &ServerOptions::default(), &Toy, pending()).await });
        let mut raw = Raw { stream, sequence: 0 }.log_in().await;
        raw.sequence = 0;
        raw.send(&[&[3], sql.as_bytes()].concat()).await;
        drop(raw);
        let ended = tokio::time::timeout(Duration::from_secs(60), server).await;
        assert!(ended.unwrap_or_else(|_| panic!("{sql} goes on")).unwrap().is_ok(), "{sql}");
    }
}

#[tokio::test]
async fn pipelined_commands_are_kept() {
    let mut raw = Raw::start(ServerOptions::default(), pending()).log_in().await;
    for sql in ["select slowly", "select user"] {
        raw.sequence = 0;
        raw.send(&[&[3], sql.as_bytes()].concat()).await;
    }
    let mut texts = Vec::new();
    while texts.len() < 2 {
        // Expect the column packets, their terminator, one row and the final terminator.
        let mut packets = Vec::new();
        for _ in 0..5 {
            packets.push(raw.read().await.unwrap());
        }
        texts.push(String::from_utf8_lossy(&packets[3][1..]).into_owned());
    }
    assert_eq!(texts, ["select slowly", "root@"]);
}

#[tokio::test]
async fn shutdown_is_reported_between_commands() {
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async move {
        stopped.await.ok();
    };
    let mut raw = Raw::start(ServerOptions::default(), stopped).log_in().await;
    stop.send(()).unwrap();
    assert_eq!(code(&raw.read().await.unwrap()), 1053);
    assert_eq!(raw.read().await, None);
}

#[tokio::test]
async fn idle_clients_are_disconnected() {
    let soon = Duration::from_millis(20);
    let mut raw = Raw::start(ServerOptions { handshake_timeout: soon, ..ServerOptions::default() }, pending());
    raw.read().await.unwrap();
    assert_eq!(raw.read().await, None, "no response within the handshake timeout");

    let options = ServerOptions { idle_timeout: soon, ..ServerOptions::default() };
    let mut raw = Raw::start(options, pending()).log_in().await;
    assert_eq!(code(&raw.read().await.unwrap()), 4031);
    assert_eq!(raw.read().await, None);

    let mut raw = Raw::start(ServerOptions::default(), pending()).log_in().await;
    assert_eq!(raw.command(b"\x03idle 20").await.unwrap()[0], 0);
    assert_eq!(code(&raw.read().await.unwrap()), 4031, "the session says so");
}

#[tokio::test]
async fn packets_beyond_the_limits_are_refused() {
    let options = || ServerOptions { max_packet: 100, ..ServerOptions::default() };
    let mut raw = Raw::start(options(), pending()).log_in().await;
    assert_eq!(code(&raw.command(&[3; 101]).await.unwrap()), 1153);
    assert_eq!(raw.read().await, None);

    let mut raw = Raw::start(options(), pending()).log_in().await;
    raw.sequence = 5;
    raw.send(&[0x0e]).await;
    assert_eq!(code(&raw.read().await.unwrap()), 1156);

    let mut raw = Raw::start(options(), pending());
    raw.read().await.unwrap();
    raw.send(&[0; 70_000]).await;
    assert_eq!(code(&raw.read().await.unwrap()), 1153, "before the login the limit is small");
}

#[tokio::test]
async fn a_response_of_another_protocol_is_refused() {
    let mut raw = Raw::start(ServerOptions::default(), pending());
    raw.read().await.unwrap();
    raw.send(b"GET / HTTP/1.1\r\n\r\n").await;
    assert_eq!(code(&raw.read().await.unwrap()), 1043);
    assert_eq!(raw.read().await, None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Arbitrary commands must not make the server panic or hang.
    #[test]
    fn random_commands_do_not_panic(packets in proptest::collection::vec((0..0x20_u8, proptest::collection::vec(any::<u8>(), 0..40)), 0..8)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (near, far) = duplex(1 << 20);
            let peer = Peer { connection: 1, host: "pipe".to_owned() };
            let server = tokio::spawn(async move {
                serve(far, peer, &ServerOptions::default(), &Toy, pending()).await
            });
            let mut raw = Raw { stream: near, sequence: 0 }.log_in().await;
            for (command, rest) in packets {
                raw.sequence = 0;
                let mut packet = vec![command];
                packet.extend_from_slice(&rest);
                let [low, middle, high, _] = (packet.len() as u32).to_le_bytes();
                if raw.stream.write_all(&[low, middle, high, 0]).await.is_err() || raw.stream.write_all(&packet).await.is_err() {
                    break;
                }
            }
            raw.stream.shutdown().await.ok();
            let mut rest = Vec::new();
            raw.stream.read_to_end(&mut rest).await.ok();
            drop(raw);
            assert!(server.await.is_ok(), "the server panicked");
        });
    }
}
