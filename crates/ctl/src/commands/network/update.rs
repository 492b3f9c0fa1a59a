//! `swarmctl network update`.

use anyhow::{Context, Result, bail};
use clap::Args;
use ipnet::{IpNet, Ipv4Net};
use swarm_api::{IpamConfig, Network, NetworkSpec};

use crate::client::Client;
use crate::input::labels;
use crate::output;

#[derive(Args, Debug, Default)]
pub struct UpdateFlags {
    /// Expand a subnet to a larger one that contains it, preserving assigned addresses (repeatable)
    #[arg(long, value_name = "CIDR")]
    subnet: Vec<Ipv4Net>,
    /// Add a subnet (repeatable)
    #[arg(long, value_name = "CIDR")]
    add_subnet: Vec<Ipv4Net>,
    /// Set a label (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a label (repeatable)
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Network name or ID
    #[arg(value_name = "NETWORK")]
    network: String,
}

impl UpdateFlags {
    fn has_changes(&self) -> bool {
        let label_changes = self.label_add.len() + self.label_rm.len();
        label_changes + self.subnet.len() + self.add_subnet.len() > 0
    }

    /// Returns the network's spec with the changes applied.
    fn updated_spec(&self, network: &Network) -> Result<NetworkSpec> {
        let mut spec = network.spec.clone().context("the network has no spec")?;
        let annotations = spec.annotations.get_or_insert_default();
        for key in &self.label_rm {
            if annotations.labels.remove(key).is_none() {
                bail!("key {key} doesn't exist in network's labels");
            }
        }
        annotations.labels.extend(labels::parse(&self.label_add)?);

        if self.subnet.is_empty() && self.add_subnet.is_empty() {
            return Ok(spec);
        }

        spec.ipam = current_ipam(network, spec.ipam);
        for subnet in &self.subnet {
            expand_subnet(&mut spec.ipam, *subnet)?;
        }
        for subnet in &self.add_subnet {
            spec.ipam.push(IpamConfig { subnet: subnet.to_string(), ..IpamConfig::default() });
        }
        Ok(spec)
    }

    /// Updates the network, retrying on conflicts.
    pub async fn run(self, client: &Client) -> Result<()> {
        if !self.has_changes() {
            bail!(
                "no changes specified: at least one flag is required (see 'swarmctl network \
                 update --help')"
            );
        }

        let update = client.update_network(&self.network, |network| self.updated_spec(network));
        for warning in update.await.map_err(|error| client.convert_error(error))? {
            output::warning(warning);
        }
        Ok(output::line(self.network)?)
    }
}

/// Returns the current IPAM configuration, including automatically allocated subnets so that they
/// are preserved.
fn current_ipam(network: &Network, configured: Vec<IpamConfig>) -> Vec<IpamConfig> {
    if !network.configured_subnets().is_empty() || network.subnet.is_empty() {
        return configured;
    }

    let mut ipam = vec![IpamConfig {
        subnet: network.subnet.clone(),
        gateway: network.gateway.clone(),
        ..IpamConfig::default()
    }];
    for subnet in &network.extra_subnets {
        ipam.push(IpamConfig { subnet: subnet.clone(), ..IpamConfig::default() });
    }
    ipam.extend(configured);
    ipam
}

/// Replaces the existing subnet that `larger` contains.
fn expand_subnet(ipam: &mut [IpamConfig], larger: Ipv4Net) -> Result<()> {
    for config in ipam.iter_mut() {
        if config.subnet.parse::<Ipv4Net>().is_ok_and(|subnet| larger.contains(&subnet)) {
            config.subnet = larger.to_string();
            return Ok(());
        }
    }

    let existing: Vec<&str> = ipam
        .iter()
        .map(|config| config.subnet.as_str())
        .filter(|subnet| matches!(subnet.parse(), Ok(IpNet::V4(_))))
        .collect();
    bail!(
        "subnet {larger} contains none of the network's subnets ({}): use --add-subnet to add it",
        existing.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network() -> Network {
        Network {
            spec: Some(NetworkSpec::default()),
            subnet: "10.0.16.0/20".into(),
            gateway: "10.0.16.1".into(),
            ..Network::default()
        }
    }

    fn subnets(flags: &UpdateFlags) -> Vec<String> {
        let spec = flags.updated_spec(&network()).unwrap();
        spec.ipam.into_iter().map(|c| c.subnet).collect()
    }

    #[test]
    fn expansion_preserves_allocated_subnet() {
        let extra = UpdateFlags {
            add_subnet: vec!["10.200.0.0/16".parse().unwrap()],
            ..UpdateFlags::default()
        };
        assert_eq!(subnets(&extra), ["10.0.16.0/20", "10.200.0.0/16"]);
        let larger =
            UpdateFlags { subnet: vec!["10.0.0.0/16".parse().unwrap()], ..UpdateFlags::default() };
        assert_eq!(subnets(&larger), ["10.0.0.0/16"]);
        let spec = larger.updated_spec(&network()).unwrap();
        assert_eq!(spec.ipam[0].gateway, "10.0.16.1");
    }

    #[test]
    fn preserves_automatically_added_subnets() {
        let grown = Network { extra_subnets: vec!["10.0.32.0/20".into()], ..network() };
        let flags = UpdateFlags {
            add_subnet: vec!["10.200.0.0/16".parse().unwrap()],
            ..UpdateFlags::default()
        };
        let spec = flags.updated_spec(&grown).unwrap();
        let subnets: Vec<&str> = spec.ipam.iter().map(|config| config.subnet.as_str()).collect();
        assert_eq!(subnets, ["10.0.16.0/20", "10.0.32.0/20", "10.200.0.0/16"]);
    }

    #[test]
    fn rejects_unrelated_subnet_with_hint() {
        let flags =
            UpdateFlags { subnet: vec!["10.9.0.0/16".parse().unwrap()], ..UpdateFlags::default() };
        let error = flags.updated_spec(&network()).unwrap_err().to_string();
        assert!(error.contains("10.0.16.0/20") && error.contains("--add-subnet"), "{error}");
    }
}
