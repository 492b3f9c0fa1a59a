//! Headers that report the client to the task: `X-Forwarded-*`, `X-Real-IP` and `Forwarded` (RFC
//! 7239).

use std::net::{IpAddr, SocketAddr};

use http::header::{FORWARDED, TRAILER};
use http::{HeaderMap, HeaderName, HeaderValue};
use ipnet::IpNet;

use super::host::Host;
use crate::client::{ClientInfo, Scheme};

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Networks whose forwarding headers are trusted.
#[derive(Debug, Default)]
pub struct TrustedProxies(pub Vec<IpNet>);

impl TrustedProxies {
    /// Returns whether `address` is a trusted proxy.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address))
    }
}

/// Returns whether `name` is a forwarding header in any spelling. CGI and many frameworks do not
/// distinguish `-` from `_` or other punctuation.
pub fn is_forwarding_header(name: &HeaderName) -> bool {
    let name = name.as_str().as_bytes();
    name == b"forwarded"
        || starts_with_spelling(name, b"x-forwarded")
        || (name.len() == "x-real-ip".len() && starts_with_spelling(name, b"x-real-ip"))
}

/// Returns whether `name` starts with `prefix`, in which `-` stands for any punctuation.
fn starts_with_spelling(name: &[u8], prefix: &[u8]) -> bool {
    name.len() >= prefix.len()
        && name.iter().zip(prefix).all(|(actual, expected)| {
            actual == expected || (*expected == b'-' && !actual.is_ascii_alphanumeric())
        })
}

/// Returns whether a header must be removed from a request.
fn is_spoofable(name: &HeaderName, is_trusted: bool) -> bool {
    if is_forwarding_header(name) {
        // A trusted proxy replaces the standard spellings, but forwards the others from its
        // clients.
        return !is_trusted
            || !name.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    }

    // CGI programs read `Proxy` as their HTTP_PROXY variable. Some frameworks use the other two
    // instead of the request's path.
    let is_misused = matches!(
        name.as_str(),
        "proxy" | "x-original-url" | "x_original_url" | "x-rewrite-url" | "x_rewrite_url"
    );
    // Some HTTP/1.1 servers merge trailers into the headers. hyper sends only the trailers that
    // this header declares.
    is_misused || name == TRAILER
}

/// The forwarding headers for one connection and host, which are formatted only once.
#[derive(Debug)]
pub struct Forwarding {
    peer: ClientInfo,
    address: HeaderValue,
    host: HeaderValue,
    port: HeaderValue,
    forwarded: HeaderValue,
}

impl Forwarding {
    /// Formats the headers for requests from `peer` to `host`.
    pub fn new(peer: ClientInfo, host: &Host) -> Option<Self> {
        let node = match peer.address {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("\"[{address}]\""),
        };
        let authority = host.header.to_str().ok()?;
        let scheme = peer.scheme.as_str();
        let forwarded = format!("for={node};host=\"{authority}\";proto={scheme}");

        Some(Self {
            peer,
            address: HeaderValue::try_from(peer.address.to_string()).ok()?,
            host: host.header.clone(),
            port: host.port.unwrap_or(peer.scheme.default_port()).into(),
            forwarded: HeaderValue::try_from(forwarded).ok()?,
        })
    }

    /// Replaces the forwarding headers, or extends them if the peer is trusted. Returns the client.
    pub fn apply(&self, headers: &mut HeaderMap, trusted: &TrustedProxies) -> ClientInfo {
        let is_trusted = trusted.contains(self.peer.address);
        let spoofable = headers.keys().filter(|name| is_spoofable(name, is_trusted));
        for name in spoofable.cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }

        headers.reserve(6);
        if is_trusted {
            return self.extend(headers, trusted);
        }

        headers.insert(X_FORWARDED_FOR, self.address.clone());
        headers.insert(X_FORWARDED_HOST, self.host.clone());
        headers.insert(X_FORWARDED_PORT, self.port.clone());
        headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static(self.peer.scheme.as_str()));
        headers.insert(X_REAL_IP, self.address.clone());
        headers.insert(FORWARDED, self.forwarded.clone());
        self.peer
    }

    /// Adds the peer, a trusted proxy, to the headers that it has sent. Returns its client.
    fn extend(&self, headers: &mut HeaderMap, trusted: &TrustedProxies) -> ClientInfo {
        let address = reported_address(headers, trusted).unwrap_or(self.peer.address);
        let scheme = reported_scheme(headers).unwrap_or(self.peer.scheme);

        append_element(headers, X_FORWARDED_FOR, &self.address);
        append_element(headers, FORWARDED, &self.forwarded);
        headers.entry(X_FORWARDED_HOST).or_insert_with(|| self.host.clone());

        let has_default_port = self.port == HeaderValue::from(self.peer.scheme.default_port());
        let port = if has_default_port { scheme.default_port().into() } else { self.port.clone() };
        headers.entry(X_FORWARDED_PORT).or_insert(port);

        headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static(scheme.as_str()));
        let real_ip = HeaderValue::try_from(address.to_string());
        headers.insert(X_REAL_IP, real_ip.unwrap_or_else(|_| self.address.clone()));
        ClientInfo { address, scheme }
    }
}

/// Returns the last address in `X-Forwarded-For` that is not a trusted proxy. The addresses before
/// it are the client's claims.
fn reported_address(headers: &HeaderMap, trusted: &TrustedProxies) -> Option<IpAddr> {
    let values = headers.get_all(X_FORWARDED_FOR).into_iter().rev();
    let elements = values.flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b','));

    let mut client = None;
    for address in elements.map_while(parse_address) {
        client = Some(address);
        if !trusted.contains(address) {
            break;
        }
    }
    client
}

/// Parses an address. Some load balancers add the port.
fn parse_address(element: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(element).ok()?.trim();
    let address = match text.parse::<IpAddr>() {
        Ok(address) => address,
        Err(_) => text.parse::<SocketAddr>().ok()?.ip(),
    };
    Some(address.to_canonical())
}

fn reported_scheme(headers: &HeaderMap) -> Option<Scheme> {
    let first = headers.get(X_FORWARDED_PROTO)?.to_str().ok()?.split(',').next()?;
    match first.trim().to_ascii_lowercase().as_str() {
        "http" | "ws" => Some(Scheme::Http),
        "https" | "wss" => Some(Scheme::Https),
        _ => None,
    }
}

/// Appends to a list and joins it into one header, because many applications read only the first.
fn append_element(headers: &mut HeaderMap, name: HeaderName, element: &HeaderValue) {
    let values = headers.get_all(&name).into_iter().chain([element]).map(HeaderValue::as_bytes);
    let list = HeaderValue::try_from(values.collect::<Vec<_>>().join(&b", "[..]));
    headers.insert(name, list.unwrap_or_else(|_| element.clone()));
}
