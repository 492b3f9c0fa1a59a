//! Parses network create requests. A network is node-local unless its driver or scope selects swarm
//! scope.

use std::net::Ipv4Addr;
use std::str::FromStr;

use axum::http::StatusCode;
use ipnet::{Ipv4Net, Ipv6Net};
use swarm_api::network::subnet::MAX_IPV6_PREFIX_LEN;
use swarm_api::{Annotations, IpamConfig, NetworkSpec};
use swarm_docker_types::network::{Ipam, NetworkCreate};
use swarm_sandbox::network::{ExtraSubnet, NetworkOptions as LocalConfig, NetworkRequest};

use crate::error::{Error, Result};

/// A network create request, by scope.
#[derive(Debug)]
pub enum ScopedSpec {
    Swarm(NetworkSpec),
    /// A node-local network for standalone containers.
    Local(LocalConfig),
    /// A node-local configuration from which other networks are created.
    ConfigOnly(LocalConfig),
}

/// Validates a request and determines its scope. `config` is the config-only network that the
/// request refers to, if this node has it.
pub fn parse(request: NetworkCreate, config: Option<NetworkSpec>) -> Result<ScopedSpec> {
    let driver = if request.driver.is_empty() { "bridge".to_owned() } else { request.driver };
    let is_local = request.config_only || is_local_scope(&driver, &request.scope)?;
    if request.enable_ipv4 == Some(false) {
        return Err(match (is_local, request.enable_ipv6) {
            (false, _) => Error::invalid("IPv4 cannot be disabled in a Swarm scoped network"),
            (true, false) => Error::invalid("IPv4 or IPv6 must be enabled"),
            (true, true) => Error::unsupported("EnableIPv4: false"),
        });
    }

    let mut spec = NetworkSpec {
        annotations: Some(Annotations { name: request.name, labels: request.labels }),
        driver,
        driver_opts: request.options,
        internal: request.internal,
        attachable: request.attachable,
        ingress: request.ingress,
        ipv6: request.enable_ipv6,
        ipam_options: request.ipam.options.clone().unwrap_or_default(),
        ipam: parse_ipam(request.ipam)?,
        config_from: request.config_from.network,
    };

    if request.config_only {
        if !spec.config_from.is_empty() {
            return Err(forbidden(
                "a configuration network cannot depend on another configuration network",
            ));
        }
        if spec.ingress || spec.internal || spec.attachable || !request.scope.is_empty() {
            return Err(forbidden(
                "configuration network can only contain network specific fields: ingress, \
                 internal, attachable and scope are not supported",
            ));
        }
        return local_config(spec).map(ScopedSpec::ConfigOnly);
    }

    if !spec.config_from.is_empty() {
        reject_own_config(&spec)?;
        if is_local || !spec.is_configured_per_node() {
            let name = &spec.config_from;
            let missing =
                Error::not_found(format!("configuration network \"{name}\" does not exist"));
            spec = apply_config(spec, config.ok_or(missing)?);
        } else if let Some(annotations) = config.and_then(|config| config.annotations) {
            // Other nodes know their configuration only by name.
            spec.config_from = annotations.name;
        }
    }

    if is_local { local_config(spec).map(ScopedSpec::Local) } else { Ok(ScopedSpec::Swarm(spec)) }
}

fn forbidden(message: impl Into<String>) -> Error {
    Error::new(StatusCode::FORBIDDEN, message)
}

/// Returns whether the network is node-local. Fails if the driver does not support the scope.
fn is_local_scope(driver: &str, scope: &str) -> Result<bool> {
    match (driver, scope) {
        ("overlay", "" | "swarm") | ("bridge" | "macvlan" | "ipvlan", "swarm") => Ok(false),
        ("overlay", _) => Err(forbidden("cannot downgrade network scope for overlay networks")),
        ("bridge" | "macvlan" | "ipvlan", "" | "local") => Ok(true),
        ("bridge" | "macvlan" | "ipvlan", _) => {
            Err(Error::invalid(format!("invalid scope {scope}: expected local or swarm")))
        }
        ("host" | "null", _) => {
            Err(forbidden(format!("only one instance of \"{driver}\" network is allowed")))
        }
        _ => Err(Error::not_found(format!("plugin \"{driver}\" not found"))),
    }
}

/// Rejects the settings that a config-only network provides.
fn reject_own_config(spec: &NetworkSpec) -> Result<()> {
    let suffix = "not supported if the network depends on a configuration network";
    if spec.ipv6 || !spec.ipam.is_empty() || !spec.ipam_options.is_empty() {
        return Err(forbidden(format!("user specified configurations are {suffix}")));
    }
    if !spec.driver_opts.is_empty() {
        return Err(forbidden(format!("network driver options are {suffix}")));
    }
    Ok(())
}

/// Copies the addresses, options and labels of a config-only network into `spec`.
fn apply_config(spec: NetworkSpec, config: NetworkSpec) -> NetworkSpec {
    let Annotations { name: config_from, mut labels } = config.annotations.unwrap_or_default();
    let own = spec.annotations.unwrap_or_default();
    labels.extend(own.labels);
    NetworkSpec {
        annotations: Some(Annotations { name: own.name, labels }),
        driver_opts: config.driver_opts,
        ipv6: config.ipv6,
        ipam: config.ipam,
        ipam_options: config.ipam_options,
        config_from,
        ..spec
    }
}

/// Converts a spec to the options of a node-local network.
fn local_config(spec: NetworkSpec) -> Result<LocalConfig> {
    if spec.ingress {
        return Err(forbidden("Ingress network can only be global in scope"));
    }

    let annotations = spec.annotations.unwrap_or_default();
    let mut local = LocalConfig {
        name: annotations.name,
        driver: spec.driver,
        is_internal: spec.internal,
        has_ipv6: spec.ipv6,
        request: NetworkRequest {
            labels: annotations.labels,
            options: spec.driver_opts,
            attachable: spec.attachable,
            ipam_options: spec.ipam_options,
            config_from: spec.config_from,
            ..NetworkRequest::default()
        },
        ..LocalConfig::default()
    };

    for config in spec.ipam {
        if !config.subnet.is_empty() {
            local.request.subnets.insert(config.subnet.clone(), config.gateway.clone());
        }

        if let Ok(subnet) = config.subnet.parse::<Ipv6Net>() {
            local.request.range6.clone_from(&config.ip_range);

            // As in Docker, an IPv6 subnet is unused unless IPv6 is enabled.
            if !local.has_ipv6 {
                continue;
            }
            validate_ipv6_ranges(subnet, &config)?;
            if local.subnet6.replace(subnet).is_some() {
                return Err(Error::unsupported("a second IPv6 subnet"));
            }
            local.gateway6 = parse_address(&config.gateway, "gateway")?;
            continue;
        }

        if local.subnet.is_some() {
            local.extra_subnets.push(extra_subnet(&config)?);
            continue;
        }

        local.subnet = parse_subnet(&config.subnet)?;
        local.gateway = parse_address(&config.gateway, "gateway")?;
        local.range = parse_address(&config.ip_range, "ip range")?;
        for text in config.reserved.values() {
            local.reserved.extend(parse_address::<Ipv4Addr>(text, "auxiliary address")?);
        }
        local.request.reserved = config.reserved;
    }

    Ok(local)
}

/// Rejects the settings that would not apply. A container's IPv6 address is derived from its IPv4
/// address, so it is always in the first /96 of `subnet`.
fn validate_ipv6_ranges(subnet: Ipv6Net, config: &IpamConfig) -> Result<()> {
    if !config.reserved.is_empty() {
        return Err(Error::invalid(format!(
            "subnet {subnet} cannot have auxiliary addresses, because IPv6 addresses are derived \
             from IPv4 addresses: set them on the IPv4 subnet"
        )));
    }

    let derived = Ipv6Net::new_assert(subnet.network(), MAX_IPV6_PREFIX_LEN);
    match parse_address::<Ipv6Net>(&config.ip_range, "ip range")? {
        Some(range) if !subnet.contains(&range) => {
            Err(Error::invalid(format!("no matching subnet for range {range}")))
        }
        Some(range) if !range.contains(&derived) => Err(Error::invalid(format!(
            "ip-range {range} does not contain {derived}, where containers get their IPv6 \
             addresses: widen or remove the range"
        ))),
        _ => Ok(()),
    }
}

fn extra_subnet(config: &IpamConfig) -> Result<ExtraSubnet> {
    let Some(subnet) = parse_subnet(&config.subnet)? else {
        return Err(Error::invalid("every ip-range or gateway must have a corresponding subnet"));
    };
    let mut extra = ExtraSubnet {
        subnet,
        gateway: parse_address(&config.gateway, "gateway")?,
        range: parse_address(&config.ip_range, "ip range")?,
        reserved: Default::default(),
    };

    for (name, text) in &config.reserved {
        if let Some(address) = parse_address::<Ipv4Addr>(text, "auxiliary address")? {
            extra.reserved.insert(name.clone(), address);
        }
    }
    Ok(extra)
}

fn parse_subnet(text: &str) -> Result<Option<Ipv4Net>> {
    match parse_address::<Ipv4Net>(text, "subnet")? {
        Some(subnet) if subnet != subnet.trunc() => {
            let expected = subnet.trunc();
            Err(Error::invalid(format!("invalid subnet {subnet}: it should be {expected}")))
        }
        subnet => Ok(subnet),
    }
}

/// Parses an address or subnet. An empty string means unset.
fn parse_address<T: FromStr>(text: &str, field: &str) -> Result<Option<T>> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| Error::invalid(format!("invalid {field} {text}")))
}

fn parse_ipam(ipam: Ipam) -> Result<Vec<IpamConfig>> {
    if !matches!(ipam.driver.as_str(), "" | "default") {
        return Err(Error::unsupported(&format!("IPAM.Driver {}", ipam.driver)));
    }

    let configs = ipam.config.into_iter().flatten().map(|config| IpamConfig {
        subnet: config.subnet,
        ip_range: config.ip_range,
        gateway: config.gateway,
        reserved: config.auxiliary_addresses,
    });
    Ok(configs.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarm_api::Network;
    use swarm_docker_types::network::NetworkInspect;

    use super::*;

    fn parse(json: &str) -> Result<NetworkSpec> {
        match super::parse(serde_json::from_str(json).unwrap(), None)? {
            ScopedSpec::Swarm(spec) => Ok(spec),
            other => panic!("{other:?}"),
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
        let local = match super::parse(serde_json::from_str(body).unwrap(), None).unwrap() {
            ScopedSpec::Local(local) => local,
            other => panic!("{other:?}"),
        };
        assert_eq!(local.subnet.unwrap().to_string(), "192.0.2.0/24");
        assert_eq!(local.gateway.unwrap().to_string(), "192.0.2.9");
        assert_eq!(local.request.labels["a"], "b");
        assert_eq!(local.subnet6, None, "IPv6 is not enabled");
    }

    #[test]
    fn local_network_reads_back_its_subnets() {
        let ipv6 = json!({"Subnet": "fd00:0557::/64", "IPRange": "fd00:557::0/96"});
        let config = json!([{"Subnet": "192.0.2.0/24"}, ipv6]);
        for has_ipv6 in [false, true] {
            let body = json!({"EnableIPv6": has_ipv6, "IPAM": {"Config": config}});
            let parsed = super::parse(serde_json::from_value(body).unwrap(), None).unwrap();
            let ScopedSpec::Local(mut local) = parsed else { panic!("{parsed:?}") };
            local.gateway = "192.0.2.1".parse().ok();

            let spec = crate::routes::networks::local::to_spec(&local, "bridge");
            let read: Vec<_> = spec.ipam.iter().map(|c| (&*c.subnet, &*c.gateway)).collect();
            assert_eq!(read, [("192.0.2.0/24", ""), ("fd00:0557::/64", "")]);
            assert_eq!(spec.ipam[1].ip_range, "fd00:557::0/96");
            assert_eq!(spec.ipv6, has_ipv6);
        }
    }

    /// Returns the response to `inspect` for a network without allocated addresses.
    fn read_back(request: &Value) -> Value {
        let parsed = super::parse(serde_json::from_value(request.clone()).unwrap(), None);
        let (id, spec) = match parsed.unwrap() {
            ScopedSpec::Swarm(spec) => ("n1".to_owned(), spec),
            ScopedSpec::Local(local) | ScopedSpec::ConfigOnly(local) => {
                ("0".repeat(64), crate::routes::networks::local::to_spec(&local, &local.driver))
            }
        };
        json!(NetworkInspect::from(&Network { id, spec: Some(spec), ..Network::default() }))
    }

    #[test]
    fn fields_read_back_as_absent_zero_and_another_value() {
        let mtu = json!({"com.docker.network.driver.mtu": "1400"});
        for driver in ["bridge", "overlay"] {
            for (key, zero, other) in [
                ("Attachable", json!(false), json!(true)),
                ("EnableIPv6", json!(false), json!(true)),
                ("Internal", json!(false), json!(true)),
                ("Labels", json!({}), json!({"a": ""})),
                ("Options", json!({}), mtu.clone()),
            ] {
                let mut request = json!({"Name": "net", "Driver": driver});
                assert_eq!(read_back(&request)[key], zero, "{request}");

                for value in [zero, other] {
                    request[key] = value;
                    let response = read_back(&request);
                    assert_eq!(response[key], request[key], "{request}");
                    assert_eq!(response["Driver"], driver);
                }
            }
        }
    }

    #[test]
    fn rejects_unsupported_and_invalid_networks() {
        for (body, status) in [
            (r#"{"Name":"net","Driver":"macvlan","Scope":"global"}"#, 400),
            (r#"{"Name":"net","Driver":"ipvlan","ConfigFrom":{"Network":"absent"}}"#, 404),
            (r#"{"Name":"net","Driver":"overlay","Scope":"local"}"#, 403),
            (r#"{"Name":"net","Driver":"host"}"#, 403),
            (
                r#"{"EnableIPv6":true,"IPAM":{"Config":[{"Subnet":"fd00::/64","IPRange":"fd00::/112"}]}}"#,
                400,
            ),
            (r#"{"Name":"net","Driver":"weave"}"#, 404),
            (r#"{"Name":"net","Internal":true,"ConfigOnly":true}"#, 403),
            (r#"{"Name":"net","Driver":"overlay","EnableIPv4":false}"#, 400),
        ] {
            assert_eq!(parse(body).unwrap_err().status, status, "{body}");
        }
    }
}
