//! Explains errors about resources that a node has run out of.

use std::fmt::{self, Display, Formatter};
use std::io;

use rustix::io::Errno;

/// Displays an error of the kernel. If a resource has run out, the text names it and its limit.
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
        Errno::NOSPC => "no room left on its disk",
        Errno::DQUOT => "no room left within its quota of the disk",
        Errno::NOMEM => "this node has no memory left",
        Errno::MFILE => {
            "this process has as many files open as it may (its limit is \"ulimit -n\")"
        }
        Errno::NFILE => "this node has as many files open as it may (sysctl fs.file-max)",
        Errno::AGAIN => "this node can start no more processes or threads now (pids)",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_exhaustion_and_preserves_other_errors() {
        let display = |errno: Errno| ErrorDisplay(&errno.into()).to_string();
        assert_eq!(display(Errno::NOMEM), "this node has no memory left");
        assert!(display(Errno::MFILE).contains("ulimit -n"));
        assert!(display(Errno::ACCESS).starts_with("Permission denied"));
    }
}
