//! Flags for node-local networks, with the names and syntax of dockerd.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::Ipv4Net;
use swarm_overlay_net::MTU_RANGE;
use swarm_sandbox::network::{AddressPool, BridgeOptions, NetworkDefaults};
use swarm_sandbox::{DnsOverrides, SandboxError};

/// Settings of the node-local networks.
#[derive(Debug, clap::Args)]
pub struct NetworkArgs {
    /// Gateway address and prefix length of the default bridge network, such as 10.200.0.1/16
    #[arg(long, value_name = "CIDR")]
    bip: Option<Ipv4Net>,
    /// MTU of the default bridge network (default: the smaller MTU of the data path and the default
    /// route)
    #[arg(long, value_name = "BYTES", value_parser = parse_mtu)]
    mtu: Option<u32>,
    /// Address pool for node-local networks (format: base=CIDR,size=LENGTH; repeatable)
    #[arg(long, value_name = "POOL")]
    default_address_pool: Vec<AddressPool>,
    /// Default driver option for new bridge networks (repeatable)
    #[arg(long, value_name = "bridge=KEY=VALUE", value_parser = parse_driver_option)]
    default_network_opt: Vec<(String, String)>,
    /// Address that "host-gateway" resolves to in extra hosts entries
    #[arg(long, value_name = "IP")]
    host_gateway_ip: Option<IpAddr>,
    /// Default DNS server for containers (default: the host's servers; repeatable)
    #[arg(long, value_name = "IP")]
    dns: Vec<IpAddr>,
    /// Default DNS search domain for containers, or "." for none (default: the host's domains;
    /// repeatable)
    #[arg(long, value_name = "DOMAIN", value_parser = parse_resolver_word)]
    dns_search: Vec<String>,
    /// Default resolver option for containers (default: the host's options; repeatable)
    #[arg(long, value_name = "OPTION", value_parser = parse_resolver_word)]
    dns_opt: Vec<String>,
    /// Add rules that accept container traffic to the host's firewall (iptables, nftables, ufw or
    /// firewalld), and apply its rules for incoming connections to published ports
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "true")]
    #[arg(default_missing_value = "true", action = clap::ArgAction::Set, value_name = "BOOL")]
    pub iptables: bool,
    /// Shorten the way of packets between containers with BPF programs, where the kernel and the
    /// host's network allow it
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "true")]
    #[arg(default_missing_value = "true", action = clap::ArgAction::Set, value_name = "BOOL")]
    pub fast_path: bool,
}

impl NetworkArgs {
    /// Returns the DNS settings that replace those of the host.
    pub fn dns(&self) -> DnsOverrides {
        DnsOverrides {
            nameservers: self.dns.iter().map(IpAddr::to_string).collect(),
            search: self.dns_search.clone(),
            options: self.dns_opt.clone(),
        }
    }

    /// Converts the flags.
    pub fn defaults(&self) -> NetworkDefaults {
        NetworkDefaults {
            bridge_address: self.bip,
            bridge_mtu: self.mtu,
            address_pools: self.default_address_pool.clone(),
            driver_options: self.default_network_opt.iter().cloned().collect(),
            host_gateway: self.host_gateway_ip,
        }
    }
}

/// Error returned for an invalid value of a network flag.
#[derive(Debug, thiserror::Error)]
enum NetworkArgError {
    #[error("expected ASCII text without spaces, got {0:?}")]
    ResolverWord(String),
    #[error("expected {} to {}", MTU_RANGE.start(), MTU_RANGE.end())]
    Mtu,
    #[error("expected bridge=KEY=VALUE")]
    OptionSyntax,
    #[error(transparent)]
    OptionValue(#[from] SandboxError),
}

/// Parses a field of resolv.conf(5).
fn parse_resolver_word(text: &str) -> Result<String, NetworkArgError> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(NetworkArgError::ResolverWord(text.to_owned()));
    }
    Ok(text.to_owned())
}

fn parse_mtu(text: &str) -> Result<u32, NetworkArgError> {
    match text.parse() {
        Ok(mtu) if MTU_RANGE.contains(&mtu) => Ok(mtu),
        _ => Err(NetworkArgError::Mtu),
    }
}

/// Parses `bridge=KEY=VALUE`, and checks that the bridge driver accepts the option.
fn parse_driver_option(text: &str) -> Result<(String, String), NetworkArgError> {
    let option = text.strip_prefix("bridge=").ok_or(NetworkArgError::OptionSyntax)?;
    let (key, value) = option.split_once('=').ok_or(NetworkArgError::OptionSyntax)?;

    BridgeOptions::parse(&BTreeMap::from([(key.to_owned(), value.to_owned())]))?;
    Ok((key.to_owned(), value.to_owned()))
}
