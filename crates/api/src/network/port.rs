//! Parsing and conflict detection for published ports. Supports the short syntax
//! (`127.0.0.1:8080-8081:80-81/udp`) and the long syntax (`published=8080,target=80,mode=host`).

use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::{IpNet, Ipv4Net};

use crate::generated::{PortConfig, Protocol, PublishMode};

/// Maximum number of published ports per service. It covers the 16,384 ports that a TURN server uses
/// by default. Each port adds a socket on every node and an entry in every task.
pub const MAX_PORTS_PER_SERVICE: usize = 20_000;

/// Error returned for an invalid port specification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// The value is not a port number or range.
    #[error(
        "invalid port \"{0}\": expected a number from 1 to 65535, or a range such as 8080-8081"
    )]
    Number(String),
    /// The range exceeds [`MAX_PORTS_PER_SERVICE`].
    #[error(
        "\"{0}\" exceeds the maximum of {max} published ports per service: to expose all ports \
         of the node, use the host network (--network host, or an external network named host \
         in a stack file)",
        max = MAX_PORTS_PER_SERVICE
    )]
    TooMany(String),
    /// The protocol is not tcp, udp or sctp.
    #[error("invalid protocol \"{0}\": must be tcp, udp or sctp")]
    Protocol(String),
    /// The published and target ranges differ in length.
    #[error(
        "invalid port ranges \"{0}\": the ranges must have the same length, or the target must \
         be a single port"
    )]
    RangeMismatch(String),
    /// The host address is neither an IP address nor an IPv4 subnet.
    #[error(
        "invalid host address \"{0}\": expected an IP address, such as 127.0.0.1, or an IPv4 subnet"
    )]
    HostIp(String),
    /// The long syntax contains an unknown key.
    #[error(
        "invalid field \"{0}\": expected published, target, protocol, mode, host_ip, name, proxy \
         or allow"
    )]
    Field(String),
    /// The port name is not a valid DNS label.
    #[error("invalid port name \"{0}\": expected 1 to 62 letters, digits and '-'")]
    Name(String),
    /// The PROXY protocol version is not supported.
    #[error("invalid proxy \"{0}\": must be v2, the only supported PROXY protocol version")]
    Proxy(String),
    /// An entry of the `allow` list is neither an IP address nor a subnet.
    #[error("invalid allow {0:?}: expected an IP address or a subnet, such as 192.0.2.0/24")]
    Allow(String),
    /// The long syntax is missing the target.
    #[error("\"{0}\": missing mandatory field 'target'")]
    NoTarget(String),
    /// The publish mode is not ingress, host or local.
    #[error("invalid publish mode value ({0}): must be 'ingress', 'host' or 'local'")]
    Mode(String),
}

/// Parses a `--publish` value in the short or long syntax.
pub fn parse(text: &str) -> Result<Vec<PortConfig>, PortError> {
    if text.contains('=') { parse_long(text).map(|port| vec![port]) } else { parse_short(text) }
}

/// Parses the short syntax, `[[address:]published[-published]:]target[-target][/protocol]`. IPv6
/// addresses must be enclosed in brackets.
pub fn parse_short(text: &str) -> Result<Vec<PortConfig>, PortError> {
    let (ports, protocol) = match text.rsplit_once('/') {
        // A slash before a colon belongs to a subnet.
        Some((ports, protocol)) if !protocol.contains(':') => (ports, protocol),
        _ => (text, "tcp"),
    };
    let protocol = parse_protocol(protocol)?;
    let (published, target) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (address, published) = published.rsplit_once(':').unwrap_or(("", published));
    let host_ip = match address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(v6) => parse_host_ip(v6)?,
        None if address.is_empty() => String::new(),
        // An IPv6 address without brackets is ambiguous.
        None if address.contains(':') => return Err(PortError::HostIp(address.to_owned())),
        None => parse_host_ip(address)?,
    };

    let targets = parse_range(target)?;
    let published = if published.is_empty() { None } else { Some(parse_range(published)?) };
    let published_count = published.as_ref().map_or(0, ExactSizeIterator::len);
    if targets.len().max(published_count) > MAX_PORTS_PER_SERVICE {
        return Err(PortError::TooMany(text.to_owned()));
    }

    // Pairs of a published port and a target. A published port of 0 is allocated dynamically.
    let pairs: Vec<(u16, u16)> = match published {
        None => targets.map(|target| (0, target)).collect(),
        Some(published) if published.len() == targets.len() => published.zip(targets).collect(),
        Some(published) if targets.len() == 1 => {
            published.map(|port| (port, *targets.start())).collect()
        }
        Some(_) => return Err(PortError::RangeMismatch(text.to_owned())),
    };
    let ports = pairs.into_iter().map(|(published, target)| PortConfig {
        protocol: protocol.into(),
        target: target.into(),
        published: published.into(),
        host_ip: host_ip.clone(),
        ..PortConfig::default()
    });
    Ok(ports.collect())
}

/// Parses the long syntax:
/// `published=8080,target=80,protocol=tcp,mode=ingress|host|local,host_ip=…,name=http,proxy=v2`,
/// with any number of `allow=CIDR` fields.
pub fn parse_long(text: &str) -> Result<PortConfig, PortError> {
    let mut port = PortConfig::default();
    for field in text.split(',') {
        let (key, value) =
            field.split_once('=').ok_or_else(|| PortError::Field(field.to_owned()))?;
        match key.trim().to_ascii_lowercase().as_str() {
            "name" => port.name = parse_name(value)?,
            "target" => port.target = parse_port(value)?.into(),
            "published" => port.published = parse_port(value)?.into(),
            "protocol" => port.protocol = parse_protocol(value)?.into(),
            "mode" if value == "local" => port.local = true,
            "mode" => port.mode = parse_mode(value)?.into(),
            "host_ip" => port.host_ip = parse_host_ip(value)?,
            "proxy" if value == "v2" => port.proxy = true,
            "proxy" => return Err(PortError::Proxy(value.to_owned())),
            "allow" => port.allow.push(parse_allow(value)?.to_string()),
            _ => return Err(PortError::Field(key.to_owned())),
        }
    }

    if port.target == 0 {
        return Err(PortError::NoTarget(text.to_owned()));
    }
    Ok(port)
}

/// Parses the `published` field of a stack file, which may be a range such as `8080-8081`.
pub fn parse_published(text: &str) -> Result<RangeInclusive<u16>, PortError> {
    let range = parse_range(text).map_err(|_| PortError::Number(text.to_owned()))?;
    if range.len() > MAX_PORTS_PER_SERVICE {
        return Err(PortError::TooMany(text.to_owned()));
    }
    Ok(range)
}

/// Parses an entry of the `allow` list of a port.
pub fn parse_allow(text: &str) -> Result<IpNet, PortError> {
    match (text.parse::<IpAddr>(), text.parse::<IpNet>()) {
        (Ok(address), _) => Ok(address.to_canonical().into()),
        (_, Ok(subnet)) => Ok(subnet.trunc()),
        _ => Err(PortError::Allow(text.to_owned())),
    }
}

/// Validates a port name, which is used as a DNS label with a leading underscore.
fn parse_name(text: &str) -> Result<String, PortError> {
    let has_valid_len = (1..=62).contains(&text.len());
    if has_valid_len && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        Ok(text.to_owned())
    } else {
        Err(PortError::Name(text.to_owned()))
    }
}

/// Parses and normalizes a host address.
fn parse_host_ip(text: &str) -> Result<String, PortError> {
    match host_addresses(text) {
        Some(addresses) if !text.is_empty() => Ok(to_host_ip(addresses)),
        _ => Err(PortError::HostIp(text.to_owned())),
    }
}

/// Returns the range of addresses that a `host_ip` field selects, or `None` if it is invalid.
pub fn host_addresses(host_ip: &str) -> Option<IpNet> {
    if host_ip.is_empty() {
        return Some(Ipv4Net::default().into());
    }

    match host_ip.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) if address.is_unspecified() => IpNet::new(address, 0).ok(),
        Ok(address) => Some(address.into()),
        Err(_) => Some(host_ip.parse::<Ipv4Net>().ok()?.trunc().into()),
    }
}

/// The inverse of [`host_addresses`].
pub fn to_host_ip(addresses: IpNet) -> String {
    match addresses.prefix_len() {
        0 if addresses.addr().is_ipv4() => String::new(),
        length if length == 0 || length == addresses.max_prefix_len() => {
            addresses.addr().to_string()
        }
        _ => addresses.to_string(),
    }
}

/// Formats a `host_ip` field so that a colon and a port can follow.
pub fn format_host(host_ip: &str) -> String {
    match host_ip {
        "" => "*".to_owned(),
        ipv6 if ipv6.contains(':') => format!("[{ipv6}]"),
        ipv4 => ipv4.to_owned(),
    }
}

/// Returns whether two `host_ip` fields select a common address.
pub fn addresses_overlap(a: &str, b: &str) -> bool {
    match (host_addresses(a), host_addresses(b)) {
        (Some(a), Some(b)) => a.contains(&b) || b.contains(&a),
        _ => a == b,
    }
}

impl PortConfig {
    /// Returns whether the port is published on every node, including nodes without a task.
    pub fn is_ingress(&self) -> bool {
        self.mode() == PublishMode::Ingress
    }

    /// Parses the `allow` list, which is empty if all clients may connect.
    pub fn allowed_clients(&self) -> Result<Vec<IpNet>, PortError> {
        self.allow.iter().map(|text| parse_allow(text)).collect()
    }
}

/// Returns whether `port` is the dynamic allocation for `requested`.
pub fn is_allocated_for(port: &PortConfig, requested: &PortConfig) -> bool {
    port.published != 0
        && port.name == requested.name
        && port.protocol == requested.protocol
        && port.target == requested.target
        && port.mode == requested.mode
        && port.host_ip == requested.host_ip
}

/// Returns whether two ports conflict on a single host: they have the same number and protocol and
/// share an address. An ingress port and a host-mode port conflict regardless of their addresses.
pub fn conflicts_on_host(a: &PortConfig, b: &PortConfig) -> bool {
    (a.published, a.protocol) == (b.published, b.protocol)
        && (a.mode != b.mode || addresses_overlap(&a.host_ip, &b.host_ip))
}

/// Returns whether two services cannot both publish these ports. Two host-mode ports never conflict
/// in the cluster, because the scheduler assigns their tasks to different nodes.
pub fn conflicts_in_cluster(a: &PortConfig, b: &PortConfig) -> bool {
    conflicts_on_host(a, b) && (a.is_ingress() || b.is_ingress())
}

/// Returns the user-facing name of the publish mode.
pub fn mode_name(port: &PortConfig) -> &'static str {
    match port.mode() {
        PublishMode::Ingress if port.local => "local",
        PublishMode::Ingress => "ingress",
        PublishMode::Host => "host",
    }
}

/// Parses `tcp`, `udp` or `sctp`, ignoring case.
pub fn parse_protocol(text: &str) -> Result<Protocol, PortError> {
    match text.to_ascii_lowercase().as_str() {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => Ok(Protocol::Sctp),
        _ => Err(PortError::Protocol(text.to_owned())),
    }
}

/// Parses `ingress` or `host`.
pub fn parse_mode(text: &str) -> Result<PublishMode, PortError> {
    match text {
        "ingress" => Ok(PublishMode::Ingress),
        "host" => Ok(PublishMode::Host),
        _ => Err(PortError::Mode(text.to_owned())),
    }
}

/// Returns the lowercase protocol name.
pub fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
        Protocol::Sctp => "sctp",
    }
}

fn parse_port(text: &str) -> Result<u16, PortError> {
    let all_digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    match text.parse() {
        Ok(port) if port > 0 && all_digits => Ok(port),
        _ => Err(PortError::Number(text.to_owned())),
    }
}

fn parse_range(text: &str) -> Result<RangeInclusive<u16>, PortError> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = parse_port(first)?..=parse_port(last)?;
    if range.is_empty() {
        return Err(PortError::Number(text.to_owned()));
    }
    Ok(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(u32, u32)> {
        parse_short(text).unwrap().iter().map(|p| (p.published, p.target)).collect()
    }

    #[test]
    fn short_syntax_supports_ranges_and_protocols() {
        assert_eq!(pairs("80"), [(0, 80)]);
        assert_eq!(pairs("8080-8081:80-81"), [(8080, 80), (8081, 81)]);
        assert_eq!(pairs("8080-8081:80"), [(8080, 80), (8081, 80)]);
        assert_eq!(parse_short("53:53/UDP").unwrap()[0].protocol(), Protocol::Udp);
    }

    #[test]
    fn rejects_invalid_short_syntax() {
        for text in ["80/xyz", "tcp", "", "80-82:90-91", "0", "70000", "81-80", "a:80:80"] {
            assert!(parse_short(text).is_err(), "{text}");
        }
        for text in ["1.2.3:80:80", "::1:80:80", "[::1:80:80", "localhost:80:80", "1.2.3.4:80:"] {
            assert!(parse_short(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rejects_range_above_service_limit() {
        assert_eq!(pairs("10000-20000:10000-20000/udp").len(), 10_001);
        for text in ["1-65535:1-65535", "1-20001", "1-20001:80"] {
            assert_eq!(parse_short(text), Err(PortError::TooMany(text.into())));
        }
        let message = PortError::TooMany("10000-40000".into()).to_string();
        assert!(message.contains("--network host"), "error should include a hint: {message}");
    }

    #[test]
    fn host_address_applies_to_entire_range() {
        let ports = parse_short("127.0.0.1:8080-8081:80-81/udp").unwrap();
        let bindings: Vec<_> = ports.iter().map(|p| (p.host_ip.as_str(), p.published)).collect();
        assert_eq!(bindings, [("127.0.0.1", 8080), ("127.0.0.1", 8081)]);
        assert_eq!(parse_short("[::1]:80:80").unwrap()[0].host_ip, "::1");
        assert_eq!(parse_short("10.0.0.1::80").unwrap()[0].published, 0);
        assert_eq!(parse_short("0.0.0.0:80:80").unwrap()[0].host_ip, "");
    }

    #[test]
    fn host_address_can_be_an_ipv4_subnet() {
        let port = |text| parse_short(text).unwrap().remove(0);
        assert_eq!(port("100.64.0.9/10:53:53/udp").host_ip, "100.64.0.0/10");
        assert_eq!(port("100.64.0.9/32:80:80").host_ip, "100.64.0.9");
        assert_eq!(parse_long("target=80,host_ip=0.0.0.0/0").unwrap().host_ip, "");
        assert!(
            parse_short("10.0.0.0/33:80:80").is_err() && parse_short("[fd00::/8]:80:80").is_err()
        );

        assert!(conflicts_on_host(&port("10.0.0.0/8:80:80"), &port("10.1.0.0/16:80:80")));
        assert!(!conflicts_on_host(&port("10.0.0.0/8:80:80"), &port("11.0.0.1:80:80")));
        assert!(!conflicts_on_host(&port("80:80"), &port("[::]:80:80")));
    }

    #[test]
    fn conflict_requires_same_number_protocol_and_address() {
        let port = |text| parse_short(text).unwrap().remove(0);
        assert!(conflicts_on_host(&port("80:80"), &port("127.0.0.1:80:8080")));
        assert!(conflicts_on_host(&port("10.0.0.1:80:80"), &port("10.0.0.1:80:81")));
        for other in ["80:80/udp", "81:80", "10.0.0.1:80:80"] {
            assert!(!conflicts_on_host(&port("127.0.0.1:80:80"), &port(other)), "{other}");
        }
        let host = parse_long("published=80,target=80,mode=host,host_ip=10.0.0.1").unwrap();
        assert!(conflicts_on_host(&port("127.0.0.1:80:80"), &host));
    }

    #[test]
    fn long_syntax_defaults_to_ingress_and_tcp() {
        let port = parse_long("target=80,published=8080").unwrap();
        assert_eq!((port.target, port.published, port.mode()), (80, 8080, PublishMode::Ingress));
        assert_eq!(parse_long("target=22,mode=host").unwrap().mode(), PublishMode::Host);
        let local = parse_long("target=22,mode=local").unwrap();
        assert_eq!((local.mode(), mode_name(&local)), (PublishMode::Ingress, "local"));
        assert_eq!(parse_long("target=80,host_ip=127.0.0.1").unwrap().host_ip, "127.0.0.1");
        assert_eq!(parse_long("target=80,name=http").unwrap().name, "http");
        assert!(parse_long("target=80,published=80,proxy=v2").unwrap().proxy);
        let restricted = parse_long("target=80,allow=10.1.2.3/8,allow=::1").unwrap();
        assert_eq!(restricted.allow, ["10.0.0.0/8", "::1/128"]);
        assert_eq!(parse_long("target=80,allow="), Err(PortError::Allow(String::new())));
    }

    #[test]
    fn rejects_invalid_long_syntax() {
        for text in ["target=abc", "published=80", "target=80,mode=x", "target=80,foo=1", "a=b"] {
            assert!(parse_long(text).is_err(), "{text}");
        }
        assert!(parse_long("target=80,host_ip=here").is_err());
        assert!(parse_long("target=80,name=a.b").is_err());
        let proxy = parse_long("target=80,proxy=v1").unwrap_err().to_string();
        assert!(proxy.contains("\"v1\": must be v2"), "{proxy}");
    }
}
