//! Reads a part of one replica from its DataNode, to learn whether it is damaged. Simple authentication only.

use coffer_stdx::net::Socket;
use prost::Message;
use std::io;
use std::ops::Range;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

/// Version 28 of the data transfer protocol, and the operation READ_BLOCK.
const READ_BLOCK: [u8; 3] = [0, 28, 81];
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_MESSAGE_BYTES: usize = 16 << 20;
const STATUS_SUCCESS: i32 = 0;
const CHECKSUM_CRC32: i32 = 1;
const CHECKSUM_CRC32C: i32 = 2;
/// DataNode error texts for a missing block file or checksum file.
const NOT_FOUND: [&str; 5] =
    ["ReplicaNotFoundException", "is not valid", "Meta-data not found", "No such file", "does not exist"];
/// DataNode error texts for a truncated or corrupt block file or checksum file.
const GARBLED: [&str; 4] =
    ["CorruptMetaHeaderException", "InvalidChecksumSizeException", "don't match block", "EOFException"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replica {
    /// The replica is intact, or its DataNode gave no evidence of damage.
    NotDamaged,
    /// The replica fails its checksums or is truncated.
    Corrupt,
    /// The DataNode does not have the replica.
    Missing,
}

enum Outcome {
    Known(Replica),
    /// The DataNode accepted the request and closed the connection at this offset of the block.
    Closed(u64),
}

/// Checks a replica by reading the part of `range` (file offsets) that lies in `block`.
pub(super) async fn check(address: &str, block: &LocatedBlock, range: Range<u64>) -> Replica {
    let range = range.start - block.offset..range.end.min(block.range().end) - block.offset;
    let attempt = || async { tokio::time::timeout(READ_TIMEOUT, read(address, block, &range)).await.ok()?.ok() };
    match attempt().await {
        Some(Outcome::Known(replica)) => replica,
        // Closing twice at the same offset means a truncated block file; a DataNode crash would not repeat so exactly.
        Some(Outcome::Closed(first)) if matches!(attempt().await, Some(Outcome::Closed(at)) if at == first) => {
            Replica::Corrupt
        }
        Some(Outcome::Closed(_)) | None => Replica::NotDamaged,
    }
}

async fn read(address: &str, block: &LocatedBlock, range: &Range<u64>) -> io::Result<Outcome> {
    let base = BaseHeader { block: block.id.clone(), token: block.token.clone() };
    let header = OperationHeader { base, client: "coffer-replica-check".to_owned() };
    let request = ReadBlock { header, offset: range.start, length: range.end - range.start };
    let mut connection = BufReader::new(Socket::connect(address).await?);
    connection.write_all(&[&READ_BLOCK[..], &request.encode_length_delimited_to_vec()].concat()).await?;
    let length = read_varint(&mut connection).await?;
    let response = Response::decode(&read_bytes(&mut connection, length).await?[..])?;
    if response.status != STATUS_SUCCESS {
        let says = |texts: &[&str]| texts.iter().any(|text| response.message.contains(text));
        return Ok(Outcome::Known(match (says(&NOT_FOUND), says(&GARBLED)) {
            (true, _) => Replica::Missing,
            (false, true) => Replica::Corrupt,
            (false, false) => Replica::NotDamaged,
        }));
    }
    let ChecksumInfo { checksum, offset: mut at } = response.checksums.ok_or(io::ErrorKind::InvalidData)?;
    while at < range.end {
        match read_packet(&mut connection, &checksum).await {
            Ok(Some(0)) => break,
            Ok(Some(bytes)) => at += bytes as u64,
            Ok(None) => return Ok(Outcome::Known(Replica::Corrupt)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(Outcome::Closed(at)),
            Err(error) => return Err(error),
        }
    }
    Ok(Outcome::Known(Replica::NotDamaged))
}

/// The number of data bytes in the next packet; `None` if they fail their checksums.
async fn read_packet(connection: &mut BufReader<Socket>, checksum: &Checksum) -> io::Result<Option<usize>> {
    // The payload length includes its own four bytes.
    let payload_bytes = (connection.read_u32().await? as usize).saturating_sub(4);
    let header_bytes = usize::from(connection.read_u16().await?);
    let header = PacketHeader::decode(&read_bytes(connection, header_bytes).await?[..])?;
    let payload = read_bytes(connection, payload_bytes).await?;
    let sum_bytes = payload.len().checked_sub(header.data_bytes as usize).ok_or(io::ErrorKind::InvalidData)?;
    let (sums, data) = payload.split_at(sum_bytes);
    let matches = |(chunk, sum): (&[u8], &[u8])| match checksum.kind {
        CHECKSUM_CRC32 => sum == crc32fast::hash(chunk).to_be_bytes(),
        CHECKSUM_CRC32C => sum == crc32c::crc32c(chunk).to_be_bytes(),
        _ => true,
    };
    Ok(data.chunks(checksum.chunk_bytes.max(1) as usize).zip(sums.chunks(4)).all(matches).then_some(data.len()))
}

async fn read_varint(connection: &mut BufReader<Socket>) -> io::Result<usize> {
    let mut value = 0;
    for shift in [0, 7, 14, 21] {
        let byte = connection.read_u8().await?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}

async fn read_bytes(connection: &mut BufReader<Socket>, length: usize) -> io::Result<Vec<u8>> {
    if length > MAX_MESSAGE_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    connection.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// A block and its replicas, as the NameNode describes them.
#[derive(Clone, PartialEq, Message)]
pub(super) struct LocatedBlock {
    #[prost(message, required, tag = "1")]
    pub(super) id: BlockId,
    /// The block's offset in its file.
    #[prost(uint64, tag = "2")]
    pub(super) offset: u64,
    #[prost(message, repeated, tag = "3")]
    pub(super) nodes: Vec<DatanodeInfo>,
    /// Whether the NameNode knows that every replica is corrupt.
    #[prost(bool, tag = "4")]
    pub(super) corrupt: bool,
    /// An encoded TokenProto.
    #[prost(bytes = "vec", tag = "5")]
    pub(super) token: Vec<u8>,
}

impl LocatedBlock {
    /// The block's byte range in its file.
    pub(super) fn range(&self) -> Range<u64> {
        self.offset..self.offset.saturating_add(self.id.bytes)
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct BlockId {
    #[prost(string, required, tag = "1")]
    pool: String,
    #[prost(uint64, required, tag = "2")]
    number: u64,
    #[prost(uint64, required, tag = "3")]
    generation: u64,
    #[prost(uint64, tag = "4")]
    bytes: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DatanodeInfo {
    #[prost(message, optional, tag = "1")]
    pub(super) id: Option<DatanodeId>,
    /// Free bytes on the DataNode's disks.
    #[prost(uint64, tag = "4")]
    pub(super) remaining: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DatanodeId {
    #[prost(string, required, tag = "1")]
    pub(super) ip_addr: String,
    #[prost(string, required, tag = "2")]
    pub(super) host_name: String,
    #[prost(uint32, required, tag = "4")]
    pub(super) xfer_port: u32,
}

impl DatanodeId {
    pub(super) fn address(&self, by_hostname: bool) -> String {
        format!("{}:{}", if by_hostname { &self.host_name } else { &self.ip_addr }, self.xfer_port)
    }
}

#[derive(Clone, PartialEq, Message)]
struct BaseHeader {
    #[prost(message, required, tag = "1")]
    block: BlockId,
    #[prost(bytes = "vec", tag = "2")]
    token: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct OperationHeader {
    #[prost(message, required, tag = "1")]
    base: BaseHeader,
    #[prost(string, required, tag = "2")]
    client: String,
}

#[derive(Clone, PartialEq, Message)]
struct ReadBlock {
    #[prost(message, required, tag = "1")]
    header: OperationHeader,
    #[prost(uint64, required, tag = "2")]
    offset: u64,
    #[prost(uint64, required, tag = "3")]
    length: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Response {
    #[prost(int32, required, tag = "1")]
    status: i32,
    #[prost(message, optional, tag = "4")]
    checksums: Option<ChecksumInfo>,
    #[prost(string, tag = "5")]
    message: String,
}

#[derive(Clone, PartialEq, Message)]
struct ChecksumInfo {
    #[prost(message, required, tag = "1")]
    checksum: Checksum,
    /// Offset of the first packet in the block.
    #[prost(uint64, tag = "2")]
    offset: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Checksum {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint32, tag = "2")]
    chunk_bytes: u32,
}

#[derive(Clone, PartialEq, Message)]
struct PacketHeader {
    #[prost(fixed32, tag = "4")]
    data_bytes: u32,
}
