//! The host that a request is addressed to.

use std::net::Ipv6Addr;

use http::HeaderValue;

/// Maximum length of a DNS name.
const MAX_NAME_BYTES: usize = 253;

/// Validated host and port of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct Host {
    /// Lowercase name without a trailing dot, or an IP address without brackets. Routes are matched
    /// against it.
    pub name: String,
    /// The port, if the request has one.
    pub port: Option<u16>,
    /// Canonical value of the `Host` header.
    pub header: HeaderValue,
}

impl Host {
    /// Parses `host[:port]`. Returns `None` for anything else, including user information and
    /// escapes.
    pub fn parse(authority: &[u8]) -> Option<Self> {
        let authority = std::str::from_utf8(authority).ok()?;
        let (name, port) = match authority.strip_prefix('[') {
            Some(rest) => {
                let (address, port) = rest.split_once(']')?;
                (address.parse::<Ipv6Addr>().ok()?.to_string(), port)
            }
            None => {
                let (name, port) =
                    authority.split_at(authority.find(':').unwrap_or(authority.len()));
                (parse_name(name)?, port)
            }
        };

        let port = match port {
            "" | ":" => None,
            _ => Some(parse_port(port.strip_prefix(':')?)?),
        };

        let header = HeaderValue::try_from(format_authority(&name, port)).ok()?;
        Some(Self { name, port, header })
    }
}

/// Returns the authority part of a URL.
pub fn format_authority(name: &str, port: Option<u16>) -> String {
    let host = if name.contains(':') { format!("[{name}]") } else { name.to_owned() };
    match port {
        Some(port) => format!("{host}:{port}"),
        None => host,
    }
}

fn parse_name(name: &str) -> Option<String> {
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_valid = name.len() <= MAX_NAME_BYTES && name.split('.').all(is_label);
    is_valid.then(|| name.to_ascii_lowercase())
}

fn is_label(label: &str) -> bool {
    !label.is_empty()
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

fn parse_port(digits: &str) -> Option<u16> {
    // `str::parse` would accept a sign.
    if digits.starts_with('+') { None } else { digits.parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_to_canonical_form() {
        for (authority, name, header) in [
            ("Example.COM.", "example.com", "example.com"),
            ("a_b:8080", "a_b", "a_b:8080"),
            ("example.com:", "example.com", "example.com"),
            ("10.0.0.1:80", "10.0.0.1", "10.0.0.1:80"),
            ("[0:0::A]:443", "::a", "[::a]:443"),
        ] {
            let host = Host::parse(authority.as_bytes()).unwrap();
            assert_eq!((host.name.as_str(), host.header.to_str().unwrap()), (name, header));
        }
    }

    #[test]
    fn rejects_other_syntax() {
        let long = "a".repeat(254);
        let names = ["", ".", "a..b", "u@a", "a/b", "a b", "a,b", "%61", "*.a", "é", &long];
        let ports = ["a:+1", "a:65536", "a:1:2", "a:1@b", "::1", "[::1]x", "[a]", "[::1"];
        for authority in names.into_iter().chain(ports) {
            assert_eq!(Host::parse(authority.as_bytes()), None, "{authority}");
        }
    }
}
