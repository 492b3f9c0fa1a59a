//! The user's terminal while all that is typed goes to a command elsewhere, which decides what to make of it.

use std::io::{self, Stdin};

use anyhow::{Context, Result};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};

/// Passes keys on as they are typed, also Ctrl-C, until it is dropped.
pub struct RawMode {
    stdin: Stdin,
    original: Termios,
}

impl RawMode {
    /// Takes over the terminal on standard input.
    pub fn enable() -> Result<Self> {
        let stdin = io::stdin();
        let original = tcgetattr(&stdin).context("cannot read the terminal's settings")?;
        let mut raw = original.clone();
        cfmakeraw(&mut raw);
        tcsetattr(&stdin, SetArg::TCSANOW, &raw)
            .context("cannot change the terminal's settings")?;
        Ok(Self { stdin, original })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // A terminal that was closed needs no settings.
        let _ = tcsetattr(&self.stdin, SetArg::TCSADRAIN, &self.original);
    }
}
