//! `swarmctl volume prune`.

use anyhow::Result;
use clap::Args;
use swarm_api::text::size::format_decimal;
use swarm_spec::filter::{Filter, FilterSet};

use super::NodeFlag;
use crate::client::Client;
use crate::input::filter::FilterKeys;
use crate::{input, output};

const FILTERS: FilterKeys = FilterKeys(&[("label", &[]), ("label!", &[])]);

#[derive(Args, Debug)]
pub struct PruneFlags {
    /// Also remove named volumes that are unused
    #[arg(short, long)]
    all: bool,
    /// Only remove objects that match a filter (e.g., label=KEY; repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    node: NodeFlag,
}

impl PruneFlags {
    /// Removes unused volumes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let prompt = if self.all {
            "This will remove all unused volumes on the node, including managed volumes that no \
             service refers to, whose data is retained for a day"
        } else {
            "This will remove all unused anonymous volumes on the node"
        };
        if !self.force && !input::confirm(prompt).await? {
            return Ok(());
        }

        let filters = FilterSet::from(self.filter.as_slice()).with("all", &self.all.to_string());
        let pruned = self.node.engine(client).prune_volumes(&filters.to_json().to_string()).await?;

        for name in &pruned.volumes_deleted {
            output::line(name)?;
        }
        let reclaimed = format_decimal(pruned.space_reclaimed);
        Ok(output::line(format_args!("Total reclaimed space: {reclaimed}"))?)
    }
}
