//! Descriptive messages for resource exhaustion errors.

use std::fmt::{self, Display, Formatter};
use std::io;

use rustix::io::Errno;

/// Displays an OS error. For resource exhaustion, the message names the resource and its limit.
pub struct ErrorDisplay<'a>(pub &'a io::Error);

impl Display for ErrorDisplay<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match Errno::from_io_error(self.0).and_then(exhaustion_message) {
            Some(message) => f.write_str(message),
            None => Display::fmt(self.0, f),
        }
    }
}

fn exhaustion_message(error: Errno) -> Option<&'static str> {
    Some(match error {
        Errno::NOSPC => "no space left on device",
        Errno::DQUOT => "disk quota exceeded",
        Errno::NOMEM => "this node is out of memory",
        Errno::MFILE => "too many open files in this process (see \"ulimit -n\")",
        Errno::NFILE => "too many open files on this node (see sysctl fs.file-max)",
        Errno::AGAIN => "this node has reached its process or thread limit (pids)",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_exhaustion_and_preserves_other_errors() {
        let display = |errno: Errno| ErrorDisplay(&errno.into()).to_string();
        assert_eq!(display(Errno::NOMEM), "this node is out of memory");
        assert!(display(Errno::MFILE).contains("ulimit -n"));
        assert!(display(Errno::ACCESS).starts_with("Permission denied"));
    }
}
