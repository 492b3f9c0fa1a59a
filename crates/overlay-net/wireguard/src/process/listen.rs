//! Control socket for daemon requests.

use std::io::{self, PipeWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, poll};

use super::worker::Workers;
use super::{Process, spawn_thread};
use crate::protocol::Request;

/// Interval at which the listener checks that its socket still exists, in milliseconds.
const SOCKET_CHECK_INTERVAL_MS: u16 = 1000;
/// Delay after a failure to accept a connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Binds the control socket, accessible only to root.
pub(super) fn listen(socket: &Path) -> io::Result<UnixListener> {
    let listener = swarm_supervisor::ipc::listen(socket)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Serves requests until the process is stopped. Recreates the socket if it is removed. Otherwise
/// the daemon would be locked out: it could neither reach this process nor start another one.
pub(super) fn serve(
    socket: &Path,
    mut listener: UnixListener,
    process: &Arc<Process>,
) -> io::Result<()> {
    // The thread that handles a stop request writes to this pipe to interrupt `poll`.
    let (stopped, stop_sender) = io::pipe()?;
    let stop_sender = Arc::new(stop_sender);

    while !process.is_stopped() {
        if !socket.exists()
            && let Ok(new_listener) = listen(socket)
        {
            tracing::warn!("control socket was removed; recreated it");
            listener = new_listener;
        }

        match listener.accept() {
            Ok((stream, _)) => spawn_connection(stream, process.clone(), stop_sender.clone()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let sources = [listener.as_fd(), stopped.as_fd()];
                let mut sources = sources.map(|fd| PollFd::new(fd, PollFlags::POLLIN));
                if poll(&mut sources, SOCKET_CHECK_INTERVAL_MS).is_err() {
                    std::thread::sleep(ACCEPT_RETRY_DELAY);
                }
            }
            Err(error) => {
                // File descriptor or memory exhaustion may be temporary, so keep forwarding
                // traffic.
                tracing::warn!(%error, "failed to accept control connection");
                std::thread::sleep(ACCEPT_RETRY_DELAY);
            }
        }
    }
    Ok(())
}

fn spawn_connection(mut stream: UnixStream, process: Arc<Process>, stop_sender: Arc<PipeWriter>) {
    let result = spawn_thread("control", move || {
        // The daemon disconnects when it exits, or stops waiting for a change of the paths.
        if let Err(error) = serve_requests(&mut stream, &process)
            && !swarm_supervisor::is_disconnected(&error)
        {
            tracing::warn!(%error, "failed to serve control request");
        }
        drop(stream);

        if process.is_stopped() {
            // This fails only if the listener has already returned.
            let _ = stop_sender.as_ref().write_all(&[0]);
        }
    });

    // The daemon reconnects if its connection is closed.
    if let Err(error) = result {
        tracing::warn!(%error, "failed to spawn control connection thread");
    }
}

fn serve_requests(stream: &mut UnixStream, process: &Process) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    loop {
        let (request, mut files) = swarm_supervisor::ipc::receive_message::<Request>(stream)?;
        if matches!(request, Request::Status) {
            // The daemon's liveness check must not pass while a worker hangs.
            Workers::wait_until_responsive(process)?;
        }

        let response = process.handle(request, files.pop());
        swarm_supervisor::ipc::send_message(stream, &response, &[])?;
        if process.is_stopped() {
            return Ok(());
        }
    }
}
