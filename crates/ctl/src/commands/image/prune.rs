//! `swarmctl image prune`.

use anyhow::Result;
use clap::Args;
use swarm_api::text::size::format_decimal;
use swarm_client::engine::Engine;
use swarm_spec::filter::{Filter, FilterSet};

use super::{NodeFlag, rm};
use crate::client::Client;
use crate::input::filter;
use crate::{input, output};

const DANGLING_WARNING: &str = "This will remove all dangling images on the node";
const UNUSED_WARNING: &str =
    "This will remove all images on the node that are not used by a container";

#[derive(Args, Debug)]
pub struct PruneFlags {
    /// Also remove tagged images that are unused
    #[arg(short, long)]
    all: bool,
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
    /// Removes the images.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice());
        let warning = if self.all { UNUSED_WARNING } else { DANGLING_WARNING };
        if !self.force && !input::confirm(warning).await? {
            return Ok(());
        }

        let reclaimed = prune(&self.node.engine(client), self.all, &filters).await?;
        Ok(output::line(format_args!("Total reclaimed space: {}", format_decimal(reclaimed)))?)
    }
}

/// Removes dangling images, or all unused images if `all` is set, and prints them. Returns the
/// reclaimed space in bytes.
pub async fn prune(engine: &Engine, all: bool, filters: &FilterSet) -> Result<u64> {
    let filters = filters.clone().with("dangling", &(!all).to_string()).to_json();
    let report = engine.prune_images(&filters.to_string()).await?;
    rm::print_removed(&report.images_deleted.unwrap_or_default())?;
    Ok(report.space_reclaimed)
}
