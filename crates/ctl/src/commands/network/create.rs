//! `swarmctl network create`.

use anyhow::{Result, anyhow, bail};
use clap::Args;
use ipnet::IpNet;
use swarm_docker_types::network::{ConfigReference, Ipam, IpamConfig, NetworkCreate};
use swarm_docker_types::non_empty;

use super::NodeFlag;
use crate::client::Client;
use crate::error::reject_unsupported;
use crate::input::labels;
use crate::output;

const OVERLAY: &str = "overlay";
const MACVLAN: &str = "macvlan";
const IPVLAN: &str = "ipvlan";

#[derive(Args, Debug, Default)]
pub struct CreateFlags {
    /// Network driver: "overlay" (spans all nodes), "bridge" (local to a node), or "macvlan" or
    /// "ipvlan" (use the host interface from --opt parent=LINK)
    #[arg(short, long, default_value = OVERLAY)]
    driver: String,
    /// Set a driver-specific option (e.g., mtu=1400; encrypted=false disables encryption between
    /// nodes; repeatable)
    #[arg(short, long, value_name = "KEY=VALUE")]
    opt: Vec<String>,
    /// Set a network label (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Isolate the network from external traffic
    #[arg(long)]
    internal: bool,
    /// Allow standalone containers and 'network connect' on a swarm-scoped network
    #[arg(long)]
    attachable: bool,
    /// Create the routing-mesh network for published ports
    #[arg(long)]
    ingress: bool,
    /// Enable IPv6, with an automatically allocated subnet unless --subnet specifies one
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    ipv6: Option<bool>,
    /// Subnet in CIDR format (repeatable; the first subnet contains the gateway)
    #[arg(long, value_name = "CIDR")]
    subnet: Vec<String>,
    /// Allocate addresses from a sub-range of a subnet (repeatable)
    #[arg(long, value_name = "CIDR")]
    ip_range: Vec<String>,
    /// Gateway for a subnet (repeatable)
    #[arg(long, value_name = "IP")]
    gateway: Vec<String>,
    /// Reserve an auxiliary address in a subnet (repeatable)
    #[arg(long, value_name = "NAME=IP")]
    aux_address: Vec<String>,
    /// Network scope: "local" (one node; default for bridge) or "swarm" (usable by services;
    /// default for other drivers)
    #[arg(long, value_parser = ["local", "swarm"], hide_possible_values = true)]
    scope: Option<String>,
    #[command(flatten)]
    node: NodeFlag,
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "true")]
    #[arg(require_equals = true)]
    ipv4: Option<bool>,
    /// Create a configuration on one node for use with --config-from
    #[arg(long)]
    config_only: bool,
    /// Take the addresses and options from a config-only network; in swarm scope, each node uses
    /// its own
    #[arg(long, value_name = "NETWORK")]
    config_from: Option<String>,
    #[arg(long, hide = true)]
    ipam_driver: Option<String>,
    /// Set an IPAM driver option, which is stored but has no effect (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    ipam_opt: Vec<String>,
    /// Network name
    #[arg(value_name = "NETWORK")]
    name: String,
}

impl CreateFlags {
    fn validate(&self) -> Result<()> {
        reject_unsupported("--ipv4=false", self.ipv4 == Some(false))?;
        reject_unsupported(
            "--ipam-driver",
            self.ipam_driver.as_deref().is_some_and(|driver| driver != "default"),
        )
    }

    /// Builds the request from the flags.
    fn to_request(&self) -> Result<NetworkCreate> {
        self.validate()?;

        // Docker's default for these drivers is local scope, which services cannot use.
        let is_lan = [MACVLAN, IPVLAN].contains(&self.driver.as_str());
        let default_scope = if is_lan && !self.config_only { "swarm" } else { "" };

        Ok(NetworkCreate {
            name: self.name.clone(),
            driver: self.driver.clone(),
            scope: self.scope.as_deref().unwrap_or(default_scope).to_owned(),
            enable_ipv6: self.ipv6.unwrap_or(false),
            ipam: Ipam {
                config: Some(self.ipam_configs()?),
                options: non_empty(labels::parse(&self.ipam_opt)?),
                ..Ipam::default()
            },
            config_only: self.config_only,
            config_from: ConfigReference { network: self.config_from.clone().unwrap_or_default() },
            internal: self.internal,
            attachable: self.attachable,
            ingress: self.ingress,
            options: labels::parse(&self.opt)?,
            labels: labels::parse(&self.label)?,
            ..NetworkCreate::default()
        })
    }

    /// Builds the IPAM configuration, assigning ranges, gateways and reserved addresses to the
    /// subnet that contains them.
    fn ipam_configs(&self) -> Result<Vec<IpamConfig>> {
        let subnet_option_count = self.ip_range.len() + self.gateway.len() + self.aux_address.len();
        if subnet_option_count > 0 && self.subnet.is_empty() {
            bail!("every ip-range or gateway must have a corresponding subnet");
        }

        let mut subnets = Vec::new();
        for subnet in &self.subnet {
            let net: IpNet = subnet
                .parse()
                .map_err(|_| anyhow!("invalid subnet \"{subnet}\": expected CIDR notation"))?;
            subnets.push((net, IpamConfig { subnet: subnet.clone(), ..IpamConfig::default() }));
        }

        for range in &self.ip_range {
            let config = find_subnet(&mut subnets, "range", range)?;
            set_once("ranges", &mut config.ip_range, range, &config.subnet)?;
        }
        for gateway in &self.gateway {
            let config = find_subnet(&mut subnets, "gateway", gateway)?;
            set_once("gateways", &mut config.gateway, gateway, &config.subnet)?;
        }
        for (name, address) in labels::parse(&self.aux_address)? {
            let config = find_subnet(&mut subnets, "aux-address", &address)?;
            config.auxiliary_addresses.insert(name, address);
        }

        Ok(subnets.into_iter().map(|(_, config)| config).collect())
    }

    /// Creates the network and prints its ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        let created = self.node.engine(client).create_network(&self.to_request()?).await?;
        if !created.warning.is_empty() {
            output::warning(&created.warning);
        }
        Ok(output::line(created.id)?)
    }
}

/// Parses a CIDR or a single address.
fn parse_net(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<std::net::IpAddr>().ok().map(IpNet::from))
}

/// Returns the configuration of the subnet that contains `text`, a range or an address. `kind`
/// describes it in the error message.
fn find_subnet<'p>(
    subnets: &'p mut [(IpNet, IpamConfig)],
    kind: &str,
    text: &str,
) -> Result<&'p mut IpamConfig> {
    if let Some(range) = parse_net(text)
        && let Some((_, config)) = subnets.iter_mut().find(|(net, _)| net.contains(&range))
    {
        return Ok(config);
    }
    bail!("no matching subnet for {kind} \"{text}\"")
}

fn set_once(kind: &str, field: &mut String, value: &str, subnet: &str) -> Result<()> {
    if !field.is_empty() {
        bail!("cannot configure multiple {kind} ({field}, {value}) on the same subnet ({subnet})");
    }
    value.clone_into(field);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(change: impl FnOnce(&mut CreateFlags)) -> CreateFlags {
        let mut flags =
            CreateFlags { driver: OVERLAY.into(), name: "net".into(), ..Default::default() };
        change(&mut flags);
        flags
    }

    #[test]
    fn converts_flags_to_request() {
        let request = flags(|f| {
            f.subnet = vec!["10.1.0.0/24".into()];
            f.gateway = vec!["10.1.0.1".into()];
            f.opt = vec!["encrypted=false".into()];
        });
        let request = request.to_request().unwrap();
        assert_eq!(request.ipam.config.unwrap()[0].gateway, "10.1.0.1");
        assert_eq!(request.options["encrypted"], "false");
        let scope = |driver: &str| flags(|f| f.driver = driver.into()).to_request().unwrap().scope;
        assert_eq!([scope("bridge"), scope(MACVLAN)], ["", "swarm"]);
    }

    #[test]
    fn assigns_ranges_and_gateways_to_subnets() {
        let ipam = flags(|f| {
            f.subnet = vec!["10.1.0.0/24".into(), "fd00:1::/64".into(), "10.2.0.0/24".into()];
            f.gateway = vec!["fd00:1::9".into(), "10.1.0.9".into()];
            f.ip_range = vec!["10.2.0.128/25".into()];
            f.aux_address = vec!["router=10.1.0.2".into()];
        });
        let ipam = ipam.ipam_configs().unwrap();
        let gateways: Vec<&str> = ipam.iter().map(|c| c.gateway.as_str()).collect();
        assert_eq!(gateways, ["10.1.0.9", "fd00:1::9", ""]);
        assert_eq!(ipam[2].ip_range, "10.2.0.128/25");
        assert_eq!(ipam[0].auxiliary_addresses["router"], "10.1.0.2");
        let unmatched = flags(|f| {
            f.subnet = vec!["10.1.0.0/24".into()];
            f.gateway = vec!["10.9.0.1".into()];
        });
        let error = unmatched.ipam_configs().unwrap_err().to_string();
        assert_eq!(error, "no matching subnet for gateway \"10.9.0.1\"");
        let duplicate = flags(|f| {
            f.subnet = vec!["10.1.0.0/24".into()];
            f.gateway = vec!["10.1.0.1".into(), "10.1.0.2".into()];
        });
        let error = duplicate.ipam_configs().unwrap_err().to_string();
        assert!(error.starts_with("cannot configure multiple gateways (10.1.0.1, 10.1.0.2)"));
    }

    #[test]
    fn rejects_unsupported_options() {
        let cases = [
            (flags(|f| f.ipv4 = Some(false)), "--ipv4=false"),
            (flags(|f| f.gateway = vec!["1.1.1.1".into()]), "every ip-range or gateway"),
        ];
        for (flags, expected) in cases {
            let error = flags.to_request().unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
