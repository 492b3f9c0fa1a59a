//! Serves the four kinds of gRPC calls. Each function decodes an HTTP request, passes it to a
//! method of a service, and encodes the result. Errors become gRPC statuses, never HTTP errors.

use std::convert::Infallible;
use std::sync::Arc;

use prost::Message;
use swarm_api::cluster::version::MinorVersion;
use tonic::codegen::tokio_stream::{Stream, StreamExt};
use tonic::codegen::{BoxFuture, BoxStream, Bytes, http};
use tonic::{Request, Response, Status, Streaming};

use super::codec::{Codec, Outgoing, decode, decode_strictly};
use super::response;
use crate::version_skew::{self, UnknownFields};

pub type HttpRequest = http::Request<tonic::body::Body>;
pub type HttpResponse = http::Response<tonic::body::Body>;
pub type HttpFuture = BoxFuture<HttpResponse, Infallible>;

/// A method of the service `S`, with the input `I` and the output `O`.
type Method<S, I, O> = fn(Arc<S>, Request<I>) -> BoxFuture<Response<O>, Status>;

/// The future response of any method. On the wire, a single message is a stream of length one.
type Reply = BoxFuture<Response<BoxStream<Outgoing>>, Status>;

/// A method with the input `I`. It fails immediately if the request is invalid.
type Handler<I> = Box<dyn FnOnce(Request<I>) -> Result<Reply, Status> + Send>;

/// The output of a method that returns a stream of `M`.
pub trait ResponseStream<M>: Stream<Item = Result<M, Status>> + Send + 'static {}

impl<M, S: Stream<Item = Result<M, Status>> + Send + 'static> ResponseStream<M> for S {}

/// Maximum message sizes in bytes. `None` selects tonic's default.
#[derive(Debug, Clone, Copy, Default)]
pub struct Limits {
    pub request: Option<usize>,
    pub response: Option<usize>,
}

impl Limits {
    /// Limits of the control API. A request fits several configs of 1,000 KiB.
    pub const CONTROL_API: Self = Self { request: Some(8 << 20), response: None };
}

/// Serves a call with one request and one response message.
pub fn unary<S: Send + Sync + 'static>(
    limits: Limits,
    request: HttpRequest,
    service: Arc<S>,
    method: Method<S, impl Message + Default + 'static, impl Message + 'static>,
) -> HttpFuture {
    let call = move |request| Ok(reply_once(method(service, decode_request(request)?)));
    serve_message(limits, request, Box::new(call))
}

/// Serves a call with one request message and a stream of responses.
pub fn server_streaming<S: Send + Sync + 'static, M: Message + 'static>(
    limits: Limits,
    request: HttpRequest,
    service: Arc<S>,
    method: Method<S, impl Message + Default + 'static, impl ResponseStream<M>>,
) -> HttpFuture {
    let call = move |request| Ok(reply_many(method(service, decode_request(request)?)));
    serve_message(limits, request, Box::new(call))
}

/// Serves a call with a stream of requests and one response message.
pub fn client_streaming<S: Send + Sync + 'static>(
    limits: Limits,
    request: HttpRequest,
    service: Arc<S>,
    method: Method<S, Streaming<impl Message + Default + 'static>, impl Message + 'static>,
) -> HttpFuture {
    let call = move |request| Ok(reply_once(method(service, request)));
    serve_stream(limits, request, Box::new(call))
}

/// Serves a call with a stream in each direction.
pub fn streaming<S: Send + Sync + 'static, M: Message + 'static>(
    limits: Limits,
    request: HttpRequest,
    service: Arc<S>,
    method: Method<S, Streaming<impl Message + Default + 'static>, impl ResponseStream<M>>,
) -> HttpFuture {
    let call = move |request| Ok(reply_many(method(service, request)));
    serve_stream(limits, request, Box::new(call))
}

/// Responds with `Unimplemented`.
pub fn unknown_method() -> HttpFuture {
    let version = swarm_api::cluster::version::binary();
    respond_with(Status::unimplemented(format!("swarmd {version} does not support this request")))
}

/// Checks the version of the caller. See [`version_skew`].
fn check_caller(request: &HttpRequest) -> Result<UnknownFields, Status> {
    let header = request.headers().get(version_skew::HEADER);
    let Some(caller) = header.and_then(|value| value.to_str().ok()?.parse().ok()) else {
        return Ok(UnknownFields::Ignore);
    };
    version_skew::check(MinorVersion::of_binary(), caller, request.uri().path())
}

fn respond_with(status: Status) -> HttpFuture {
    Box::pin(async { Ok(status.into_http()) })
}

fn serve_message(limits: Limits, mut request: HttpRequest, handler: Handler<Bytes>) -> HttpFuture {
    match check_caller(&request) {
        Ok(UnknownFields::Ignore) => {}
        // Only `decode_request` knows the type of the message.
        Ok(UnknownFields::Reject) => {
            request.extensions_mut().insert(UnknownFields::Reject);
        }
        Err(status) => return respond_with(status),
    }

    let request = open_request(limits, request, Codec::raw());
    respond(limits, Box::pin(async move { handler(read_message(request).await?)?.await }))
}

fn serve_stream<M: Message + Default + 'static>(
    limits: Limits,
    request: HttpRequest,
    handler: Handler<Streaming<M>>,
) -> HttpFuture {
    let codec = match check_caller(&request) {
        Ok(UnknownFields::Ignore) => Codec::<M>::typed(),
        Ok(UnknownFields::Reject) => Codec::<M>::strict(),
        Err(status) => return respond_with(status),
    };

    let request = open_request(limits, request, codec);
    respond(limits, Box::pin(async move { handler(request)?.await }))
}

fn open_request<T: 'static>(
    limits: Limits,
    request: HttpRequest,
    codec: Codec<T>,
) -> Request<Streaming<T>> {
    let compression = None;
    let decode_body = |body| Streaming::new_request(codec, body, compression, limits.request);
    Request::from_http(request.map(decode_body))
}

/// Reads the only message of a request, and waits for the end of the request.
async fn read_message(request: Request<Streaming<Bytes>>) -> Result<Request<Bytes>, Status> {
    let (metadata, extensions, mut messages) = request.into_parts();
    let Some(message) = messages.message().await? else {
        return Err(Status::internal("the request has no message"));
    };

    messages.trailers().await?;
    Ok(Request::from_parts(metadata, extensions, message))
}

fn respond(limits: Limits, reply: Reply) -> HttpFuture {
    Box::pin(async move {
        Ok(match reply.await {
            Ok(messages) => response::encode(messages, limits.response),
            Err(status) => status.into_http(),
        })
    })
}

fn decode_request<M: Message + Default>(request: Request<Bytes>) -> Result<Request<M>, Status> {
    let (metadata, extensions, data) = request.into_parts();
    let is_strict = extensions.get::<UnknownFields>() == Some(&UnknownFields::Reject);
    let message = if is_strict { decode_strictly(data)? } else { decode(data)? };
    Ok(Request::from_parts(metadata, extensions, message))
}

fn reply_once(response: BoxFuture<Response<impl Message + 'static>, Status>) -> Reply {
    Box::pin(async move { Ok(response.await?.map(|message| once(Outgoing::new(message)))) })
}

fn once(message: Outgoing) -> BoxStream<Outgoing> {
    Box::pin(tonic::codegen::tokio_stream::once(Ok(message)))
}

fn reply_many<M: Message + 'static>(
    response: BoxFuture<Response<impl ResponseStream<M>>, Status>,
) -> Reply {
    Box::pin(async move { Ok(response.await?.map(erase_stream)) })
}

fn erase_stream<M: Message + 'static>(messages: impl ResponseStream<M>) -> BoxStream<Outgoing> {
    Box::pin(messages.map(|message| message.map(Outgoing::new)))
}
