//! Access to a plugin's socket.
//!
//! The plugin controls its socket directory, and could replace the socket with a symlink to another
//! socket on the host at any time. The daemon therefore connects only to a verified hard link
//! outside that directory. The path of the link also has a fixed length, regardless of the socket's
//! name.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// Creates or replaces `link` with a hard link to `socket`. Fails if `socket` is not a socket.
pub fn link(socket: &Path, link: &Path) -> io::Result<()> {
    let unverified = link.with_extension("new");
    unlink(&unverified)?;

    // This does not follow a symlink.
    fs::hard_link(socket, &unverified)?;
    let result = match fs::symlink_metadata(&unverified)?.file_type().is_socket() {
        true => fs::rename(&unverified, link),
        false => Err(io::Error::new(ErrorKind::InvalidInput, "not a socket")),
    };

    // A rename has no effect if both names already refer to the same file.
    result.and(unlink(&unverified))
}

/// Removes a link if it exists.
pub fn unlink(link: &Path) -> io::Result<()> {
    match fs::remove_file(link) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    #[test]
    fn links_socket_but_not_symlink_to_socket() {
        let dir = tempfile::tempdir().unwrap();
        let [socket, symlink, target] = ["s", "l", "p.sock"].map(|name| dir.path().join(name));
        let _listener = UnixListener::bind(&socket).unwrap();
        std::os::unix::fs::symlink(&socket, &symlink).unwrap();
        assert_eq!(link(&symlink, &target).unwrap_err().kind(), ErrorKind::InvalidInput);
        assert!(UnixStream::connect(&target).is_err());
        link(&socket, &target).unwrap();
        UnixStream::connect(&target).unwrap();
    }
}
