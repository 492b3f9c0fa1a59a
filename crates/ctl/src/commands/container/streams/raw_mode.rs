//! Raw mode for the local terminal, so that the remote process interprets all input.

use std::io::{self, Stdin};

use anyhow::{Context, Result};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};

/// Guard that keeps the terminal in raw mode until dropped. All keys, including Ctrl-C, are passed
/// through.
pub struct RawMode {
    stdin: Stdin,
    original: Termios,
}

impl RawMode {
    /// Switches the terminal on stdin to raw mode.
    pub fn enable() -> Result<Self> {
        let stdin = io::stdin();
        let original = tcgetattr(&stdin).context("failed to get terminal attributes")?;
        let mut raw = original.clone();
        cfmakeraw(&mut raw);
        tcsetattr(&stdin, SetArg::TCSANOW, &raw).context("failed to set terminal attributes")?;
        Ok(Self { stdin, original })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Ignore errors: the terminal may have been closed.
        let _ = tcsetattr(&self.stdin, SetArg::TCSADRAIN, &self.original);
    }
}
