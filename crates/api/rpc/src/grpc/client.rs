//! Makes the four kinds of gRPC calls. Each `path` has the form `/PACKAGE.SERVICE/METHOD`.

use std::pin::Pin;
use std::task::{Context, Poll};

use prost::Message;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::{Stream, StreamExt};
use tonic::codegen::{Body, Bytes, StdError};
use tonic::{Request, Response, Status, Streaming};

use super::codec::{Codec, Outgoing, decode};
use crate::decoded_size::check_response;
use crate::version_skew;

/// A connection that can carry gRPC calls, such as tonic's `Channel`.
pub trait Transport:
    GrpcService<
        tonic::body::Body,
        ResponseBody: Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
    >
{
}

impl<T> Transport for T where
    T: GrpcService<
            tonic::body::Body,
            ResponseBody: Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
        >
{
}

pub async fn unary<R: Message + Default>(
    grpc: &mut Grpc<impl Transport>,
    path: &'static str,
    request: Request<impl Message + 'static>,
) -> Result<Response<R>, Status> {
    decode_response(raw_unary(grpc, path, identified(request).map(Outgoing::new)).await?)
}

async fn raw_unary(
    grpc: &mut Grpc<impl Transport>,
    path: &'static str,
    request: Request<Outgoing>,
) -> Result<Response<Bytes>, Status> {
    wait_until_ready(grpc).await?;
    let response: Response<Bytes> =
        grpc.unary(request, PathAndQuery::from_static(path), Codec::raw()).await?;
    check_response(path, response.get_ref())?;
    Ok(response)
}

pub async fn server_streaming<R: Message + Default + 'static>(
    grpc: &mut Grpc<impl Transport>,
    path: &'static str,
    request: Request<impl Message + 'static>,
) -> Result<Response<Streaming<R>>, Status> {
    wait_until_ready(grpc).await?;
    let request = identified(request).map(Outgoing::new);
    grpc.server_streaming(request, PathAndQuery::from_static(path), Codec::typed()).await
}

pub async fn client_streaming<R: Message + Default>(
    grpc: &mut Grpc<impl Transport>,
    path: &'static str,
    request: Request<impl Stream<Item: Message + 'static> + Send + 'static>,
) -> Result<Response<R>, Status> {
    wait_until_ready(grpc).await?;
    let request = identified(request).map(OutgoingStream::new);
    let path = PathAndQuery::from_static(path);
    decode_response(grpc.client_streaming(request, path, Codec::raw()).await?)
}

pub async fn streaming<R: Message + Default + 'static>(
    grpc: &mut Grpc<impl Transport>,
    path: &'static str,
    request: Request<impl Stream<Item: Message + 'static> + Send + 'static>,
) -> Result<Response<Streaming<R>>, Status> {
    wait_until_ready(grpc).await?;
    let request = identified(request).map(OutgoingStream::new);
    grpc.streaming(request, PathAndQuery::from_static(path), Codec::typed()).await
}

fn identified<T>(mut request: Request<T>) -> Request<T> {
    version_skew::identify(request.metadata_mut());
    request
}

async fn wait_until_ready(grpc: &mut Grpc<impl Transport>) -> Result<(), Status> {
    let result = grpc.ready().await;
    result.map_err(|error| Status::unknown(format!("transport is not ready: {}", error.into())))
}

fn decode_response<R: Message + Default>(response: Response<Bytes>) -> Result<Response<R>, Status> {
    let (metadata, data, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, decode(data)?, extensions))
}

/// A stream of request messages. With an alias instead of a struct, the compiler fails to prove
/// that the futures of the callers are `Send` (rust-lang/rust#102211).
struct OutgoingStream(Pin<Box<dyn Stream<Item = Outgoing> + Send>>);

impl OutgoingStream {
    fn new(messages: impl Stream<Item: Message + 'static> + Send + 'static) -> Self {
        Self(Box::pin(messages.map(Outgoing::new)))
    }
}

impl Stream for OutgoingStream {
    type Item = Outgoing;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Outgoing>> {
        self.0.as_mut().poll_next(context)
    }
}
