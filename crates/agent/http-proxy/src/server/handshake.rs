//! Determines the protocol of a new connection, and performs the TLS handshake.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rustls::ServerConfig;
use rustls::server::{Accepted, Acceptor, ClientHello};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::StartHandshake;

use super::context::ConnectionContext;
use super::socket::ClientStream;
use crate::certificates::{ALPN_ACME, ALPN_HTTP2};
use crate::client::Scheme;
use crate::snapshot::Route;

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const READ_BYTES: usize = 2048;
/// Maximum size of the records that contain the ClientHello.
const MAX_HELLO_BYTES: usize = 64 * 1024;
/// TLS record with the fatal alert `unrecognized_name` (RFC 6066, section 3).
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];
const TLS_REQUIRED: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nThis port requires HTTPS.\n";

/// A byte stream with or without TLS.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// A connection that is ready for HTTP.
pub struct Session {
    pub transport: Box<dyn Transport>,
    /// The name that the client requested with SNI.
    pub server_name: Option<String>,
}

/// Result of a handshake.
pub enum Negotiated {
    Http1(Session),
    Http2(Session),
    /// The stream still starts with the ClientHello.
    Passthrough(Arc<Route>, ClientStream),
    /// The handshake completed a TLS-ALPN-01 challenge.
    Challenge,
}

/// Next step after a ClientHello.
enum Selection {
    Terminate(Arc<ServerConfig>),
    Passthrough(Arc<Route>),
    Reject,
}

/// Reads from `stream` until its protocol is known.
pub async fn negotiate(
    context: &ConnectionContext,
    stream: ClientStream,
) -> io::Result<Negotiated> {
    match context.peer.scheme {
        Scheme::Http => detect_version(stream).await,
        Scheme::Https => accept_tls(context, stream).await,
    }
}

async fn read_more(stream: &mut ClientStream, received: &mut BytesMut) -> io::Result<()> {
    received.reserve(READ_BYTES);
    match stream.read_buf(received).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}

async fn detect_version(mut stream: ClientStream) -> io::Result<Negotiated> {
    let mut received = BytesMut::new();
    while received.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&received) {
        read_more(&mut stream, &mut received).await?;
    }

    let is_http2 = received.starts_with(HTTP2_PREFACE);
    stream.unread(received.freeze());
    let session = Session { transport: Box::new(stream), server_name: None };
    Ok(if is_http2 { Negotiated::Http2(session) } else { Negotiated::Http1(session) })
}

async fn accept_tls(
    context: &ConnectionContext,
    mut stream: ClientStream,
) -> io::Result<Negotiated> {
    let (accepted, received, consumed) = read_hello(&mut stream).await?;
    let selection = select(context, &accepted.client_hello());

    let config = match selection {
        Selection::Terminate(config) => config,
        Selection::Passthrough(route) => {
            stream.unread(received);
            return Ok(Negotiated::Passthrough(route, stream));
        }
        Selection::Reject => {
            stream.write_all(&UNRECOGNIZED_NAME).await?;
            return Err(io::Error::other("no certificate for the server name"));
        }
    };

    stream.unread(received.slice(consumed..));
    let mut stream = StartHandshake::from_parts(accepted, stream).into_stream(config).await?;

    let tls = stream.get_ref().1;
    let server_name = tls.server_name().map(|name| name.trim_end_matches('.').to_owned());
    let is_http2 = tls.alpn_protocol() == Some(ALPN_HTTP2);
    if tls.alpn_protocol() == Some(ALPN_ACME) {
        stream.shutdown().await?;
        return Ok(Negotiated::Challenge);
    }

    let session = Session { transport: Box::new(stream), server_name };
    Ok(if is_http2 { Negotiated::Http2(session) } else { Negotiated::Http1(session) })
}

/// Reads a ClientHello, which can span records and segments. Also returns all received bytes, and
/// how many of them rustls has.
async fn read_hello(stream: &mut ClientStream) -> io::Result<(Accepted, Bytes, usize)> {
    let mut acceptor = Acceptor::default();
    let mut received = BytesMut::new();
    let mut consumed = 0;
    while consumed < MAX_HELLO_BYTES {
        if consumed == received.len() {
            read_more(stream, &mut received).await?;
        }

        consumed += acceptor.read_tls(&mut &received[consumed..])?;
        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok((accepted, received.freeze(), consumed)),
            Ok(None) => {}
            Err((error, mut alert)) => {
                let mut record = Vec::new();
                alert.write_all(&mut record)?;
                let is_http = received.first().is_some_and(u8::is_ascii_uppercase);
                stream.write_all(if is_http { TLS_REQUIRED } else { &record }).await?;
                return Err(io::Error::other(error));
            }
        }
    }
    Err(io::Error::other("the ClientHello is too large"))
}

fn select(context: &ConnectionContext, hello: &ClientHello<'_>) -> Selection {
    let snapshot = context.server.handler.snapshot();
    let certificates = &snapshot.certificates;
    let name = hello.server_name().map(|name| name.trim_end_matches('.'));

    let is_challenge = hello.alpn().is_some_and(|mut names| names.any(|name| name == ALPN_ACME));
    if is_challenge
        && let Some(name) = name
        && let Some(config) = certificates.tls_challenge(name)
    {
        return Selection::Terminate(config.clone());
    }

    if let Some(route) = snapshot.routes.find_passthrough(name.unwrap_or_default()) {
        return Selection::Passthrough(route.clone());
    }

    let config = match name {
        Some(name) => certificates.for_name(name),
        None => certificates.for_address(context.local_address.ip()),
    };
    config.cloned().map_or(Selection::Reject, Selection::Terminate)
}
