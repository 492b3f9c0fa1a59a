//! Where Docker's API is served besides the socket that it always has, as the command line says it.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use swarm_api::name;
use swarm_docker_api::Access;

/// What those get who may only look.
const READ_ONLY: &str = "read-only";

/// A further socket of Docker's API: `PATH` or `PATH,read-only`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SocketArg {
    pub path: PathBuf,
    pub access: Access,
}

impl FromStr for SocketArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (path, access) = match text.split_once(',') {
            None => (text, Access::Full),
            Some((path, READ_ONLY)) => (path, Access::ReadOnly),
            Some((_, other)) => {
                return Err(format!("want PATH or PATH,read-only, not \"{other}\""));
            }
        };
        if path.starts_with('/') {
            Ok(Self { path: path.into(), access })
        } else {
            Err(format!("want a path that begins with /, not \"{path}\""))
        }
    }
}

/// A port of Docker's API: `ADDRESS:PORT`, then `read-only` and `name=NAME`, each after a comma.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortArg {
    pub address: SocketAddr,
    pub access: Access,
    /// Further names and addresses of the host, for its certificate.
    pub names: Vec<String>,
}

impl PortArg {
    /// HOST:PORT by which `swarmctl` reaches it from other machines, those of the command line first. `host` is how other nodes
    /// reach this one.
    pub fn addresses(&self, host: &str) -> Vec<String> {
        let ip = self.address.ip();
        if self.access == Access::ReadOnly || ip.is_loopback() {
            return Vec::new();
        }
        let primary =
            if ip.is_unspecified() { host.to_owned() } else { bracket_ipv6(&ip.to_string()) };
        let names = self.names.iter().map(|name| bracket_ipv6(name)).chain([primary]);
        names.map(|name| format!("{name}:{}", self.address.port())).collect()
    }
}

/// A name or address as it stands before a port.
fn bracket_ipv6(name: &str) -> String {
    if name.contains(':') { format!("[{name}]") } else { name.to_owned() }
}

impl FromStr for PortArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut options = text.split(',');
        let address = options.next().unwrap_or_default();
        let address = address
            .parse()
            .map_err(|_| format!("want ADDRESS:PORT such as 0.0.0.0:2376, not \"{address}\""))?;
        let (mut access, mut names) = (Access::Full, Vec::new());
        for option in options {
            match option.split_once('=') {
                None if option == READ_ONLY => access = Access::ReadOnly,
                Some(("name", name)) => names.push(parse_hostname(name)?),
                _ => return Err(format!("want read-only or name=NAME, not \"{option}\"")),
            }
        }
        Ok(Self { address, access, names })
    }
}

/// Reads a port for browsers, which is the same but that nobody's role can be lowered there.
pub fn parse_ui_addr(text: &str) -> Result<PortArg, String> {
    let port: PortArg = text.parse()?;
    match port.access {
        Access::Full => Ok(port),
        Access::ReadOnly => {
            Err("want name=NAME, not \"read-only\": roles say who may do what".into())
        }
    }
}

fn parse_hostname(text: &str) -> Result<String, String> {
    if text.parse::<IpAddr>().is_err() {
        name::validate_hostname(text).map_err(|error| error.to_string())?;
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
        let addresses = |text: &str| arg(text).unwrap().addresses("10.0.0.7");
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
