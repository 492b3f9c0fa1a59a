//! Network, DNS and port flags.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::{Value, json};

use super::{array_or_null, set_non_null};

/// Supported port protocols.
const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];

#[derive(Args, Debug)]
pub struct NetworkFlags {
    /// Connect the container to a local or attachable cluster network, "bridge", "host", "none" or "container:NAME"
    /// (long format: name=...,alias=...,ip=...,ip6=...,mac-address=...; repeatable)
    #[arg(long, visible_alias = "net", value_name = "NETWORK")]
    network: Vec<String>,
    /// Add an alias for the container on the first network (repeatable)
    #[arg(long, visible_alias = "net-alias", value_name = "NAME")]
    network_alias: Vec<String>,
    /// IPv4 address on the first network
    #[arg(long, value_name = "IP")]
    ip: Option<String>,
    /// IPv6 address on the first network
    #[arg(long, value_name = "IP")]
    ip6: Option<String>,
    /// MAC address on the first network
    #[arg(long, value_name = "MAC")]
    mac_address: Option<String>,
    /// Add a link to another container (repeatable)
    #[arg(long, value_name = "CONTAINER[:NAME]")]
    link: Vec<String>,
    /// Publish a port or port range to the node (format: [[ADDRESS:][PUBLISHED]:]TARGET[/PROTOCOL]; repeatable)
    #[arg(short, long, value_name = "PORT")]
    publish: Vec<String>,
    /// Publish each exposed port on a random node port
    #[arg(short = 'P', long)]
    publish_all: bool,
    /// Mark a port or port range as exposed (repeatable)
    #[arg(long, value_name = "PORT[/PROTOCOL]")]
    expose: Vec<String>,
    /// Container hostname
    #[arg(short = 'h', long)]
    hostname: Option<String>,
    /// Container domain name
    #[arg(long, value_name = "NAME")]
    domainname: Option<String>,
    /// Add an /etc/hosts entry (repeatable)
    #[arg(long, value_name = "NAME:IP")]
    add_host: Vec<String>,
    /// Set a DNS server (repeatable)
    #[arg(long, value_name = "IP")]
    dns: Vec<IpAddr>,
    /// Set a DNS option (repeatable)
    #[arg(long, visible_alias = "dns-opt", value_name = "OPTION")]
    dns_option: Vec<String>,
    /// Set a DNS search domain (repeatable)
    #[arg(long, value_name = "DOMAIN")]
    dns_search: Vec<String>,
}

impl NetworkFlags {
    /// Adds the flags to the container config and the `HostConfig` object. Fails if a port or network is invalid.
    pub fn apply(&self, config: &mut Value, host_config: &mut Value) -> Result<()> {
        let mut exposed = BTreeMap::new();
        let mut bindings: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for text in &self.publish {
            for (target, binding) in parse_publish(text)? {
                exposed.insert(target.clone(), json!({}));
                bindings.entry(target).or_default().push(binding);
            }
        }
        for text in &self.expose {
            exposed.extend(
                parse_container_ports(text, text)?.into_iter().map(|target| (target, json!({}))),
            );
        }
        let endpoints = self.network_endpoints()?;
        let first_network = endpoints.first().map(|(name, _)| name.clone());
        let endpoints: BTreeMap<String, Value> =
            endpoints.into_iter().filter(|(_, endpoint)| !endpoint.is_null()).collect();
        let networking_config = json!({ "EndpointsConfig": endpoints });
        let null_if = |is_empty: bool, value: Value| if is_empty { Value::Null } else { value };
        set_non_null(
            host_config,
            [
                ("NetworkMode", json!(first_network)),
                ("PortBindings", null_if(bindings.is_empty(), json!(bindings))),
                ("PublishAllPorts", null_if(!self.publish_all, json!(true))),
                ("Links", array_or_null(&self.link)),
                ("ExtraHosts", array_or_null(&self.add_host)),
                ("Dns", array_or_null(&self.dns)),
                ("DnsOptions", array_or_null(&self.dns_option)),
                ("DnsSearch", array_or_null(&self.dns_search)),
            ],
        );
        set_non_null(
            config,
            [
                ("Hostname", json!(self.hostname)),
                ("Domainname", json!(self.domainname)),
                ("ExposedPorts", null_if(exposed.is_empty(), json!(exposed))),
                ("NetworkingConfig", null_if(endpoints.is_empty(), networking_config)),
            ],
        );
        Ok(())
    }

    /// Returns the networks in order with their endpoint settings, which are null for the defaults.
    fn network_endpoints(&self) -> Result<Vec<(String, Value)>> {
        let mut endpoints = Vec::new();
        for text in &self.network {
            endpoints.push(if text.contains('=') {
                parse_network(text)?
            } else {
                (text.clone(), json!({}))
            });
        }
        let has_settings = !self.network_alias.is_empty()
            || self.ip.is_some()
            || self.ip6.is_some()
            || self.mac_address.is_some();
        if endpoints.is_empty() && has_settings {
            endpoints.push(("default".to_owned(), json!({})));
        }
        if let Some((_, first)) = endpoints.first_mut() {
            let mut addresses = json!({});
            set_non_null(
                &mut addresses,
                [("IPv4Address", json!(self.ip)), ("IPv6Address", json!(self.ip6))],
            );
            let has_addresses = self.ip.is_some() || self.ip6.is_some();
            set_non_null(
                first,
                [
                    ("Aliases", array_or_null(&self.network_alias)),
                    ("IPAMConfig", if has_addresses { addresses } else { Value::Null }),
                    ("MacAddress", json!(self.mac_address)),
                ],
            );
        }
        if let [(_, only)] = &mut endpoints[..]
            && *only == json!({})
        {
            *only = Value::Null;
        }
        Ok(endpoints)
    }
}

/// Parses the long `--network` format: `name=…,alias=…,ip=…`.
fn parse_network(text: &str) -> Result<(String, Value)> {
    let (mut name, mut aliases) = (String::new(), Vec::new());
    let (mut endpoint, mut addresses) = (json!({}), json!({}));
    for field in text.split(',') {
        let (key, value) = field.split_once('=').unwrap_or((field, ""));
        match key.trim() {
            "name" => value.clone_into(&mut name),
            "alias" => aliases.push(value),
            "ip" => addresses["IPv4Address"] = json!(value),
            "ip6" => addresses["IPv6Address"] = json!(value),
            "mac-address" => endpoint["MacAddress"] = json!(value),
            _ => bail!(
                "invalid field \"{key}\" in --network {text}: expected name, alias, ip, ip6 or \
                 mac-address"
            ),
        }
    }
    if name.is_empty() {
        bail!("invalid --network {text}: a network name is required");
    }
    let has_addresses = addresses != json!({});
    set_non_null(
        &mut endpoint,
        [
            ("Aliases", array_or_null(&aliases)),
            ("IPAMConfig", if has_addresses { addresses } else { Value::Null }),
        ],
    );
    Ok((name, endpoint))
}

/// Parses a `--publish` value into container ports and their host bindings.
fn parse_publish(text: &str) -> Result<Vec<(String, Value)>> {
    let (ports, protocol) = text.rsplit_once('/').unwrap_or((text, "tcp"));
    let (host_part, target) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (address, published) = host_part.rsplit_once(':').unwrap_or(("", host_part));
    let address = address.trim_matches(['[', ']']);
    let targets = parse_container_ports(text, &format!("{target}/{protocol}"))?;
    let (first, last) =
        if published.is_empty() { (0, 0) } else { parse_port_range(text, published)? };
    let binding = |port: &str| json!({ "HostIp": address, "HostPort": port });
    if first == 0 || targets.len() == 1 {
        return Ok(targets.into_iter().map(|target| (target, binding(published))).collect());
    }
    if usize::from(last - first) + 1 != targets.len() {
        bail!(
            "invalid port ranges \"{text}\": expected ranges of equal length or a single target \
             port"
        );
    }
    let pairs = (first..=last).zip(targets);
    Ok(pairs.map(|(port, target)| (target, binding(&port.to_string()))).collect())
}

/// Expands `80`, `80-81` or `80/udp` into `PORT/PROTOCOL` entries. `flag_value` is only used in error messages.
fn parse_container_ports(flag_value: &str, ports: &str) -> Result<Vec<String>> {
    let (ports, protocol) = ports.rsplit_once('/').unwrap_or((ports, "tcp"));
    let protocol = protocol.to_ascii_lowercase();
    if !PROTOCOLS.contains(&protocol.as_str()) {
        bail!("invalid protocol \"{protocol}\" in \"{flag_value}\": must be tcp, udp or sctp");
    }
    let (first, last) = parse_port_range(flag_value, ports)?;
    Ok((first..=last).map(|port| format!("{port}/{protocol}")).collect())
}

fn parse_port_range(flag_value: &str, ports: &str) -> Result<(u16, u16)> {
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let range = first.parse().ok().zip(last.parse().ok());
    range.filter(|(first, last)| *first > 0 && first <= last).with_context(|| {
        format!(
            "invalid port \"{flag_value}\": expected a number from 1 to 65535 or a range such as \
             8080-8081"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_docker_publish_syntax() {
        let parse = |text: &str| {
            let bindings = parse_publish(text).unwrap();
            let describe = |(target, port): (String, Value)| {
                let (address, port) = (port["HostIp"].as_str(), port["HostPort"].as_str());
                format!("{}:{}>{target}", address.unwrap(), port.unwrap())
            };
            bindings.into_iter().map(describe).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(parse("80"), ":>80/tcp");
        assert_eq!(parse("8080:80/udp"), ":8080>80/udp");
        assert_eq!(parse("[::1]:8080:80"), "::1:8080>80/tcp");
        assert_eq!(parse("127.0.0.1::80"), "127.0.0.1:>80/tcp");
        assert_eq!(parse("8000-8001:80-81"), ":8000>80/tcp :8001>81/tcp");
        // Binds any free port in the range.
        assert_eq!(parse("8000-8010:80"), ":8000-8010>80/tcp");
        for invalid in ["x", "0", "80:", "8000-8001:80-82", "80/icmp", "70000:80"] {
            assert!(parse_publish(invalid).is_err(), "{invalid}");
        }
    }
}
