//! Reads keys and confirmations from the terminal or standard input.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::Path;

use anyhow::{Context, Result, bail};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

/// Reads a key from `file` if specified, or else from standard input with echo disabled.
pub fn read_key(label: &str, file: Option<&Path>) -> Result<Zeroizing<String>> {
    if let Some(file) = file {
        let failure = || format!("failed to read {}", file.display());
        let data = Zeroizing::new(std::fs::read(file).with_context(failure)?);
        return Ok(Zeroizing::new(swarm_text::decode_credential(&data).with_context(failure)?));
    }

    let line = if io::stdin().is_terminal() {
        write!(io::stderr(), "{label}: ")?;
        read_line_no_echo()?
    } else {
        read_line()?
    };
    if line.trim().is_empty() {
        bail!("{label} is required: provide it with --key-file or on standard input");
    }
    Ok(line)
}

/// Prompts for confirmation. Fails if standard input is not a terminal.
pub fn confirm(question: &str) -> Result<bool> {
    if !io::stdin().is_terminal() {
        bail!(
            "cannot prompt for confirmation without a terminal: review the plan with --dry-run, \
             then pass --yes"
        );
    }

    write!(io::stderr(), "{question} [y/N] ")?;
    Ok(matches!(read_line()?.trim(), "y" | "Y" | "yes"))
}

fn read_line() -> io::Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(Vec::new());
    io::stdin().lock().read_until(b'\n', &mut line)?;
    Ok(Zeroizing::new(swarm_text::decode_credential(&line)?))
}

fn read_line_no_echo() -> Result<Zeroizing<String>> {
    let stdin = io::stdin();
    let original = tcgetattr(&stdin)?;
    let mut silent = original.clone();
    silent.local_flags.remove(LocalFlags::ECHO);
    tcsetattr(&stdin, SetArg::TCSAFLUSH, &silent)?;

    // Restore the terminal even if reading fails.
    let result = read_line();
    tcsetattr(&stdin, SetArg::TCSAFLUSH, &original)?;
    writeln!(io::stderr())?;
    Ok(result?)
}
