//! Zero-copy gRPC streams for messages with bulk payloads.
//!
//! Generated clients and servers copy every payload once to send it and once to receive it. Here a message is sent as
//! two frames, the other fields first and then the payload unchanged, and a received payload is a slice of the
//! connection's buffer. The wire format is plain gRPC and interoperates with generated code, because protobuf accepts
//! fields in any order.
//!
//! Format: <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>. Each message is prefixed with a
//! compression flag (never set here) and its length. A response stream ends with a status in its trailers.

use crate::channel::MAX_MESSAGE_BYTES;
use crate::v1;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytes_utils::SegmentedBuf;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use prost::Message;
use std::future::poll_fn;
use tonic::body::Body;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower_service::Service;

/// The gRPC path for reading an object through a broker.
pub const READ: &str = "/coffer.v1.Objects/Read";
/// The gRPC path for writing an object through a broker.
pub const WRITE: &str = "/coffer.v1.Objects/Write";
const DIGESTS_KEY: &str = "coffer-digests-bin";
const FALLBACK_KEY: &str = "coffer-has-fallback";
/// Size of the gRPC message prefix: the compression flag and the length.
const PREFIX_BYTES: usize = 5;
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// A message that may carry a payload.
pub trait Carrier: Message + Default + 'static {
    /// Removes the payload, and returns its field number and bytes.
    fn take_payload(&mut self) -> Option<(u32, Bytes)> {
        None
    }
}

impl Carrier for v1::ReadRequest {}

impl Carrier for v1::ReadChunk {
    fn take_payload(&mut self) -> Option<(u32, Bytes)> {
        Some((2, std::mem::take(&mut self.data)))
    }
}

impl Carrier for v1::WriteObject {
    fn take_payload(&mut self) -> Option<(u32, Bytes)> {
        (!self.data.is_empty()).then(|| (4, std::mem::take(&mut self.data)))
    }
}

impl Carrier for v1::WriteAnswer {}

/// A stream of messages, which ends after an error.
pub type Messages<M> = BoxStream<'static, Result<M, Status>>;

/// Calls `path` ("/package.Service/Method") with `messages`. Returns the response stream once its headers arrive.
pub async fn call<Q: Carrier, A: Message + Default + 'static>(
    channel: Channel,
    path: &'static str,
    messages: impl Stream<Item = Q> + Send + 'static,
) -> Result<Messages<A>, Status> {
    call_with_metadata(channel, path, MetadataMap::new(), messages).await
}

/// Calls [`WRITE`]. With `digests`, the broker may pass the object on without buffering it.
pub async fn write(
    channel: Channel,
    digests: Option<&v1::BodyDigests>,
    messages: impl Stream<Item = v1::WriteObject> + Send + 'static,
) -> Result<Messages<v1::WriteAnswer>, Status> {
    write_object(channel, digests, false, messages).await
}

/// Calls [`READ`]. If the client has another broker as a fallback, this one gives up early on a failing storage.
pub async fn read_object(
    channel: Channel,
    has_fallback: bool,
    request: v1::ReadRequest,
) -> Result<Messages<v1::ReadChunk>, Status> {
    call_with_metadata(channel, READ, fallback_metadata(has_fallback), stream::iter([request])).await
}

/// Like [`write()`], with `has_fallback` as in [`read_object`].
pub async fn write_object(
    channel: Channel,
    digests: Option<&v1::BodyDigests>,
    has_fallback: bool,
    messages: impl Stream<Item = v1::WriteObject> + Send + 'static,
) -> Result<Messages<v1::WriteAnswer>, Status> {
    let mut metadata = fallback_metadata(has_fallback);
    if let Some(digests) = digests {
        metadata.insert_bin(DIGESTS_KEY, MetadataValue::from_bytes(&digests.encode_to_vec()));
    }
    call_with_metadata(channel, WRITE, metadata, messages).await
}

fn fallback_metadata(has_fallback: bool) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    if has_fallback {
        metadata.insert(FALLBACK_KEY, MetadataValue::from_static("1"));
    }
    metadata
}

/// What a client passed to [`read_object`] or [`write_object`].
pub fn has_fallback(request: &Request<Body>) -> bool {
    request.headers().contains_key(FALLBACK_KEY)
}

/// The digests that a client passed to [`write()`], unless they are missing or malformed.
pub fn digests(request: &Request<Body>) -> Option<v1::BodyDigests> {
    let metadata = MetadataMap::from_headers(request.headers().clone());
    v1::BodyDigests::decode(metadata.get_bin(DIGESTS_KEY)?.to_bytes().ok()?).ok()
}

async fn call_with_metadata<Q: Carrier, A: Message + Default + 'static>(
    mut channel: Channel,
    path: &'static str,
    metadata: MetadataMap,
    messages: impl Stream<Item = Q> + Send + 'static,
) -> Result<Messages<A>, Status> {
    let frames = messages.flat_map(|message| stream::iter(frames(message).map(Ok::<_, !>)));
    let mut request = Request::new(Body::new(StreamBody::new(frames)));
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = Uri::from_static(path);
    *request.headers_mut() = metadata.into_headers();
    request.headers_mut().insert(CONTENT_TYPE, GRPC);
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    let failed = |error: tonic::transport::Error| Status::from_error(error.into());
    poll_fn(|context| channel.poll_ready(context)).await.map_err(failed)?;
    let (head, body) = channel.call(request).await.map_err(failed)?.into_parts();
    // A response without messages carries its status in the headers.
    let status = Status::from_header_map(&head.headers);
    if let Some(refused) = status.clone().filter(|status| status.code() != Code::Ok) {
        return Err(refused);
    }
    if head.status != StatusCode::OK {
        return Err(Status::unavailable(format!("an answer with HTTP status {}, which is no gRPC", head.status)));
    }
    Ok(Incoming::new(body, status.is_none()).messages())
}

/// The messages of a request.
pub fn requests<M: Message + Default + 'static>(request: Request<Body>) -> Messages<M> {
    Incoming::new(request.into_body(), false).messages()
}

/// Builds a response: the messages followed by a status, or only the error status.
pub fn answer<M: Carrier>(
    outcome: Result<impl Stream<Item = Result<M, Status>> + Send + Unpin + 'static, Status>,
) -> Response<Body> {
    let messages = match outcome {
        Ok(messages) => messages,
        Err(status) => return status.into_http(),
    };
    let frames = stream::unfold(Some(messages), |messages| async move {
        let mut messages = messages?;
        Some(match messages.next().await {
            Some(Ok(message)) => (frames(message).collect(), Some(messages)),
            Some(Err(status)) => (vec![status_trailers(&status)], None),
            None => (vec![status_trailers(&Status::ok(""))], None),
        })
    });
    let frames = frames.flat_map(|frames| stream::iter(frames.into_iter().map(Ok::<_, !>)));
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

/// Encodes a message as body frames: the prefix and other fields, then the payload.
fn frames(mut message: impl Carrier) -> impl Iterator<Item = Frame<Bytes>> {
    let payload = message.take_payload();
    let rest = message.encode_to_vec();
    let mut head = BytesMut::with_capacity(PREFIX_BYTES + rest.len() + 16);
    head.put_bytes(0, PREFIX_BYTES);
    head.put_slice(&rest);
    let payload = payload.map(|(field, payload)| {
        // Write the payload's protobuf tag (the field number and wire type 2, length-delimited), then its length.
        for number in [(field << 3 | 2) as usize, payload.len()] {
            // Encoding fails only on a full buffer, and `head` grows as needed.
            let _ = prost::encode_length_delimiter(number, &mut head);
        }
        payload
    });
    let length = head.len() - PREFIX_BYTES + payload.as_ref().map_or(0, Bytes::len);
    head[1..PREFIX_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
    let payload = payload.filter(|payload| !payload.is_empty());
    [Some(head.freeze()), payload].into_iter().flatten().map(Frame::data)
}

fn status_trailers(status: &Status) -> Frame<Bytes> {
    let mut trailers = HeaderMap::new();
    // Ignore the error: the status code is added even if the message is not a valid header value.
    let _ = status.add_header(&mut trailers);
    Frame::trailers(trailers)
}

struct Incoming {
    body: Body,
    read: SegmentedBuf<Bytes>,
    /// The length of the current message, once its prefix has been read.
    length: Option<usize>,
    /// Whether a trailing status is still expected. Requests have none.
    expects_status: bool,
}

impl Incoming {
    fn new(body: Body, owes_status: bool) -> Incoming {
        Incoming { body, read: SegmentedBuf::new(), length: None, expects_status: owes_status }
    }

    fn messages<M: Message + Default + 'static>(self) -> Messages<M> {
        stream::try_unfold(
            self,
            |mut incoming| async move { Ok(incoming.next().await?.map(|message| (message, incoming))) },
        )
        .boxed()
    }

    async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(message) = self.take()? {
                return Ok(Some(message));
            }
            let frame = match self.body.frame().await {
                Some(Ok(frame)) => frame,
                // A client that cancels is not an error; the request stream simply ends.
                Some(Err(status)) if !self.expects_status && status.code() == Code::Cancelled => return Ok(None),
                Some(Err(status)) => return Err(status),
                None if self.expects_status || self.length.is_some() || self.read.has_remaining() => {
                    return Err(Status::unavailable("the stream broke off"));
                }
                None => return Ok(None),
            };
            match frame.into_data() {
                Ok(data) => self.read.push(data),
                Err(other) => self.end(&other.into_trailers().unwrap_or_default())?,
            }
        }
    }

    /// Decodes the next message if it has been received completely.
    fn take<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        let length = match self.length {
            Some(length) => length,
            None if self.read.remaining() < PREFIX_BYTES => return Ok(None),
            None => {
                let (compressed, length) = (self.read.get_u8() != 0, self.read.get_u32() as usize);
                if compressed {
                    return Err(Status::unimplemented("a compressed message, which was not asked for"));
                }
                if length > MAX_MESSAGE_BYTES {
                    return Err(Status::out_of_range(format!(
                        "a message of {length} bytes, {MAX_MESSAGE_BYTES} are the most"
                    )));
                }
                *self.length.insert(length)
            }
        };
        if self.read.remaining() < length {
            return Ok(None);
        }
        self.length = None;
        let message = M::decode((&mut self.read).take(length));
        message.map(Some).map_err(|error| Status::internal(format!("a message that cannot be read: {error}")))
    }

    fn end(&mut self, trailers: &HeaderMap) -> Result<(), Status> {
        match Status::from_header_map(trailers) {
            Some(status) if status.code() != Code::Ok => Err(status),
            Some(_) => {
                self.expects_status = false;
                Ok(())
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel;
    use crate::v1::objects_client::ObjectsClient;
    use crate::v1::objects_server::{Objects, ObjectsServer};
    use crate::v1::write_object::Kind;
    use crate::v1::{ObjectInfo, ReadChunk, ReadRequest, WriteAnswer, WriteChunk, WriteObject, write_answer};
    use futures::TryStreamExt;
    use std::task::{Context, Poll};
    use tonic::codegen::BoxFuture;
    use tonic::server::NamedService;

    /// Returns chunks of increasing size, followed by an error if the path asks for one.
    fn chunks(request: &ReadRequest) -> Messages<ReadChunk> {
        let chunk =
            |at: u64| Ok(ReadChunk { offset: at, crc32c: 7, data: vec![at as u8; at as usize * 70_001].into() });
        let error = (request.path == "fails").then(|| Err(Status::data_loss("gone")));
        stream::iter((0..request.length).map(chunk).chain(error)).boxed()
    }

    /// Responds with the number of bytes received.
    async fn count(mut messages: Messages<WriteObject>) -> Result<Messages<WriteAnswer>, Status> {
        let mut bytes = 0;
        while let Some(message) = messages.try_next().await? {
            match message.kind {
                Some(Kind::Chunk(chunk)) if chunk.offset == bytes => bytes += message.data.len() as u64,
                other => return Err(Status::invalid_argument(format!("{other:?}"))),
            }
        }
        let done = write_answer::Kind::Done(ObjectInfo { bytes, ..ObjectInfo::default() });
        Ok(stream::iter([Ok(WriteAnswer { kind: Some(done) })]).boxed())
    }

    /// The test service, implemented with this module.
    #[derive(Clone)]
    struct BulkService;

    impl NamedService for BulkService {
        const NAME: &'static str = "coffer.v1.Objects";
    }

    impl Service<Request<Body>> for BulkService {
        type Response = Response<Body>;
        type Error = !;
        type Future = BoxFuture<Response<Body>, !>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: Request<Body>) -> Self::Future {
            Box::pin(async move {
                if request.uri().path() == WRITE {
                    return Ok(answer(count(requests(request)).await));
                }
                let asked = requests::<ReadRequest>(request).try_next().await;
                Ok(answer(asked.map(|asked| chunks(&asked.unwrap_or_default()))))
            })
        }
    }

    /// The test service, implemented with tonic's generated code.
    struct Generated;

    #[tonic::async_trait]
    impl Objects for Generated {
        type ReadStream = Messages<ReadChunk>;
        type WriteStream = Messages<WriteAnswer>;

        async fn read(
            &self,
            request: tonic::Request<ReadRequest>,
        ) -> Result<tonic::Response<Self::ReadStream>, Status> {
            Ok(tonic::Response::new(chunks(request.get_ref())))
        }

        async fn write(
            &self,
            request: tonic::Request<tonic::Streaming<WriteObject>>,
        ) -> Result<tonic::Response<Self::WriteStream>, Status> {
            count(request.into_inner().boxed()).await.map(tonic::Response::new)
        }
    }

    async fn serve(ours: bool) -> Channel {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut server = channel::server();
        let server =
            if ours { server.add_service(BulkService) } else { server.add_service(ObjectsServer::new(Generated)) };
        tokio::spawn(server.serve_with_incoming(channel::incoming(listener)));
        channel::connect(&address).unwrap()
    }

    fn ask(path: &str, length: u64) -> ReadRequest {
        ReadRequest { path: path.to_owned(), length, ..ReadRequest::default() }
    }

    fn offered() -> Vec<WriteObject> {
        let mut offset = 0;
        let one = |length: usize| {
            let chunk = WriteChunk { offset, crc32c: 1 };
            offset += length as u64;
            WriteObject { kind: Some(Kind::Chunk(chunk)), data: vec![3; length].into() }
        };
        [1, 0, 900_000, 3 << 20, 5].map(one).into()
    }

    #[tokio::test]
    async fn bulk_and_generated_code_interoperate_in_both_directions() {
        for (server, client) in [(true, true), (true, false), (false, true)] {
            let channel = serve(server).await;
            let mut generated = ObjectsClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
            let read = async |generated: &mut ObjectsClient<Channel>, asked: ReadRequest| match client {
                true => call(channel.clone(), READ, stream::iter([asked])).await,
                false => generated.read(asked).await.map(|answer| answer.into_inner().boxed()),
            };
            let got: Vec<ReadChunk> = read(&mut generated, ask("a", 20)).await.unwrap().try_collect().await.unwrap();
            let sent: Vec<ReadChunk> = chunks(&ask("a", 20)).try_collect().await.unwrap();
            assert!(got == sent, "server {server}, client {client}");
            let failing = read(&mut generated, ask("fails", 2)).await.unwrap();
            let (good, bad): (Vec<_>, Vec<_>) = failing.collect::<Vec<_>>().await.into_iter().partition(Result::is_ok);
            assert_eq!((good.len(), bad[0].as_ref().unwrap_err().message()), (2, "gone"));
            let written = match client {
                true => call(channel.clone(), WRITE, stream::iter(offered())).await.unwrap(),
                false => generated.write(stream::iter(offered())).await.unwrap().into_inner().boxed(),
            };
            let written: Vec<WriteAnswer> = written.try_collect().await.unwrap();
            let Some(write_answer::Kind::Done(info)) = &written[0].kind else { panic!("{written:?}") };
            assert_eq!(info.bytes, 900_006 + (3 << 20));
            let refused = stream::iter([WriteObject::default()]);
            let refused = match client {
                true => call::<_, WriteAnswer>(channel.clone(), WRITE, refused).await.err(),
                false => generated.write(refused).await.err(),
            };
            assert_eq!(refused.unwrap().code(), Code::InvalidArgument);
        }
    }

    /// Decodes a body that consists of `bytes` and has no trailers.
    async fn read(bytes: Vec<u8>, owes_status: bool) -> Result<Vec<ReadChunk>, Status> {
        let frame = stream::iter([Ok::<_, !>(Frame::data(Bytes::from(bytes)))]);
        Incoming::new(Body::new(StreamBody::new(frame)), owes_status).messages().try_collect().await
    }

    #[tokio::test]
    async fn truncated_corrupt_and_oversized_messages_are_errors() {
        let chunk = ReadChunk { offset: 1, crc32c: 2, data: Bytes::from_static(b"abc") };
        let whole = frames(chunk.clone()).flat_map(|frame| frame.into_data().unwrap().to_vec()).collect::<Vec<u8>>();
        assert_eq!(read(whole.clone(), false).await.unwrap(), [chunk]);
        assert_eq!(read(whole.clone(), true).await.unwrap_err().code(), Code::Unavailable, "no status came");
        for end in 1..whole.len() {
            assert_eq!(read(whole[..end].to_vec(), false).await.unwrap_err().code(), Code::Unavailable, "{end}");
        }
        for (prefix, code) in [
            ([1, 0, 0, 0, 0], Code::Unimplemented),
            ([0, 255, 0, 0, 0], Code::OutOfRange),
            ([0, 0, 0, 0, 1], Code::Internal),
        ] {
            assert_eq!(read([&prefix[..], &[255]].concat(), false).await.unwrap_err().code(), code);
        }
    }
}
