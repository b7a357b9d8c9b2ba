//! S3 over slow links, and over links that stall with the connection open.

use coffer_proto::v1::StorageSpec;
use coffer_stdx::{ErrorKind, Result};
use coffer_store::retrying::Retrying;
use coffer_store::s3::{S3Store, Scale};
use coffer_store::{Budget, PutOptions, Store, from_bytes, read_all};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

const STALL: Duration = Duration::from_millis(1_500);
/// Bytes that the server reads at a time.
const PIECE: usize = 64 << 10;
/// A body smaller than one part, so it is sent in a single request.
const BODY: usize = 7 << 20;

/// Returns a listener with small socket buffers, and a store that points to it.
fn store() -> Result<(TcpListener, Arc<dyn Store>)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(PIECE as u32)?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let listener = socket.listen(16)?;
    let endpoint = format!("http://{}", listener.local_addr()?);
    let properties = [
        ("s3.endpoint", endpoint.as_str()),
        ("s3.access_key", "k"),
        ("s3.secret_key", "s"),
        ("use_path_style", "true"),
    ];
    let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let spec = StorageSpec { location: "s3://bucket/p".to_owned(), properties, ..StorageSpec::default() };
    let store = S3Store::open_with(&spec, &Budget::new(64 << 20), Scale { stall: STALL, ..Scale::default() })?;
    Ok((listener, Arc::new(Retrying::new(Arc::new(store), S3Store::RETRY))))
}

async fn head(connection: &mut TcpStream) -> std::io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await?);
    }
    Ok(String::from_utf8_lossy(&head).to_ascii_lowercase())
}

/// Reads `bytes` of a body, pausing after each piece.
async fn take(connection: &mut TcpStream, mut bytes: usize, pause: Duration) -> std::io::Result<()> {
    let mut piece = vec![0; PIECE];
    while bytes > 0 {
        let length = bytes.min(PIECE);
        connection.read_exact(&mut piece[..length]).await?;
        bytes -= length;
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

const STORED: &[u8] = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

#[tokio::test]
async fn a_slow_link_does_not_time_out() -> Result<()> {
    let (listener, store) = store()?;
    let served = tokio::spawn(async move {
        let (mut connection, _) = listener.accept().await?;
        head(&mut connection).await?;
        take(&mut connection, BODY, Duration::from_millis(40)).await?;
        connection.write_all(STORED).await?;
        // A retry would show up as another incoming connection.
        Ok::<_, std::io::Error>(tokio::time::timeout(Duration::ZERO, listener.accept()).await.is_err())
    });
    let begun = Instant::now();
    store.put("a", from_bytes(vec![7; BODY]), PutOptions::default()).await?;
    assert!(begun.elapsed() > STALL * 2, "it has to take longer than anything may stand still");
    assert!(served.await.unwrap()?, "the object was sent again");
    Ok(())
}

#[tokio::test]
async fn a_stalled_write_is_retried_on_a_new_connection() -> Result<()> {
    for bytes in [1, 100_000, BODY] {
        let (listener, store) = store()?;
        let served = tokio::spawn(async move {
            let (mut silent, _) = listener.accept().await?;
            head(&mut silent).await?;
            take(&mut silent, bytes / 7, Duration::ZERO).await?;
            let (mut connection, _) = listener.accept().await?;
            head(&mut connection).await?;
            take(&mut connection, bytes, Duration::ZERO).await?;
            connection.write_all(STORED).await?;
            Ok::<_, std::io::Error>(silent)
        });
        let begun = Instant::now();
        store.put("a", from_bytes(vec![7; bytes]), PutOptions::default()).await?;
        assert!(begun.elapsed() > STALL, "{bytes} bytes: {:?}", begun.elapsed());
        served.await.unwrap()?;
    }
    Ok(())
}

#[tokio::test]
async fn a_stalled_read_resumes_on_a_new_connection() -> Result<()> {
    let (listener, store) = store()?;
    let served = tokio::spawn(async move {
        let (mut silent, _) = listener.accept().await?;
        head(&mut silent).await?;
        silent.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\n0123").await?;
        let (mut connection, _) = listener.accept().await?;
        let asked = head(&mut connection).await?;
        let rest = b"HTTP/1.1 206 Partial Content\r\ncontent-range: bytes 4-9/10\r\ncontent-length: 6\r\n\r\n456789";
        connection.write_all(rest).await?;
        Ok::<_, std::io::Error>((asked, silent, connection))
    });
    assert_eq!(read_all(&*store, "a", 10).await?, "0123456789");
    assert!(served.await.unwrap()?.0.contains("range: bytes=4-\r\n"));
    Ok(())
}

#[tokio::test]
async fn a_permanently_stalled_transfer_fails_with_the_cause() -> Result<()> {
    let (listener, store) = store()?;
    let error = store.put("a", from_bytes("x"), PutOptions::default()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    let endpoint = listener.local_addr()?.to_string();
    assert!(error.message().contains(&endpoint) && error.message().contains("neither accepted data"), "{error}");
    Ok(())
}
