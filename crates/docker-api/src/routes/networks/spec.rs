//! Parses network create requests. A network is node-local unless its driver or scope selects swarm scope.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::str::FromStr;

use axum::http::StatusCode;
use ipnet::Ipv6Net;
use serde_json::json;
use swarm_api::name::is_predefined_network;
use swarm_api::{IpamConfig, NetworkSpec};
use swarm_sandbox::network::NetworkOptions as LocalConfig;

use crate::error::{Error, Result};
use crate::fields::Fields;

/// A network create request, by scope.
#[derive(Debug)]
pub enum ScopedSpec {
    Swarm(NetworkSpec),
    /// A node-local network for standalone containers.
    Local(LocalConfig),
}

/// Parses the body of `/networks/create`.
pub fn parse(mut body: Fields) -> Result<ScopedSpec> {
    let annotations = body.annotations()?;
    let forbidden = |message: String| Err(Error::new(StatusCode::FORBIDDEN, message));
    if is_predefined_network(&annotations.name) {
        let message = format!("network with name {} already exists", annotations.name);
        return Err(Error::new(StatusCode::CONFLICT, message));
    }
    let driver = match body.string("Driver")? {
        driver if driver.is_empty() => "bridge".to_owned(),
        driver => driver,
    };
    let scope = body.string("Scope")?;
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
    if body.has("EnableIPv4") && !body.flag("EnableIPv4")? {
        return Err(Error::unsupported("EnableIPv4: false"));
    }
    body.reject_if_set("ConfigOnly")?;
    body.object("ConfigFrom")?.reject_if_set("Network")?;
    let is_local = scope != "swarm" && driver == "bridge";
    let spec = NetworkSpec {
        annotations: Some(annotations),
        driver,
        driver_opts: body.string_map("Options")?,
        internal: body.flag("Internal")?,
        attachable: body.flag("Attachable")?,
        ingress: body.flag("Ingress")?,
        ipv6: body.flag("EnableIPv6")?,
        ipam: parse_ipam(body.object("IPAM")?)?,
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

fn parse_ipam(mut ipam: Fields) -> Result<Vec<IpamConfig>> {
    let driver = ipam.string("Driver")?;
    if !matches!(driver.as_str(), "" | "default") {
        return Err(Error::unsupported(&format!("IPAM.Driver {driver}")));
    }
    ipam.reject_if_set("Options")?;
    let config = |mut config: Fields| {
        Ok(IpamConfig {
            subnet: config.string("Subnet")?,
            ip_range: config.string("IPRange")?,
            gateway: config.string("Gateway")?,
            reserved: config.string_map("AuxiliaryAddresses")?,
        })
    };
    ipam.objects("Config")?.into_iter().map(config).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Result<NetworkSpec> {
        match super::parse(Fields::parse(json.as_bytes()).unwrap())? {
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
        let local = match super::parse(Fields::parse(body.as_bytes()).unwrap()).unwrap() {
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
