//! Life cycle of a connection. One task serves it, and another supervises it, so that requests do
//! not poll timers and signals.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_budget::{Permit, address_key};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::context::{ConnectionContext, ServerContext};
use super::handshake::{self, Negotiated};
use super::socket::{ClientStream, Socket};
use super::usage::Quota;
use super::watchdog::{Verdict, Watchdog};
use super::{http1, http2};
use crate::client::ClientInfo;
use crate::handler::pass_through;

/// Interval of the timeout checks during a shutdown.
const SHUTDOWN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Serves a connection until it is closed.
pub async fn run(
    server: Arc<ServerContext>,
    stream: std::net::TcpStream,
    peer: ClientInfo,
    is_trusted: bool,
    permit: Permit<IpAddr>,
) {
    // This fails if the client has already reset the connection.
    let Ok((stream, local_address)) = register(stream) else { return };

    let socket = Socket::new(stream, permit.activity.busy_flag());
    let quota = Quota::new(server.usage.clone(), (!is_trusted).then(|| address_key(peer.address)));
    let context = ConnectionContext { server, socket, peer, is_trusted, quota, local_address };
    let context = Arc::new(context);

    let (close, closed) = oneshot::channel();
    let stream = ClientStream::new(context.socket.clone());
    let _task = AbortOnDropHandle::new(tokio::spawn(serve(context.clone(), stream, closed)));

    let completion = async {
        context.socket.released().await;
        Box::pin(context.socket.clone().linger()).await;
    };
    tokio::select! {
        () = completion => {}
        () = permit.activity.evicted.cancelled() => context.socket.abort(),
        () = enforce_timeouts(&context, close) => context.socket.abort(),
    }
}

fn register(stream: std::net::TcpStream) -> io::Result<(TcpStream, SocketAddr)> {
    let address = stream.local_addr()?;
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    Ok((TcpStream::from_std(stream)?, address))
}

/// Signals `close` when the connection should end, and returns when it must be aborted.
async fn enforce_timeouts(context: &ConnectionContext, close: oneshot::Sender<()>) {
    let limits = &context.server.limits;
    let shutdown = &context.server.shutdown;
    let mut watchdog = Watchdog::new(Instant::now());
    let mut close = Some(close);

    loop {
        if shutdown.is_cancelled() {
            tokio::time::sleep(limits.check_interval.min(SHUTDOWN_CHECK_INTERVAL)).await;
        } else {
            let _ = tokio::time::timeout(limits.check_interval, shutdown.cancelled()).await;
        }

        let activity = context.socket.update(|activity| {
            // A connection that has exceeded the limit keeps its count, and so remains over it.
            if activity.cancellations <= limits.cancellations {
                activity.cancellations = 0;
            }
            *activity
        });

        match watchdog.check(&activity, limits, shutdown.is_cancelled(), Instant::now()) {
            Verdict::Keep => {}
            Verdict::Close => {
                if let Some(close) = close.take() {
                    let _ = close.send(());
                }
            }
            Verdict::Abort => return,
        }
    }
}

/// The protocols' futures are boxed, so that a connection occupies only the memory of its current
/// stage.
async fn serve(
    context: Arc<ConnectionContext>,
    stream: ClientStream,
    mut close: oneshot::Receiver<()>,
) {
    let negotiated = tokio::select! {
        biased;
        negotiated = Box::pin(handshake::negotiate(&context, stream)) => negotiated,
        _ = &mut close => Err(io::ErrorKind::TimedOut.into()),
    };

    match negotiated {
        Ok(Negotiated::Http1(session)) => {
            Box::pin(http1::serve(context, session, close)).await;
        }
        Ok(Negotiated::Http2(session)) => {
            Box::pin(http2::serve(context, session, close)).await;
        }
        Ok(Negotiated::Passthrough(route, stream)) => {
            context.socket.update(|activity| activity.requests += 1);
            Box::pin(pass_through(&route, context.peer, stream)).await;
        }
        Ok(Negotiated::Challenge) => {}
        Err(error) => tracing::debug!(client = %context.peer.address, %error, "handshake failed"),
    }
}
