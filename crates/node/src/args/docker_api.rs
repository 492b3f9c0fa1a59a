//! Command-line values for additional Docker API sockets and ports.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use swarm_api::name::{self, NameError};
use swarm_docker_api::Access;

/// Option that restricts a socket or port to read-only access.
const READ_ONLY: &str = "read-only";

/// Error returned for an invalid [`SocketArg`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SocketArgError {
    #[error("invalid option \"{0}\": expected PATH or PATH,read-only")]
    UnknownOption(String),
    #[error("invalid path \"{0}\": expected an absolute path")]
    RelativePath(String),
}

/// Error returned for an invalid [`PortArg`].
#[derive(Debug, thiserror::Error)]
pub enum PortArgError {
    #[error("invalid address \"{0}\": expected ADDRESS:PORT, such as 0.0.0.0:2376")]
    Address(String),
    #[error("invalid option \"{0}\": expected read-only or name=NAME")]
    UnknownOption(String),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(
        "invalid option \"read-only\": expected name=NAME; web UI access is controlled by client \
         roles"
    )]
    ReadOnlyUi,
}

/// Additional Docker API socket: `PATH` or `PATH,read-only`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SocketArg {
    pub path: PathBuf,
    pub access: Access,
}

impl FromStr for SocketArg {
    type Err = SocketArgError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (path, access) = match text.split_once(',') {
            None => (text, Access::Full),
            Some((path, READ_ONLY)) => (path, Access::ReadOnly),
            Some((_, option)) => return Err(SocketArgError::UnknownOption(option.to_owned())),
        };

        if !path.starts_with('/') {
            return Err(SocketArgError::RelativePath(path.to_owned()));
        }
        Ok(Self { path: path.into(), access })
    }
}

/// Validates the syntax of a [`SocketArg`] and returns the text.
pub fn check_socket(text: &str) -> Result<String, SocketArgError> {
    text.parse::<SocketArg>()?;
    Ok(text.to_owned())
}

/// Docker API TCP port: `ADDRESS:PORT[,read-only][,name=NAME]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortArg {
    pub address: SocketAddr,
    pub access: Access,
    /// Additional hostnames and addresses for the server certificate.
    pub names: Vec<String>,
}

impl PortArg {
    /// Returns the `HOST:PORT` addresses at which a remote `swarmctl` can reach this port, starting
    /// with the configured names. Empty for a read-only or loopback port, which a remote `swarmctl`
    /// cannot use.
    pub fn swarmctl_endpoints(&self, advertise_host: &str) -> Vec<String> {
        let ip = self.address.ip();
        if self.access == Access::ReadOnly || ip.is_loopback() {
            return Vec::new();
        }

        let mut hosts: Vec<String> = self.names.iter().map(|name| bracket_ipv6(name)).collect();
        if ip.is_unspecified() {
            hosts.push(advertise_host.to_owned());
        } else {
            hosts.push(bracket_ipv6(&ip.to_string()));
        }

        let port = self.address.port();
        hosts.iter().map(|host| format!("{host}:{port}")).collect()
    }
}

/// Encloses an IPv6 address in brackets so that a port can be appended.
fn bracket_ipv6(name: &str) -> String {
    if name.contains(':') { format!("[{name}]") } else { name.to_owned() }
}

impl FromStr for PortArg {
    type Err = PortArgError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut options = text.split(',');
        let address = options.next().unwrap_or_default();
        let address = address.parse().map_err(|_| PortArgError::Address(address.to_owned()))?;

        let mut access = Access::Full;
        let mut names = Vec::new();
        for option in options {
            match option.split_once('=') {
                None if option == READ_ONLY => access = Access::ReadOnly,
                Some(("name", name)) => names.push(parse_subject_alt_name(name)?),
                _ => return Err(PortArgError::UnknownOption(option.to_owned())),
            }
        }

        Ok(Self { address, access, names })
    }
}

/// Parses the web UI address, which uses the same format but does not support `read-only`.
pub fn parse_ui_addr(text: &str) -> Result<PortArg, PortArgError> {
    let port: PortArg = text.parse()?;
    match port.access {
        Access::Full => Ok(port),
        Access::ReadOnly => Err(PortArgError::ReadOnlyUi),
    }
}

fn parse_subject_alt_name(text: &str) -> Result<String, NameError> {
    if text.parse::<IpAddr>().is_err() {
        name::validate_container_hostname(text)?;
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_socket_with_read_only_option() {
        let arg = |text: &str| text.parse::<SocketArg>();
        let (path, access) = ("/run/docker.sock".into(), Access::ReadOnly);
        assert_eq!(arg("/run/docker.sock,read-only"), Ok(SocketArg { path, access }));
        assert_eq!(arg("/x").unwrap().access, Access::Full);
        for invalid in ["", "x.sock", "/x,ro", "/x,"] {
            assert!(arg(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn parses_port_with_read_only_and_names() {
        let arg = |text: &str| text.parse::<PortArg>();
        let port = arg("[::]:2376,name=swarm.example.com,read-only,name=203.0.113.7").unwrap();
        assert_eq!(port.access, Access::ReadOnly);
        assert_eq!(port.names, ["swarm.example.com", "203.0.113.7"]);
        assert_eq!(arg("0.0.0.0:2376").unwrap().access, Access::Full);
        let addresses = |text: &str| arg(text).unwrap().swarmctl_endpoints("10.0.0.7");
        assert_eq!(addresses("0.0.0.0:2376,name=a.example"), ["a.example:2376", "10.0.0.7:2376"]);
        assert_eq!(addresses("[2001:db8::1]:99"), ["[2001:db8::1]:99"]);
        assert!(addresses("127.0.0.1:1").is_empty() && addresses("0.0.0.0:1,read-only").is_empty());
        for invalid in
            ["", ":1", "0.0.0.0", "0.0.0.0:1,ro", "0.0.0.0:1,name=", "0.0.0.0:1,name=*.x"]
        {
            assert!(arg(invalid).is_err(), "{invalid}");
        }
    }
}
