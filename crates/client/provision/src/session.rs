//! An `ssh` process with a shell at the remote end. The shell's output consists of text and marker
//! lines.

use std::collections::VecDeque;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use swarm_client::ssh::{Destination, Diagnostics, EXIT_SSH_FAILED};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::timeout;

use crate::error::{ProvisionError, Result};

/// The first two options detect a dead connection. The others disable settings that are meant for
/// interactive sessions.
const SSH_OPTIONS: [&str; 5] = [
    "ServerAliveInterval=10",
    "ServerAliveCountMax=3",
    "RemoteCommand=none",
    "ClearAllForwardings=yes",
    "ForwardAgent=no",
];
/// Prefix of a marker. It can appear anywhere in a line, because login scripts and sudo may print
/// text before it.
const MARKER_PREFIX: &str = "@@swarmctl:";
/// Timeout for a response. Longer than any timeout of the script.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for `ssh` to exit after it has closed its output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a line in bytes. Longer lines are split.
const MAX_LINE_LENGTH: u64 = 64 << 10;
/// Maximum number of lines retained from a response.
const MAX_LINES: usize = 100;

/// End of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    Ok,
    Failed,
    /// The password prompt of sudo.
    Password,
    /// The script is waiting for the next chunk of the package.
    More,
    /// The script has rolled back its uncommitted changes and exits.
    RolledBack,
    /// The connection was closed.
    Closed,
}

/// Output of the shell up to a marker.
#[derive(Debug)]
pub struct Response {
    pub marker: Marker,
    pub text: String,
}

/// A connection to a remote shell. Dropping it closes the connection.
pub struct Session {
    ssh: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    diagnostics: Diagnostics,
}

impl Session {
    /// Starts `ssh`. The remote command is a single word, so that every login shell can run it.
    pub fn open(destination: &Destination) -> io::Result<Self> {
        let mut command = destination.command(&SSH_OPTIONS, "sh");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut ssh = command.kill_on_drop(true).spawn()?;

        let (Some(output), Some(errors)) = (ssh.stdout.take(), ssh.stderr.take()) else {
            return Err(io::Error::other("its output is not a pipe"));
        };

        let diagnostics = Diagnostics::collect(errors);
        Ok(Self { input: ssh.stdin.take(), output: BufReader::new(output), ssh, diagnostics })
    }

    /// Sends `data` and returns the response.
    pub async fn exchange(&mut self, data: &[u8]) -> Result<Response> {
        let exchange = async {
            if let Some(input) = &mut self.input {
                // After a write error, the response reports why the connection was closed.
                let _ = input.write_all(data).await;
            }
            self.receive().await
        };

        let result = timeout(RESPONSE_TIMEOUT, exchange).await;
        result.map_err(|_| ProvisionError::Timeout(RESPONSE_TIMEOUT))
    }

    /// Closes the input of the shell and returns its last response.
    pub async fn close(&mut self) -> Option<Response> {
        self.input = None;

        let mut last = None;
        let drain = async {
            loop {
                match self.receive().await {
                    Response { marker: Marker::Closed, .. } => break,
                    response => last = Some(response),
                }
            }
        };

        timeout(RESPONSE_TIMEOUT, drain).await.ok()?;
        last
    }

    async fn receive(&mut self) -> Response {
        let mut lines = VecDeque::new();
        let marker = loop {
            let mut bytes = Vec::new();
            let mut limited = (&mut self.output).take(MAX_LINE_LENGTH);
            if limited.read_until(b'\n', &mut bytes).await.unwrap_or(0) == 0 {
                break Marker::Closed;
            }

            let line = String::from_utf8_lossy(&bytes).trim().to_owned();
            if let Some(marker) = parse_marker(&line) {
                break marker;
            }

            if lines.len() == MAX_LINES {
                lines.pop_front();
            }
            if !line.is_empty() {
                lines.push_back(line);
            }
        };

        Response { marker, text: Vec::from(lines).join("\n") }
    }

    /// Returns whether `ssh` exited because of a connection or login failure, as opposed to the
    /// remote command exiting.
    pub async fn has_ssh_failed(&mut self) -> bool {
        match timeout(EXIT_TIMEOUT, self.ssh.wait()).await {
            Ok(Ok(status)) => status.code().is_none_or(|code| code == EXIT_SSH_FAILED),
            _ => true,
        }
    }

    /// Returns `output`, followed by the last diagnostics of `ssh`.
    pub async fn with_diagnostics(&mut self, output: &str) -> String {
        format!("{output}\n{}", self.diagnostics.text().await)
    }
}

fn parse_marker(line: &str) -> Option<Marker> {
    let (_, name) = line.rsplit_once(MARKER_PREFIX)?;
    match name {
        "ok" => Some(Marker::Ok),
        "failed" => Some(Marker::Failed),
        "password" => Some(Marker::Password),
        "more" => Some(Marker::More),
        "rolled-back" => Some(Marker::RolledBack),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_marker_after_other_output() {
        assert_eq!(parse_marker("Welcome!@@swarmctl:ok"), Some(Marker::Ok));
        assert_eq!(parse_marker("[sudo: @@swarmctl:password"), Some(Marker::Password));
        assert_eq!(parse_marker("cannot execute 'echo \"@@swarmctl:ok\"; exec sh'"), None);
    }
}
