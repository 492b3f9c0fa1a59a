//! The control socket, by which the daemon sends its requests.

use std::io;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::{Process, spawn};
use crate::client::socket_path;
use crate::protocol::Request;

/// How often the listener checks whether the process was told to end.
const ACCEPT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Opens the socket in `dir`, for root only.
pub(super) fn listen(dir: &Path) -> io::Result<UnixListener> {
    let listener = swarm_supervisor::listen(&socket_path(dir))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Answers requests until one ends the process. A socket that was removed is made again: no other process can serve `dir` as long
/// as this one runs.
pub(super) fn serve(
    dir: &Path,
    mut listener: UnixListener,
    process: &Arc<Process>,
) -> io::Result<()> {
    while !process.is_stopped() {
        if !socket_path(dir).exists()
            && let Ok(new_listener) = listen(dir)
        {
            tracing::warn!("the control socket was removed and has been made again");
            listener = new_listener;
        }
        match listener.accept() {
            Ok((stream, _)) => {
                let process = process.clone();
                // The daemon reconnects when its connection is closed.
                if let Err(error) = spawn("control", move || serve_connection(stream, &process)) {
                    tracing::warn!(
                        %error,
                        "could not start a thread for a connection of the daemon"
                    );
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                // The process may lack file descriptors or memory for a moment. Its networks go on.
                if error.kind() != io::ErrorKind::WouldBlock {
                    tracing::warn!(%error, "could not accept a connection of the daemon");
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
            let (request, mut files) = swarm_supervisor::read::<Request>(&mut stream)?;
            let response = process.handle(request, files.pop());
            swarm_supervisor::write(&mut stream, &response, &[])?;
            if process.is_stopped() {
                return Ok(());
            }
        }
    };
    // The daemon closes the connection when it ends, which is no error.
    if let Err(error) = serve_requests()
        && error.kind() != io::ErrorKind::UnexpectedEof
    {
        tracing::warn!(%error, "could not answer a request of the daemon");
    }
}
