//! The control socket, by which the agent sends its requests.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::Process;
use crate::protocol::Request;

/// Pause after a failure, for example for lack of file descriptors, so that it is not repeated at once.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Accepts connections until the process ends.
pub(super) fn listen(listener: &UnixListener, process: &Arc<Process>) {
    loop {
        let result = listener.accept().and_then(|(stream, _)| {
            let (process, copy) = (process.clone(), stream.try_clone()?);
            let serve = move || serve_connection(stream, &process, copy);
            thread::Builder::new().name("control".to_owned()).spawn(serve)
        });
        if let Err(error) = result {
            tracing::warn!(%error, "could not accept a connection of the daemon");
            thread::sleep(RETRY_DELAY);
        }
    }
}

fn serve_connection(mut stream: UnixStream, process: &Arc<Process>, copy: UnixStream) {
    let id = process.add_connection(copy);
    let mut serve = || -> io::Result<()> {
        loop {
            let (request, fds) = swarm_supervisor::read::<Request>(&mut stream)?;
            let (response, fds) = process.handle(request, fds);
            let fds: Vec<BorrowedFd<'_>> = fds.iter().map(AsFd::as_fd).collect();
            swarm_supervisor::write(&mut stream, &response, &fds)?;
        }
    };
    // The daemon closes the connection when it ends, which is no error.
    if let Err(error) = serve()
        && !matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe)
    {
        tracing::warn!(%error, "could not answer a request of the daemon");
    }
    process.remove_connection(id);
}
