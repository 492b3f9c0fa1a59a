//! Validates published ports and load balancing.

use std::collections::HashMap;

use swarm_access::error::ApiError;
use swarm_api::network::port::host_addresses;
use swarm_api::{EndpointMode, EndpointSpec, LbPolicy, PortConfig, Protocol, PublishMode};

use super::invalid;
use crate::service::ports;

/// Highest TCP or UDP port number.
const MAX_PORT: u32 = 65_535;
/// Maximum idle timeout in seconds (five days). Nodes expire idle connections after this time even
/// if a longer timeout were configured.
const MAX_IDLE_TIMEOUT_SECS: i64 = 5 * 24 * 3600;
/// Maximum number of host addresses on which a service publishes one port. Conflict checks compare
/// these entries pairwise.
const MAX_ADDRESSES_PER_PORT: usize = 64;

pub fn check(endpoint: Option<&EndpointSpec>) -> Result<(), ApiError> {
    let Some(endpoint) = endpoint else { return Ok(()) };

    let mut published = ports::PublishedPorts::default();
    let mut tcp_ports_per_target = HashMap::new();
    for port in &endpoint.ports {
        check_port(endpoint, port)?;
        if published.conflicts(port).next().is_some() {
            return Err(ApiError::Invalid(format!(
                "EndpointSpec: duplicate published ports provided: {}",
                port.published
            )));
        }
        if published.with_same_number(port).len() == MAX_ADDRESSES_PER_PORT {
            return Err(ApiError::Invalid(format!(
                "EndpointSpec: port {} can be published on at most {MAX_ADDRESSES_PER_PORT} host \
                 addresses",
                port.published
            )));
        }

        published.insert(port);
        if port.protocol() == Protocol::Tcp {
            *tcp_ports_per_target.entry(port.target).or_default() += 1;
        }
    }

    for port in endpoint.ports.iter().filter(|port| port.proxy) {
        check_proxy_protocol(port, &tcp_ports_per_target)?;
    }
    check_load_balancing(endpoint)
}

/// Validates a port that uses the PROXY protocol. The header is added per target port, so no other
/// TCP port of the service may have the same target.
fn check_proxy_protocol(
    port: &PortConfig,
    tcp_ports_per_target: &HashMap<u32, usize>,
) -> Result<(), ApiError> {
    let requirement = if port.protocol() != Protocol::Tcp {
        "must be tcp: the PROXY protocol is connection-oriented"
    } else if port.mode() != PublishMode::Ingress {
        "must be published with mode ingress or local, not host"
    } else if host_addresses(&port.host_ip).is_some_and(|range| range.addr().is_ipv6()) {
        "must be published on IPv4: the address of an IPv6 client is not preserved"
    } else if port.published == 0 {
        "must have a published port, which the PROXY header includes"
    } else if tcp_ports_per_target.get(&port.target) != Some(&1) {
        "must be the only one with this target port"
    } else {
        return Ok(());
    };

    Err(invalid(format!("EndpointSpec: port {} with proxy=v2 {requirement}", port.target)))
}

fn check_port(endpoint: &EndpointSpec, port: &PortConfig) -> Result<(), ApiError> {
    if port.target > MAX_PORT || port.published > MAX_PORT {
        return Err(ApiError::Invalid(format!(
            "EndpointSpec: port {}:{} must be in the range 1-65535",
            port.published, port.target
        )));
    }

    let is_ingress = port.mode() == PublishMode::Ingress;
    if is_ingress && endpoint.mode() == EndpointMode::Dnsrr {
        let message =
            "EndpointSpec: port published with ingress mode can't be used with dnsrr mode";
        return Err(invalid(message));
    }
    if port.local && !is_ingress {
        return Err(invalid(
            "EndpointSpec: a port can be published with mode host or local, but not both",
        ));
    }
    if port.protocol() == Protocol::Sctp {
        return Err(ApiError::Unsupported(format!(
            "port {}/sctp: publishing sctp ports is not supported; supported protocols: tcp, udp",
            port.target
        )));
    }

    if host_addresses(&port.host_ip).is_none() {
        return Err(ApiError::Invalid(format!(
            "EndpointSpec: invalid host address \"{}\": expected an IP address or an IPv4 subnet",
            port.host_ip
        )));
    }
    Ok(())
}

fn check_load_balancing(endpoint: &EndpointSpec) -> Result<(), ApiError> {
    if LbPolicy::try_from(endpoint.lb_policy).is_err() {
        return Err(invalid("EndpointSpec: unknown load-balancing policy"));
    }

    let is_customized =
        endpoint.lb_policy() != LbPolicy::RoundRobin || endpoint.idle_timeout.is_some();
    if is_customized && endpoint.mode() == EndpointMode::Dnsrr {
        return Err(invalid(
            "EndpointSpec: a load-balancing policy or idle timeout can't be used with dnsrr \
             mode: clients connect directly to tasks",
        ));
    }

    let Some(timeout) = &endpoint.idle_timeout else { return Ok(()) };
    let is_whole_seconds = timeout.nanos == 0;
    if is_whole_seconds && (1..=MAX_IDLE_TIMEOUT_SECS).contains(&timeout.seconds) {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "EndpointSpec: idle timeout must be whole seconds from 1s to {}h",
        MAX_IDLE_TIMEOUT_SECS / 3600
    )))
}
