//! Control socket for daemon requests.

use std::io;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::{Process, spawn_thread};
use crate::protocol::Request;

/// Interval at which the listener polls for connections and checks for shutdown.
const ACCEPT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Binds the control socket, accessible only to root.
pub(super) fn listen(socket: &Path) -> io::Result<UnixListener> {
    let listener = swarm_supervisor::ipc::listen(socket)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Serves requests until the process is stopped. Recreates the socket if it is removed. Otherwise the daemon would be
/// locked out: it could neither reach this process nor start another one.
pub(super) fn serve(
    socket: &Path,
    mut listener: UnixListener,
    process: &Arc<Process>,
) -> io::Result<()> {
    while !process.is_stopped() {
        if !socket.exists()
            && let Ok(new_listener) = listen(socket)
        {
            tracing::warn!("control socket was removed; recreated it");
            listener = new_listener;
        }
        match listener.accept() {
            Ok((stream, _)) => {
                let process = process.clone();
                // The daemon reconnects if its connection is closed.
                if let Err(error) =
                    spawn_thread("control", move || serve_connection(stream, &process))
                {
                    tracing::warn!(
                        %error,
                        "failed to spawn control connection thread"
                    );
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                // File descriptor or memory exhaustion may be temporary, so keep forwarding traffic.
                if error.kind() != io::ErrorKind::WouldBlock {
                    tracing::warn!(%error, "failed to accept control connection");
                }
                std::thread::sleep(ACCEPT_POLL_INTERVAL);
            }
        }
    }
    Ok(())
}

fn serve_connection(mut stream: UnixStream, process: &Arc<Process>) {
    let mut serve_requests = || -> io::Result<()> {
        stream.set_nonblocking(false)?;
        loop {
            let (request, mut files) =
                swarm_supervisor::ipc::receive_message::<Request>(&mut stream)?;
            let response = process.handle(request, files.pop());
            swarm_supervisor::ipc::send_message(&mut stream, &response, &[])?;
            if process.is_stopped() {
                return Ok(());
            }
        }
    };
    // EOF is expected when the daemon exits.
    if let Err(error) = serve_requests()
        && error.kind() != io::ErrorKind::UnexpectedEof
    {
        tracing::warn!(%error, "failed to serve control request");
    }
}
