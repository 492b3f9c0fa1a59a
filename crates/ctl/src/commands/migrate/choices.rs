//! The decisions that an admin passes to `migrate plan` and `migrate apply`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_rpc::MigrationChoices;

#[derive(Args, Debug)]
pub struct ChoiceFlags {
    /// Take a volume from this node (hostname or Docker's node ID), if the plan cannot tell which
    /// copy is current
    #[arg(long = "volume", value_name = "NAME=NODE", value_parser = parse_volume)]
    volumes: Vec<(String, String)>,
    /// Move this service without the data in its anonymous volumes (repeatable)
    #[arg(long, value_name = "SERVICE")]
    discard_anonymous_volumes: Vec<String>,
}

impl ChoiceFlags {
    /// Converts the flags. Fails if they name two nodes for one volume.
    pub fn to_choices(&self) -> Result<MigrationChoices> {
        let discard_anonymous_volumes = self.discard_anonymous_volumes.clone();
        let mut choices = MigrationChoices { discard_anonymous_volumes, ..Default::default() };
        for (volume, node) in &self.volumes {
            let previous = choices.volume_nodes.insert(volume.clone(), node.clone());
            if let Some(previous) = previous.filter(|previous| previous != node) {
                bail!("--volume names both {previous} and {node} for {volume}: specify one node");
            }
        }
        Ok(choices)
    }
}

fn parse_volume(text: &str) -> Result<(String, String)> {
    match text.split_once('=') {
        Some((volume, node)) if !volume.is_empty() && !node.is_empty() => {
            Ok((volume.to_owned(), node.to_owned()))
        }
        _ => bail!("expected NAME=NODE"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_one_node_for_each_volume() {
        let choices = |flags: &[&str]| {
            let volumes = flags.iter().map(|flag| parse_volume(flag)).collect::<Result<_>>()?;
            ChoiceFlags { volumes, discard_anonymous_volumes: Vec::new() }.to_choices()
        };

        assert_eq!(choices(&["db=w1", "db=w1", "logs=w2"]).unwrap().volume_nodes.len(), 2);
        for flags in [&["db"][..], &["db="], &["=w1"], &["db=w1", "db=w2"]] {
            assert!(choices(flags).is_err(), "{flags:?}");
        }
    }
}
