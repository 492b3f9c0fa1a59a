//! SSH destinations, and the `ssh` command that connects to them. The system's `ssh` is used, so
//! the user's configuration, agent and jump hosts apply.

mod diagnostics;

use std::fmt::{Display, Formatter};
use std::path::Path;
use std::str::FromStr;

use tokio::process::Command;

pub use self::diagnostics::Diagnostics;
use crate::endpoint::{DEFAULT_SOCKET, Endpoint};

/// Exit code of `ssh` if the connection or login fails.
pub const EXIT_SSH_FAILED: i32 = 255;

/// A host and an optional user and port: `[ssh://][USER@]HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    pub(crate) login: String,
    pub(crate) port: Option<u16>,
}

/// Error for a malformed SSH destination.
#[derive(Debug, thiserror::Error)]
#[error("invalid SSH destination \"{0}\": expected [ssh://][USER@]HOST[:PORT]")]
pub struct InvalidDestination(String);

impl Destination {
    /// Returns the host name or address, without the user and the port.
    pub fn host(&self) -> &str {
        self.login.rsplit_once('@').map_or(&self.login, |(_user, host)| host)
    }

    /// Returns the endpoint of the daemon on this host.
    pub fn to_endpoint(&self) -> Endpoint {
        Endpoint::Ssh { login: self.login.clone(), port: self.port, socket: DEFAULT_SOCKET.into() }
    }

    /// Returns the command that runs `remote_command` with the user's login shell. `options` are in
    /// `ssh_config` format.
    pub fn command(&self, options: &[&str], remote_command: &str) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.args(["-T", "-o", "ConnectTimeout=30"]);

        for option in options {
            ssh.args(["-o", option]);
        }
        if let Some(port) = self.port {
            ssh.args(["-p", &port.to_string()]);
        }

        ssh.args(["--", &self.login, remote_command]);
        ssh
    }
}

impl FromStr for Destination {
    type Err = InvalidDestination;

    fn from_str(text: &str) -> Result<Self, InvalidDestination> {
        let authority = text.strip_prefix("ssh://").unwrap_or(text);
        // A destination can come from a node label, and OpenSSH before 9.6 passes it to the shell
        // of a `ProxyCommand` unquoted.
        if !authority.chars().all(|c| c.is_alphanumeric() || "@:[]._-+%=,/".contains(c)) {
            return Err(InvalidDestination(text.to_owned()));
        }

        match format!("ssh://{authority}").parse::<Endpoint>() {
            Ok(Endpoint::Ssh { login, port, socket }) if socket == Path::new(DEFAULT_SOCKET) => {
                Ok(Self { login, port })
            }
            _ => Err(InvalidDestination(text.to_owned())),
        }
    }
}

impl Display for Destination {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let url = self.to_endpoint().to_string();
        f.write_str(url.strip_prefix("ssh://").unwrap_or(&url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_destinations_and_rejects_options() {
        for (text, expected) in [
            ("m1", "m1"),
            ("me@m1:2222", "me@m1:2222"),
            ("ssh://me@m1", "me@m1"),
            ("me@[2001:db8::1]:22", "me@[2001:db8::1]:22"),
        ] {
            assert_eq!(text.parse::<Destination>().unwrap().to_string(), expected);
        }
        for text in ["", "-oProxyCommand=x", "me@-x", "me@", "a b", "m1/path", "tcp://m1", "m1:x"] {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
        for text in ["a;id@m1", "me@m1$(id)", "me@`id`"] {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
    }
}
