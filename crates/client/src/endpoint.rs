//! Daemon addresses: `unix:///PATH`, `tcp://HOST[:PORT]` or `ssh://[USER@]HOST[:PORT][/PATH]`.

use std::fmt::{Display, Formatter};
use std::path::PathBuf;
use std::str::FromStr;

use swarm_api::{Node, NodeRole, RemoteAccess};

/// Default path of the daemon socket.
pub const DEFAULT_SOCKET: &str = "/run/swarmd/swarmd.sock";
/// Default TLS port for remote clients, matching Docker.
pub const DEFAULT_PORT: u16 = 2376;

/// Address of a daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// Local Unix socket.
    Unix(PathBuf),
    /// TLS port of a node. Requires client certificates.
    Tcp { host: String, port: u16 },
    /// Unix socket on a remote host, reached through SSH.
    Ssh { login: String, port: Option<u16>, socket: PathBuf },
}

/// Error for a malformed daemon address.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid host \"{0}\": expected unix:///PATH, tcp://HOST[:PORT] or \
     ssh://[USER@]HOST[:PORT][/PATH]"
)]
pub struct InvalidEndpoint(String);

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Self, InvalidEndpoint> {
        let endpoint = match text.split_once("://") {
            Some(("unix", path)) if path.starts_with('/') => Some(Self::Unix(path.into())),
            Some(("tcp", authority)) => parse_tcp(authority),
            Some(("ssh", rest)) => parse_ssh(rest),
            _ => None,
        };
        endpoint.ok_or_else(|| InvalidEndpoint(text.to_owned()))
    }
}

/// Parses `HOST[:PORT]`.
fn parse_tcp(authority: &str) -> Option<Endpoint> {
    let (host, port) = split_host_port(authority.trim_end_matches('/'))?;
    Some(Endpoint::Tcp { host: host.to_owned(), port: port.unwrap_or(DEFAULT_PORT) })
}

/// Parses `[USER@]HOST[:PORT][/PATH]`.
fn parse_ssh(text: &str) -> Option<Endpoint> {
    let (authority, path) = text.split_once('/').unwrap_or((text, ""));
    let (user, address) = split_user(authority);
    if !user.chars().all(|c| is_name_char(c) && c != ':') {
        return None;
    }

    let (host, port) = split_host_port(address)?;
    let login = format!("{user}{host}");
    // Prevent option injection into the `ssh` command line.
    if login.starts_with('-') || login.contains("@-") {
        return None;
    }

    let socket = if path.is_empty() { DEFAULT_SOCKET.into() } else { format!("/{path}").into() };
    Some(Endpoint::Ssh { login, port, socket })
}

/// Splits `[USER@]REST` after the `@`. The first part is empty if there is no user.
fn split_user(text: &str) -> (&str, &str) {
    match text.rfind('@') {
        Some(index) => text.split_at(index + 1),
        None => ("", text),
    }
}

/// Splits `HOST`, `HOST:PORT` or `[IPV6]:PORT` into host and port, removing the brackets.
fn split_host_port(text: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, None),
        Some((host, rest)) => (host, Some(rest.strip_prefix(':')?)),
        None => match text.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        },
    };
    if host.is_empty() || !host.chars().all(is_name_char) {
        return None;
    }

    match port {
        Some(port) => Some((host, Some(port.parse().ok()?))),
        None => Some((host, None)),
    }
}

fn is_name_char(c: char) -> bool {
    !c.is_whitespace() && !c.is_control() && !"/[]".contains(c)
}

impl Display for Endpoint {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp { host, port } if host.contains(':') => write!(f, "tcp://[{host}]:{port}"),
            Self::Tcp { host, port } => write!(f, "tcp://{host}:{port}"),
            Self::Ssh { login, port, socket } => {
                let (user, host) = split_user(login);
                if host.contains(':') {
                    write!(f, "ssh://{user}[{host}]")?;
                } else {
                    write!(f, "ssh://{login}")?;
                }

                if let Some(port) = port {
                    write!(f, ":{port}")?;
                }
                if socket.as_os_str() != DEFAULT_SOCKET {
                    write!(f, "{}", socket.display())?;
                }
                Ok(())
            }
        }
    }
}

/// Returns the endpoints on which the managers among `nodes` accept remote clients, and whether any
/// manager is listening. If none is, returns each manager's address with the default port instead.
pub fn manager_endpoints(nodes: &[Node], settings: &RemoteAccess) -> (Vec<String>, bool) {
    let mut listening = Vec::new();
    let mut assumed = Vec::new();
    let port = settings.api_port;

    if port != 0 {
        for name in &settings.names {
            let host = if name.contains(':') { format!("[{name}]") } else { name.clone() };
            listening.push(format!("tcp://{host}:{port}"));
        }
    }

    for manager in nodes.iter().filter(|node| node.role() == NodeRole::Manager) {
        let Some(description) = &manager.description else { continue };
        for addr in &description.client_addrs {
            listening.push(format!("tcp://{addr}"));
        }

        let Some((host, _)) = description.listen_addr.rsplit_once(':') else { continue };
        assumed.push(format!("tcp://{host}:{DEFAULT_PORT}"));
        // The node's own configuration of a port takes precedence.
        if port != 0 && !description.client_ports.contains(&port) {
            listening.push(format!("tcp://{host}:{port}"));
        }
    }

    if listening.is_empty() { (assumed, false) } else { (listening, true) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_docker_style_hosts() {
        for (text, expected) in [
            ("unix:///run/x.sock", "unix:///run/x.sock"),
            ("tcp://m1", "tcp://m1:2376"),
            ("tcp://10.0.0.1:99/", "tcp://10.0.0.1:99"),
            ("tcp://[::1]:99", "tcp://[::1]:99"),
            ("ssh://root@m1", "ssh://root@m1"),
            ("ssh://m1:22/run/x.sock", "ssh://m1:22/run/x.sock"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), expected);
        }
        for text in [
            "",
            "/run/x.sock",
            "unix://run/x",
            "http://x",
            "tcp://",
            "tcp://m1:x",
            "ssh://-oProxyCommand=x",
            "ssh://a@-b",
            "ssh://a b",
        ] {
            let error = text.parse::<Endpoint>().unwrap_err().to_string();
            assert!(error.starts_with("invalid host"), "{text}");
        }
    }
}
