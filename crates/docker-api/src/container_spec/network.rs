//! Parses container network settings: network mode, endpoints, DNS and published ports.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use swarm_docker_types::container::{
    ContainerConfig, CreateRequest, EndpointSettings, HostConfig, PortBinding,
};
use swarm_engine::ContainerSpec;
use swarm_spec::hosts::HOST_GATEWAY;
use swarm_standalone::HOST_NETWORK_LINK_CONFLICT;
use swarm_standalone::host_config::{
    ContainerSettings, Endpoint, InterfaceName, InterfaceOptions, InterfaceSysctl, NetworkMode,
    PortRange, Protocol, is_valid_link_name,
};

use super::list;
use crate::error::{Error, Result};

/// Network modes that select the default bridge network.
const DEFAULT_BRIDGE_MODES: &[&str] = &["", "default", "bridge"];
/// Endpoint option that names the interface inside the container.
const INTERFACE_NAME_OPTION: &str = "com.docker.network.endpoint.ifname";
/// Endpoint option with a comma-separated list of sysctls for the interface.
const SYSCTLS_OPTION: &str = "com.docker.network.endpoint.sysctls";

/// Parses the network settings. Returns the networks to connect to, by name or ID.
pub(super) fn parse(
    request: &CreateRequest,
    spec: &mut ContainerSpec,
    settings: &mut ContainerSettings,
) -> Result<Vec<(String, Endpoint)>> {
    let CreateRequest { config, host_config, networking_config } = request;
    let mode = host_config.network_mode.clone();
    settings.network = match mode.as_str() {
        "host" => NetworkMode::Host,
        "none" => NetworkMode::None,
        mode => match mode.strip_prefix("container:") {
            Some(other) => NetworkMode::Container(other.to_owned()),
            None => NetworkMode::Private,
        },
    };
    if settings.network == NetworkMode::Host && spec.hostname.is_none() {
        // Use the host's hostname, because name resolution is shared with the host.
        spec.hostname = std::fs::read_to_string("/proc/sys/kernel/hostname")
            .ok()
            .map(|name| name.trim_end().to_owned());
    }

    parse_ports(config, host_config, settings)?;
    settings.dns.nameservers = list(&host_config.dns);
    settings.dns.search = list(&host_config.dns_search);
    settings.dns.options = list(&host_config.dns_options);

    for line in host_config.extra_hosts.iter().flatten() {
        settings.hosts.push(parse_extra_host(line)?);
    }

    settings.links = parse_links(list(&host_config.links));
    check_mode_conflicts(spec, settings)?;
    if config.network_disabled {
        settings.network = NetworkMode::None;
    }

    let mut endpoints = Vec::new();
    for (name, endpoint) in networking_config.endpoints_config.clone() {
        endpoints.push((name, parse_endpoint(endpoint)?));
    }
    if settings.network != NetworkMode::Private {
        return Ok(Vec::new());
    }
    put_primary_network_first(&mut endpoints, mode);

    // Clients may also set the MAC address in `Config`.
    if let Some(mac) = parse_mac(&config.mac_address)?
        && let Some((_, primary)) = endpoints.first_mut()
    {
        primary.mac = primary.mac.or(Some(mac));
    }

    Ok(endpoints)
}

/// Moves the endpoint of the network that `NetworkMode` names to the front, or adds it there.
fn put_primary_network_first(endpoints: &mut Vec<(String, Endpoint)>, mode: String) {
    let is_default = DEFAULT_BRIDGE_MODES.contains(&mode.as_str());
    let primary =
        if is_default { swarm_sandbox::network::DEFAULT_NETWORK_NAME.to_owned() } else { mode };

    let position = endpoints.iter().position(|(name, _)| {
        *name == primary || (is_default && DEFAULT_BRIDGE_MODES.contains(&name.as_str()))
    });
    match position {
        Some(index) => {
            let (_, endpoint) = endpoints.remove(index);
            endpoints.insert(0, (primary, endpoint));
        }
        // The client listed its networks only in `EndpointsConfig`, so do not add the default
        // bridge.
        None if is_default && !endpoints.is_empty() => {}
        None => endpoints.insert(0, (primary, Endpoint::default())),
    }
}

/// Parses `NAME:ADDRESS` or `NAME=ADDRESS`. The address may be in brackets.
fn parse_extra_host(line: &str) -> Result<(String, String)> {
    let Some((name, address)) = line.split_once([':', '=']) else {
        return Err(Error::invalid(format!("bad format for add-host: \"{line}\"")));
    };

    let address = address.trim_matches(['[', ']']);
    if address != HOST_GATEWAY && address.parse::<IpAddr>().is_err() {
        return Err(Error::invalid(format!("invalid IP address in add-host: \"{address}\"")));
    }
    Ok((name.to_owned(), address.to_owned()))
}

/// Rejects settings that cannot apply because the container does not own its network namespace.
fn check_mode_conflicts(spec: &ContainerSpec, settings: &ContainerSettings) -> Result<()> {
    let has_links = !settings.links.is_empty();
    let other = match &settings.network {
        NetworkMode::Host if has_links => return Err(Error::invalid(HOST_NETWORK_LINK_CONFLICT)),
        NetworkMode::Container(other) => other,
        _ => return Ok(()),
    };
    if other.is_empty() {
        let message = "invalid network mode: invalid container format container:<name|id>";
        return Err(Error::invalid(message));
    }

    let publishes = settings.publish_all || !settings.ports.is_empty();
    let conflicts = [
        (super::namespaces::has_custom_hostname(spec), "hostname and the network mode"),
        (
            has_links,
            "container type network can't be used with links. This would result in undefined \
             behavior",
        ),
        (!settings.dns.nameservers.is_empty(), "dns and the network mode"),
        (!settings.hosts.is_empty(), "custom host-to-IP mapping and the network mode"),
        (publishes, "port publishing and the container type network mode"),
    ];
    match conflicts.into_iter().find(|(is_set, _)| *is_set) {
        Some((_, options)) => Err(Error::invalid(format!("conflicting options: {options}"))),
        None => Ok(()),
    }
}

/// Parses a unicast MAC address. Returns `None` if `text` is empty.
fn parse_mac(text: &str) -> Result<Option<[u8; 6]>> {
    if text.is_empty() {
        return Ok(None);
    }

    let octets: Option<Vec<u8>> =
        text.split([':', '-']).map(|octet| u8::from_str_radix(octet, 16).ok()).collect();
    match octets.and_then(|octets| <[u8; 6]>::try_from(octets).ok()) {
        // The lowest bit of the first octet marks a multicast address.
        Some(mac) if mac[0] & 1 == 0 => Ok(Some(mac)),
        _ => Err(Error::invalid(format!("invalid MAC address: {text}"))),
    }
}

/// Parses links of the form `NAME[:ALIAS]`, or `/NAME:/CONTAINER/ALIAS` as inspect shows them.
fn parse_links(specs: Vec<String>) -> Vec<(String, String)> {
    let mut links = Vec::new();
    for text in &specs {
        let (name, alias) = text.split_once(':').unwrap_or((text, text));
        let alias = alias.rsplit('/').next().unwrap_or(alias);
        links.push((name.trim_start_matches('/').to_owned(), alias.to_owned()));
    }
    links
}

/// Parses an `EndpointConfig` object.
pub fn parse_endpoint(config: EndpointSettings) -> Result<Endpoint> {
    let ipam = config.ipam_config.unwrap_or_default();
    let options = config.driver_opts.unwrap_or_default();
    let interface = parse_interface(&options, config.gw_priority)?;

    Ok(Endpoint {
        aliases: config.aliases.unwrap_or_default(),
        links: parse_links(config.links.unwrap_or_default()),
        static_ipv4: parse_address(&ipam.ipv4_address, "IPv4")?,
        static_ipv6: parse_address(&ipam.ipv6_address, "IPv6")?,
        link_local: ipam
            .link_local_ips
            .iter()
            .filter_map(|text| parse_address(text, "link-local IP").transpose())
            .collect::<Result<_>>()?,
        mac: parse_mac(&config.mac_address)?,
        interface,
        options,
        ..Endpoint::default()
    })
}

/// Parses the driver options that configure an endpoint's interface. As in Docker, other options
/// are opaque.
fn parse_interface(
    options: &BTreeMap<String, String>,
    gateway_priority: i32,
) -> Result<InterfaceOptions> {
    let name = match options.get(INTERFACE_NAME_OPTION).filter(|name| !name.is_empty()) {
        None => InterfaceName::Default,
        Some(name) if is_valid_link_name(name) => InterfaceName::Exact(name.clone()),
        Some(name) => return Err(Error::invalid(format!("invalid interface name \"{name}\""))),
    };

    let sysctls = match options.get(SYSCTLS_OPTION) {
        Some(list) if !list.is_empty() => {
            list.split(',').map(parse_sysctl).collect::<Result<_>>()?
        }
        _ => Vec::new(),
    };

    Ok(InterfaceOptions { name, gateway_priority, sysctls })
}

fn parse_sysctl(text: &str) -> Result<InterfaceSysctl> {
    InterfaceSysctl::parse(text).ok_or_else(|| {
        Error::invalid(format!(
            "unrecognised network interface sysctl '{text}': expected \
             net.X.Y.IFNAME.Z=V, where X is ipv4, ipv6 or mpls"
        ))
    })
}

/// Parses an optional IP address. `kind` is used in the error message.
fn parse_address<A: FromStr>(text: &str, kind: &str) -> Result<Option<A>> {
    if text.is_empty() {
        return Ok(None);
    }

    let message = format!("invalid endpoint settings: invalid {kind} address: {text}");
    text.parse().map(Some).map_err(|_| Error::invalid(message))
}

/// Parses the exposed and published ports into `settings`.
fn parse_ports(
    config: &ContainerConfig,
    host_config: &HostConfig,
    settings: &mut ContainerSettings,
) -> Result<()> {
    settings.publish_all = host_config.publish_all_ports;
    for name in config.exposed_ports.keys() {
        settings.exposed.push(parse_port(name)?);
    }

    for (name, mut bindings) in host_config.port_bindings.clone() {
        let (target, protocol) = parse_port(&name)?;

        // A port without bindings is published on a dynamically assigned host port.
        if bindings.is_empty() {
            bindings.push(PortBinding::default());
        }

        for PortBinding { host_ip: ip, host_port: range } in bindings {
            let host_ip = match ip.as_str() {
                "" => None,
                ip => Some(ip.parse::<IpAddr>().map_err(|_| {
                    Error::invalid(format!("invalid port specification: invalid IP {ip}"))
                })?),
            };
            let published = parse_host_ports(&range)?;
            settings.ports.push(PortRange { host_ip, published, target, protocol });
        }
    }
    Ok(())
}

/// Parses a host port (`8080`) or range (`8080-8090`). An empty string selects any available port.
fn parse_host_ports(text: &str) -> Result<(u16, u16)> {
    if text.is_empty() {
        return Ok((0, 0));
    }

    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok((first, last)),
        _ => Err(Error::invalid(format!("invalid port specification: \"{text}\""))),
    }
}

/// Parses a container port of the form `PORT[/PROTOCOL]`.
fn parse_port(name: &str) -> Result<(u16, Protocol)> {
    let port =
        swarm_standalone::host_config::parse_container_port(name).filter(|(number, _)| *number > 0);
    port.ok_or_else(|| Error::invalid(format!("invalid port specification: \"{name}\"")))
}
