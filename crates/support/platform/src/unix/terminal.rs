//! Modes of the terminal on the standard input.

use std::io;

use nix::sys::termios::{LocalFlags, SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};

/// Makes the terminal interpret the ANSI escape sequences in the output, as those of Unix always do.
pub fn enable_escape_sequences() {}

/// Guard that restores the previous mode when it is dropped.
#[derive(Debug)]
pub struct InputMode {
    original: Termios,
    restore_when: SetArg,
}

impl InputMode {
    /// Passes all keys through as bytes, including Ctrl-C, without echo.
    pub fn raw() -> io::Result<Self> {
        let original = tcgetattr(io::stdin())?;
        let mut raw = original.clone();
        cfmakeraw(&mut raw);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Self { original, restore_when: SetArg::TCSADRAIN })
    }

    /// Reads lines without echo.
    pub fn hidden() -> io::Result<Self> {
        let original = tcgetattr(io::stdin())?;
        let mut hidden = original.clone();
        hidden.local_flags.remove(LocalFlags::ECHO);
        tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &hidden)?;
        Ok(Self { original, restore_when: SetArg::TCSAFLUSH })
    }
}

impl Drop for InputMode {
    fn drop(&mut self) {
        // Ignore errors: the terminal may have been closed.
        let _ = tcsetattr(io::stdin(), self.restore_when, &self.original);
    }
}
