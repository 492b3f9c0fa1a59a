//! `swarmctl container prune`.

use anyhow::Result;
use clap::Args;
use swarm_api::text::size::format_decimal;
use swarm_spec::filter::{Filter, FilterSet};

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::input::filter;
use crate::{input, output};

const PRUNE_WARNING: &str = "This will remove all stopped containers on the node";

#[derive(Args, Debug)]
pub struct PruneFlags {
    /// Only remove objects that match a filter (e.g., until=24h; repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = filter::PRUNE_KEYS)]
    filter: Vec<Filter>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    node: NodeFlag,
}

impl PruneFlags {
    /// Removes all stopped containers on the node.
    pub async fn run(self, client: &Client) -> Result<()> {
        if !self.force && !input::confirm(PRUNE_WARNING).await? {
            return Ok(());
        }

        let filters = FilterSet::from(self.filter.as_slice()).to_json().to_string();
        let report = self.node.engine(client).prune_containers(&filters).await?;

        for id in report.containers_deleted.iter().flatten() {
            output::line(id)?;
        }
        let reclaimed = report.space_reclaimed;
        Ok(output::line(format_args!("Total reclaimed space: {}", format_decimal(reclaimed)))?)
    }
}
