//! `swarmctl lab cut`, `heal` and `partition`.

use anyhow::Result;
use clap::Args;

use super::NameFlag;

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
    /// Hosts to reconnect (default: reconnect all and remove any partition)
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

impl HealFlags {
    /// Reconnects the hosts to the network.
    pub async fn run(self) -> Result<()> {
        let nodes = self.nodes;
        self.lab
            .with_lab(move |lab| {
                if nodes.is_empty() {
                    Ok(lab.heal_all()?)
                } else {
                    Ok(nodes.iter().try_for_each(|node| lab.reconnect(node))?)
                }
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
