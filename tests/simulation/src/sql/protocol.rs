//! The part of the MySQL protocol that the test needs: root without a password, and text queries.

use coffer_stdx::net::Socket;
use std::collections::BTreeMap;
use std::{fmt, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PROTOCOL_41: u32 = 1 << 9;
const SECURE_CONNECTION: u32 = 1 << 15;
const UTF8MB4: u8 = 45;
const COM_QUERY: u8 = 3;
const COM_PING: u8 = 14;

/// A row by column name. NULL is the text `NULL`, as in Coffer's own listings.
pub(crate) type Row = BTreeMap<String, String>;

/// A row in the order of its columns.
pub(crate) type Cells = Vec<(String, Option<String>)>;

#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) rows: Vec<Row>,
    pub(crate) cells: Vec<Cells>,
    /// The text that comes with an OK.
    pub(crate) info: String,
    pub(crate) warnings: u16,
}

/// An error from the server, or a broken connection. Either way the statement may still take effect.
#[derive(Debug)]
pub(crate) struct Failed {
    /// 0 for a broken connection.
    pub(crate) number: u16,
    pub(crate) message: String,
}

impl fmt::Display for Failed {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "error {}: {}", self.number, self.message)
    }
}

impl std::error::Error for Failed {}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Failed {
        Failed { number: 0, message: error.to_string() }
    }
}

pub(crate) async fn log_in(address: String) -> Result<Socket, Failed> {
    let mut socket = Socket::connect(&address).await?;
    read(&mut socket).await?;
    let capabilities = (PROTOCOL_41 | SECURE_CONNECTION).to_le_bytes();
    write(&mut socket, 1, &[&capabilities[..], &[0, 0, 0, 1, UTF8MB4], &[0; 23], b"root\0\0"].concat()).await?;
    read(&mut socket).await?;
    Ok(socket)
}

pub(crate) async fn query(socket: &mut Socket, statement: &str) -> Result<Answer, Failed> {
    write(socket, 0, &[&[COM_QUERY], statement.as_bytes()].concat()).await?;
    read_answer(socket).await
}

pub(crate) async fn ping(socket: &mut Socket) -> Result<(), Failed> {
    write(socket, 0, &[COM_PING]).await?;
    read(socket).await.map(drop)
}

async fn write(socket: &mut Socket, sequence: u8, payload: &[u8]) -> io::Result<()> {
    let header = payload.len() as u32 | u32::from(sequence) << 24;
    socket.write_all(&[&header.to_le_bytes(), payload].concat()).await
}

/// The next packet, unless it is an error.
async fn read(socket: &mut Socket) -> Result<Vec<u8>, Failed> {
    let mut payload = vec![0; socket.read_u32_le().await? as usize & 0xff_ffff];
    socket.read_exact(&mut payload).await?;
    match payload[..] {
        [0xff, low, high, b'#', _, _, _, _, _, ref message @ ..] | [0xff, low, high, ref message @ ..] => {
            Err(Failed { number: u16::from_le_bytes([low, high]), message: String::from_utf8_lossy(message).into() })
        }
        _ => Ok(payload),
    }
}

async fn read_answer(socket: &mut Socket) -> Result<Answer, Failed> {
    if let [0, rest @ ..] = &read(socket).await?[..] {
        let mut rest = rest;
        let _affected_and_last_id = (number(&mut rest), number(&mut rest));
        let (warnings, info) = (u16::from_le_bytes([rest[2], rest[3]]), &rest[4..]);
        let info = if info.is_empty() { String::new() } else { text(&mut { info }) };
        return Ok(Answer { info, warnings, ..Answer::default() });
    }
    // A column's name follows its catalog, database and two table names.
    let name = |mut packet: &[u8]| [(); 5].map(|()| text(&mut packet))[4].clone();
    let columns: Vec<String> = until_end(socket).await?.iter().map(|packet| name(packet)).collect();
    let row = |mut packet: &[u8]| columns.iter().map(|column| (column.clone(), cell(&mut packet))).collect();
    let cells: Vec<Cells> = until_end(socket).await?.iter().map(|packet| row(packet)).collect();
    let by_name = |row: &Cells| {
        row.iter().cloned().map(|(name, value)| (name, value.unwrap_or_else(|| "NULL".to_owned()))).collect()
    };
    Ok(Answer { rows: cells.iter().map(by_name).collect(), cells, ..Answer::default() })
}

async fn until_end(socket: &mut Socket) -> Result<Vec<Vec<u8>>, Failed> {
    let mut packets = Vec::new();
    loop {
        match read(socket).await? {
            end if end[0] == 0xfe && end.len() < 9 => return Ok(packets),
            packet => packets.push(packet),
        }
    }
}

/// A length-encoded integer, or `None` for NULL.
fn number(bytes: &mut &[u8]) -> Option<usize> {
    let first = *bytes.split_off_first()?;
    let width = match first {
        0xfb => return None,
        0xfc => 2,
        0xfd => 3,
        0xfe => 8,
        _ => return Some(first.into()),
    };
    Some(bytes.split_off(..width)?.iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte)))
}

fn cell(bytes: &mut &[u8]) -> Option<String> {
    number(bytes).and_then(|length| bytes.split_off(..length)).map(|value| String::from_utf8_lossy(value).into())
}

fn text(bytes: &mut &[u8]) -> String {
    cell(bytes).unwrap_or_default()
}
