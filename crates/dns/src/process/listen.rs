//! Control socket listener.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::Process;
use crate::protocol::Request;

/// Delay before retrying after an error, such as file descriptor exhaustion.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Accepts control connections for the lifetime of the process.
pub(super) fn listen(listener: &UnixListener, process: &Arc<Process>) {
    loop {
        let result = listener.accept().and_then(|(stream, _)| {
            let (process, stream_clone) = (process.clone(), stream.try_clone()?);
            let serve = move || serve_connection(stream, &process, stream_clone);
            thread::Builder::new().name("control".to_owned()).spawn(serve)
        });
        if let Err(error) = result {
            tracing::warn!(%error, "failed to accept control connection");
            thread::sleep(RETRY_DELAY);
        }
    }
}

fn serve_connection(mut stream: UnixStream, process: &Arc<Process>, stream_clone: UnixStream) {
    let id = process.add_connection(stream_clone);
    let mut serve = || -> io::Result<()> {
        loop {
            let (request, fds) = swarm_supervisor::ipc::receive_message::<Request>(&mut stream)?;
            let (response, fds) = process.handle_request(request, fds);
            let fds: Vec<BorrowedFd<'_>> = fds.iter().map(AsFd::as_fd).collect();
            swarm_supervisor::ipc::send_message(&mut stream, &response, &fds)?;
        }
    };
    // The daemon closes the connection on exit; this is not an error.
    if let Err(error) = serve()
        && !matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe)
    {
        tracing::warn!(%error, "failed to handle control request");
    }
    process.remove_connection(id);
}
