//! Parses network create requests. A network is node-local unless its driver or scope selects swarm scope.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::str::FromStr;

use axum::http::StatusCode;
use ipnet::Ipv6Net;
use serde_json::json;
use swarm_api::name::is_predefined_network;
use swarm_api::{Annotations, IpamConfig, NetworkSpec};
use swarm_docker_types::network::{self, Ipam, NetworkCreate};
use swarm_sandbox::network::NetworkOptions as LocalConfig;

use crate::error::{Error, Result};

/// A network create request, by scope.
#[derive(Debug)]
pub enum ScopedSpec {
    Swarm(NetworkSpec),
    /// A node-local network for standalone containers.
    Local(LocalConfig),
}

/// Validates a request and determines its scope.
pub fn parse(request: NetworkCreate) -> Result<ScopedSpec> {
    let annotations = Annotations { name: request.name, labels: request.labels };
    let forbidden = |message: String| Err(Error::new(StatusCode::FORBIDDEN, message));
    if is_predefined_network(&annotations.name) {
        let message = format!("network with name {} already exists", annotations.name);
        return Err(Error::new(StatusCode::CONFLICT, message));
    }
    let driver = if request.driver.is_empty() { "bridge".to_owned() } else { request.driver };
    let scope = request.scope;
    match (driver.as_str(), scope.as_str()) {
        ("overlay", "" | "swarm") | ("bridge" | "macvlan", "swarm") => {}
        ("overlay", _) => {
            return forbidden("cannot downgrade network scope for overlay networks".into());
        }
        ("bridge", "" | "local") => {}
        ("bridge" | "macvlan" | "ipvlan", _) => {
            return Err(Error::unsupported(&format!("a node-local {driver} network")));
        }
        ("host" | "null", _) => {
            return forbidden(format!("only one instance of \"{driver}\" network is allowed"));
        }
        _ => return Err(Error::not_found(format!("plugin \"{driver}\" not found"))),
    }
    reject_unsupported("EnableIPv4: false", request.enable_ipv4 == Some(false))?;
    reject_unsupported("ConfigOnly", request.config_only)?;
    reject_unsupported("ConfigFrom.Network", !request.config_from.network.is_empty())?;
    let is_local = scope != "swarm" && driver == "bridge";
    let spec = NetworkSpec {
        annotations: Some(annotations),
        driver,
        driver_opts: request.options,
        internal: request.internal,
        attachable: request.attachable,
        ingress: request.ingress,
        ipv6: request.enable_ipv6,
        ipam: parse_ipam(request.ipam)?,
    };
    if is_local { local_config(spec).map(ScopedSpec::Local) } else { Ok(ScopedSpec::Swarm(spec)) }
}

/// Converts a spec to the options of a node-local network.
fn local_config(spec: NetworkSpec) -> Result<LocalConfig> {
    if spec.ingress {
        let message = "Ingress network can only be global in scope";
        return Err(Error::new(StatusCode::FORBIDDEN, message));
    }
    validate_options(&spec.driver_opts)?;
    let annotations = spec.annotations.unwrap_or_default();
    let mut local = LocalConfig {
        name: annotations.name,
        is_internal: spec.internal,
        has_ipv6: spec.ipv6,
        ..LocalConfig::default()
    };
    let mut reserved = BTreeMap::new();
    for config in &spec.ipam {
        if let Ok(subnet) = config.subnet.parse::<Ipv6Net>() {
            local.subnet6 = Some(subnet);
            continue;
        }
        if local.subnet.is_some() {
            return Err(Error::unsupported("a second IPv4 subnet"));
        }
        local.subnet = parse_address(&config.subnet, "subnet")?;
        local.gateway = parse_address(&config.gateway, "gateway")?;
        local.range = parse_address(&config.ip_range, "ip range")?;
        for text in config.reserved.values() {
            local.reserved.extend(parse_address::<Ipv4Addr>(text, "auxiliary address")?);
        }
        reserved.clone_from(&config.reserved);
    }
    local.request = json!({
        "Labels": annotations.labels,
        "Options": spec.driver_opts,
        "Attachable": spec.attachable,
        "Reserved": reserved,
    });
    Ok(local)
}

/// Accepts bridge driver options only if their value matches the daemon's fixed behavior, because any other value would
/// be silently ignored.
fn validate_options(options: &BTreeMap<String, String>) -> Result<()> {
    for (key, value) in options {
        let Some(name) = key.strip_prefix("com.docker.network.") else { continue };
        let is_supported = match name {
            "bridge.enable_icc" | "bridge.enable_ip_masquerade" => value != "false",
            "bridge.host_binding_ipv4" => value == "0.0.0.0",
            "bridge.default_bridge" | "bridge.gateway_mode_ipv4" => {
                value == "false" || value == "nat"
            }
            _ => false,
        };
        if !is_supported {
            return Err(Error::unsupported(&format!("network option {key}={value}")));
        }
    }
    Ok(())
}

/// Parses an address or subnet. An empty string means unset.
fn parse_address<T: FromStr>(text: &str, field: &str) -> Result<Option<T>> {
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = |_| Error::invalid(format!("invalid {field} {text}"));
    text.parse().map(Some).map_err(invalid)
}

fn parse_ipam(ipam: Ipam) -> Result<Vec<IpamConfig>> {
    let is_default_driver = matches!(ipam.driver.as_str(), "" | "default");
    reject_unsupported(&format!("IPAM.Driver {}", ipam.driver), !is_default_driver)?;
    reject_unsupported("IPAM.Options", ipam.options.is_some_and(|options| !options.is_empty()))?;
    let convert = |config: network::IpamConfig| IpamConfig {
        subnet: config.subnet,
        ip_range: config.ip_range,
        gateway: config.gateway,
        reserved: config.auxiliary_addresses,
    };
    Ok(ipam.config.into_iter().flatten().map(convert).collect())
}

fn reject_unsupported(feature: &str, is_used: bool) -> Result<()> {
    if is_used { Err(Error::unsupported(feature)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Result<NetworkSpec> {
        match super::parse(serde_json::from_str(json).unwrap())? {
            ScopedSpec::Swarm(spec) => Ok(spec),
            ScopedSpec::Local(local) => panic!("{local:?}"),
        }
    }

    #[test]
    fn overlay_network_is_swarm_scoped() {
        let spec = parse(
            r#"{"Name":"net","Driver":"overlay","Attachable":true,"Options":{"encrypted":""},
                "CheckDuplicate":true,"EnableIPv4":true,"IPAM":{"Driver":"default","Config":[
                {"Subnet":"10.1.0.0/24","AuxiliaryAddresses":{"router":"10.1.0.2"}}]}}"#,
        );
        let spec = spec.unwrap();
        assert!(spec.attachable && spec.driver_opts.contains_key("encrypted"));
        assert_eq!(spec.ipam[0].reserved["router"], "10.1.0.2");
        assert_eq!(parse(r#"{"Name":"net","Scope":"swarm"}"#).unwrap().driver, "bridge");
    }

    #[test]
    fn bridge_network_is_node_local() {
        let body = r#"{"Name":"net","Labels":{"a":"b"},"IPAM":{"Config":[{"Subnet":"192.0.2.0/24",
                       "Gateway":"192.0.2.9"},{"Subnet":"fd00::/64"}]}}"#;
        let local = match super::parse(serde_json::from_str(body).unwrap()).unwrap() {
            ScopedSpec::Local(local) => local,
            ScopedSpec::Swarm(spec) => panic!("{spec:?}"),
        };
        assert_eq!(local.subnet.unwrap().to_string(), "192.0.2.0/24");
        assert_eq!(local.gateway.unwrap().to_string(), "192.0.2.9");
        assert_eq!(local.request["Labels"]["a"], "b");
        assert!(local.subnet6.is_some());
    }

    #[test]
    fn rejects_unsupported_and_invalid_networks() {
        for (body, status) in [
            (r#"{"Name":"net","Driver":"macvlan","Scope":"local"}"#, 501),
            (r#"{"Name":"net","Driver":"overlay","Scope":"local"}"#, 403),
            (r#"{"Name":"net","Driver":"host"}"#, 403),
            (r#"{"Name":"host","Driver":"overlay"}"#, 409),
            (r#"{"Name":"net","Driver":"weave"}"#, 404),
            (r#"{"Name":"net","Driver":"overlay","ConfigOnly":true}"#, 501),
            (r#"{"Name":"net","Driver":"overlay","ConfigFrom":{"Network":"x"}}"#, 501),
        ] {
            assert_eq!(parse(body).unwrap_err().status, status, "{body}");
        }
    }
}
