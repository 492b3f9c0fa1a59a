//! State of Unix sockets that the standard library does not expose.

use std::os::fd::{AsFd, AsRawFd};

/// Returns whether the peer of a Unix stream socket has not yet read all data that was written to
/// it.
pub fn has_unread_output(socket: &impl AsFd) -> bool {
    let mut queued: libc::c_int = 0;
    // SAFETY: the request, also known as `SIOCOUTQ`, writes one integer to a valid address.
    let result =
        unsafe { libc::ioctl(socket.as_fd().as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) };
    result == 0 && queued > 0
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn output_is_unread_until_peer_reads_it() {
        let (mut server, mut client) = UnixStream::pair().unwrap();
        server.write_all(b"ok").unwrap();
        assert!(has_unread_output(&server));
        client.read_exact(&mut [0; 2]).unwrap();
        assert!(!has_unread_output(&server));
    }
}
