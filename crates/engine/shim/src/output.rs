//! Reads the output of a command, from a pipe or from the master of a terminal, without losing its
//! end.

use rustix::io::{Errno, Result};

/// Calls `read`, and once more if it fails with `EIO`, which marks the end of a terminal's output.
///
/// Linux first checks for data, and then whether the terminal is closed (`n_tty_read`). If the
/// command writes and exits in between, the first `EIO` precedes its last output. The second cannot,
/// because that read began after the terminal was closed.
pub fn read_output(mut read: impl FnMut() -> Result<usize>) -> Result<usize> {
    match read() {
        Err(Errno::IO) => read(),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_ends_only_after_two_errors() {
        let mut results = [Err(Errno::IO), Ok(2), Err(Errno::IO), Err(Errno::IO)].into_iter();

        assert_eq!(read_output(|| results.next().unwrap()), Ok(2));
        assert_eq!(read_output(|| results.next().unwrap()), Err(Errno::IO));
    }
}
