//! Network, DNS and port flags.

use std::net::IpAddr;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_docker_types::container::{CreateRequest, EndpointSettings, PortBinding};
use swarm_docker_types::{Empty, key_set, non_empty};

/// Supported port protocols.
const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];

#[derive(Args, Debug)]
pub struct NetworkFlags {
    /// Connect the container to a local or attachable cluster network, "bridge", "host", "none" or
    /// "container:NAME" (long format:
    /// name=...,alias=...,ip=...,ip6=...,mac-address=...,driver-opt=KEY=VALUE,gw-priority=...;
    /// repeatable)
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
    /// Publish a port or port range to the node (format: [[ADDRESS:][PUBLISHED]:]TARGET[/PROTOCOL];
    /// repeatable)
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
    /// Adds the flags to the request. Fails if a port or network is invalid.
    pub fn apply(&self, request: &mut CreateRequest) -> Result<()> {
        let CreateRequest { config, host_config, networking_config } = request;

        for text in &self.publish {
            for (target, binding) in parse_publish(text)? {
                config.exposed_ports.insert(target.clone(), Empty {});
                host_config.port_bindings.entry(target).or_default().push(binding);
            }
        }
        for text in &self.expose {
            config.exposed_ports.extend(key_set(parse_container_ports(text, text)?));
        }

        let endpoints = self.network_endpoints()?;
        host_config.network_mode =
            endpoints.first().map(|(name, _)| name.clone()).unwrap_or_default();
        // The network mode fully describes a single network without settings.
        if !matches!(&endpoints[..], [(_, only)] if *only == EndpointSettings::default()) {
            networking_config.endpoints_config = endpoints.into_iter().collect();
        }

        host_config.publish_all_ports = self.publish_all;
        host_config.links = non_empty(self.link.clone());
        host_config.extra_hosts = non_empty(self.add_host.clone());
        host_config.dns = non_empty::<Vec<_>>(self.dns.iter().map(IpAddr::to_string).collect());
        host_config.dns_options = non_empty(self.dns_option.clone());
        host_config.dns_search = non_empty(self.dns_search.clone());
        config.hostname = self.hostname.clone().unwrap_or_default();
        config.domainname = self.domainname.clone().unwrap_or_default();
        Ok(())
    }

    /// Returns the networks in order with their endpoint settings.
    fn network_endpoints(&self) -> Result<Vec<(String, EndpointSettings)>> {
        let mut endpoints =
            self.network.iter().map(|text| parse_network(text)).collect::<Result<Vec<_>>>()?;

        let has_settings = !self.network_alias.is_empty()
            || self.ip.is_some()
            || self.ip6.is_some()
            || self.mac_address.is_some();
        if endpoints.is_empty() && has_settings {
            endpoints.push(("default".to_owned(), EndpointSettings::default()));
        }

        let Some((_, first)) = endpoints.first_mut() else { return Ok(endpoints) };
        if !self.network_alias.is_empty() {
            first.aliases = Some(self.network_alias.clone());
        }
        if let Some(ip) = &self.ip {
            first.ipam_config.get_or_insert_default().ipv4_address.clone_from(ip);
        }
        if let Some(ip) = &self.ip6 {
            first.ipam_config.get_or_insert_default().ipv6_address.clone_from(ip);
        }
        if let Some(mac) = &self.mac_address {
            first.mac_address.clone_from(mac);
        }
        Ok(endpoints)
    }
}

/// Parses a `--network` value: a name, or the long format `name=…,alias=…,ip=…`.
fn parse_network(text: &str) -> Result<(String, EndpointSettings)> {
    if !text.contains('=') {
        return Ok((text.to_owned(), EndpointSettings::default()));
    }

    let mut name = String::new();
    let mut endpoint = EndpointSettings::default();
    for field in text.split(',') {
        let (key, value) = field.split_once('=').unwrap_or((field, ""));
        let value = value.to_owned();
        match key.trim() {
            "name" => name = value,
            "alias" => endpoint.aliases.get_or_insert_default().push(value),
            "ip" => endpoint.ipam_config.get_or_insert_default().ipv4_address = value,
            "ip6" => endpoint.ipam_config.get_or_insert_default().ipv6_address = value,
            "mac-address" => endpoint.mac_address = value,
            "link-local-ip" => {
                endpoint.ipam_config.get_or_insert_default().link_local_ips.push(value)
            }
            "gw-priority" => {
                endpoint.gw_priority =
                    value.parse().with_context(|| format!("invalid gw-priority \"{value}\""))?;
            }
            "driver-opt" => {
                let (key, value) = value.split_once('=').unwrap_or((&value, ""));
                endpoint.driver_opts.get_or_insert_default().insert(key.into(), value.into());
            }
            _ => bail!(
                "invalid field \"{key}\" in --network {text}: expected name, alias, ip, ip6, \
                 mac-address, link-local-ip, driver-opt or gw-priority"
            ),
        }
    }

    if name.is_empty() {
        bail!("invalid --network {text}: a network name is required");
    }
    Ok((name, endpoint))
}

/// Parses a `--publish` value into container ports and their host bindings.
fn parse_publish(text: &str) -> Result<Vec<(String, PortBinding)>> {
    let (ports, protocol) = text.rsplit_once('/').unwrap_or((text, "tcp"));
    let (host_part, target) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (address, published) = host_part.rsplit_once(':').unwrap_or(("", host_part));
    let address = address.trim_matches(['[', ']']);

    let targets = parse_container_ports(text, &format!("{target}/{protocol}"))?;
    let published_range =
        if published.is_empty() { None } else { Some(parse_port_range(text, published)?) };

    let host_ports: Vec<String> = match published_range {
        // Two ranges are mapped port by port.
        Some((first, last)) if targets.len() > 1 => {
            (first..=last).map(|port| port.to_string()).collect()
        }
        // Otherwise, the node selects a free port, within the published range if there is one.
        _ => vec![published.to_owned(); targets.len()],
    };
    if host_ports.len() != targets.len() {
        bail!(
            "invalid port ranges \"{text}\": expected ranges of equal length or a single target \
             port"
        );
    }

    let bindings = host_ports
        .into_iter()
        .map(|host_port| PortBinding { host_ip: address.to_owned(), host_port });
    Ok(targets.into_iter().zip(bindings).collect())
}

/// Expands `80`, `80-81` or `80/udp` into `PORT/PROTOCOL` entries. `flag_value` is only used in
/// error messages.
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
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok((first, last)),
        _ => bail!(
            "invalid port \"{flag_value}\": expected a number from 1 to 65535 or a range such as \
             8080-8081"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_docker_publish_syntax() {
        let parse = |text: &str| {
            let bindings = parse_publish(text).unwrap();
            let describe = |(target, port): (String, PortBinding)| {
                format!("{}:{}>{target}", port.host_ip, port.host_port)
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
