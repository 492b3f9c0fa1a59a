//! `swarmctl network prune`.

use anyhow::Result;
use clap::Args;
use swarm_spec::filter::{Filter, FilterSet};

use super::NodeFlag;
use crate::client::Client;
use crate::input::filter;
use crate::natural_sort::natural_cmp;
use crate::{input, output};

const WARNING: &str = "This will remove all networks that no service or container uses";

#[derive(Args, Debug)]
pub struct PruneFlags {
    /// Skip the confirmation prompt
    #[arg(short, long)]
    force: bool,
    /// Only remove objects that match a filter (e.g., until=24h; repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = filter::PRUNE_KEYS)]
    filter: Vec<Filter>,
    #[command(flatten)]
    node: NodeFlag,
}

impl PruneFlags {
    /// Removes unused networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        if !self.force && !input::confirm(WARNING).await? {
            return Ok(());
        }

        let filters = FilterSet::from(self.filter.as_slice()).to_json().to_string();
        let pruned = self.node.engine(client).prune_networks(&filters).await?;

        let mut removed = pruned.networks_deleted.unwrap_or_default();
        removed.sort_by(|a, b| natural_cmp(a, b));
        if !removed.is_empty() {
            output::line(format_args!("Deleted Networks:\n{}", removed.join("\n")))?;
        }
        Ok(())
    }
}
