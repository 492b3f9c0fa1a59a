//! `swarmctl lab cut`, `heal`, `partition` and `renumber`.

use anyhow::Result;
use clap::Args;

use crate::commands::lab::NameFlag;
use crate::output;

#[derive(Args, Debug)]
pub struct CutFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Hosts to disconnect
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl CutFlags {
    /// Disconnects the hosts from the network.
    pub async fn run(self) -> Result<()> {
        let nodes = self.nodes;
        self.lab
            .with_lab(move |lab| Ok(nodes.iter().try_for_each(|node| lab.disconnect(node))?))
            .await
    }
}

#[derive(Args, Debug)]
pub struct HealFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Hosts to heal (default: all)
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

impl HealFlags {
    /// Heals the faults of the hosts and reconnects them.
    pub async fn run(self) -> Result<()> {
        let nodes = self.nodes;
        self.lab
            .with_lab(move |lab| {
                if nodes.is_empty() {
                    return Ok(lab.heal_all()?);
                }
                lab.heal_hosts(&nodes)?;
                Ok(nodes.iter().try_for_each(|node| lab.reconnect(node))?)
            })
            .await
    }
}

#[derive(Args, Debug)]
pub struct PartitionFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Comma-separated group of hosts (e.g., m1,m2); unlisted hosts form an additional group
    #[arg(value_name = "NODE,NODE", required = true)]
    groups: Vec<String>,
}

impl PartitionFlags {
    /// Partitions the network.
    pub async fn run(self) -> Result<()> {
        let groups: Vec<Vec<String>> = self.groups.iter().map(|group| parse_group(group)).collect();
        self.lab.with_lab(move |lab| Ok(lab.partition(&groups)?)).await
    }
}

#[derive(Args, Debug)]
pub struct RenumberFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Change the private address of a host behind a router, instead of its public address
    #[arg(long)]
    private: bool,
    /// Host name
    #[arg(value_name = "NODE")]
    node: String,
}

impl RenumberFlags {
    /// Changes the address and prints the new one.
    pub async fn run(self) -> Result<()> {
        let Self { lab, private, node } = self;
        let address = lab
            .with_lab(move |lab| {
                Ok(if private { lab.renumber_private(&node)? } else { lab.renumber(&node)? })
            })
            .await?;
        Ok(output::line(address)?)
    }
}

fn parse_group(group: &str) -> Vec<String> {
    group.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_comma_separated_group() {
        assert_eq!(parse_group("m1, m2,"), ["m1", "m2"]);
    }
}
