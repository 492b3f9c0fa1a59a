//! The connection of one attempt, in either HTTP version.

use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::Either;
use http::{Request, Response};
use rustls::pki_types::ServerName;
use tokio::time::Instant;

use super::error::ExchangeError;
use super::http1::Http1;
use super::http2::Http2;
use super::socket::Liveness;
use super::timeouts::Timer;
use super::upload::Reader;
use crate::body::Body;

/// Protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1, with the given socket options.
    Http1(Liveness),
    /// HTTP/2 without TLS.
    Http2,
}

/// The properties that a request requires of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// Container port.
    pub port: u16,
    /// Protocol and socket options.
    pub protocol: Protocol,
    /// The name for the TLS handshake, if the task speaks HTTPS.
    pub server_name: Option<ServerName<'static>>,
}

/// A connection, or for HTTP/2 the right to open a stream.
pub enum Channel {
    /// Exclusive connection.
    Http1(Http1),
    /// Shared connection, with the timer of this stream.
    Http2(Http2, Timer),
}

/// A connection that a request has taken from a pool.
pub struct Transport {
    /// Properties of the connection.
    pub key: Key,
    /// The connection.
    pub channel: Channel,
    /// Time since the previous use, or `None` for a new connection.
    pub idle_time: Option<Duration>,
}

/// Failure before the response headers.
pub struct SendError {
    /// The cause.
    pub source: ExchangeError,
    /// Whether the task has certainly not processed the request.
    pub unprocessed: bool,
}

impl Transport {
    /// Submits a request. The returned future must be polled through [`Self::poll_with`].
    pub fn send(
        &mut self,
        request: Request<Reader>,
    ) -> impl Future<Output = Result<Response<Body>, SendError>> + use<> {
        match &mut self.channel {
            Channel::Http1(connection) => Either::Left(connection.send(request)),
            Channel::Http2(connection, _) => Either::Right(connection.send(request)),
        }
    }

    /// Polls `output`, which waits for a part of the response, and the connection if it has no
    /// dedicated task.
    pub fn poll_with<T>(
        &mut self,
        cx: &mut Context<'_>,
        mut output: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        match &mut self.channel {
            Channel::Http1(connection) => connection.poll_with(cx, output),
            Channel::Http2(..) => output(cx),
        }
    }

    /// Returns `Ready` once `deadline` has passed.
    pub fn poll_deadline(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        match &mut self.channel {
            Channel::Http1(connection) => connection.timer.poll_until(cx, deadline),
            Channel::Http2(_, timer) => timer.poll_until(cx, deadline),
        }
    }
}
