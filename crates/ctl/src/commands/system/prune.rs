//! `swarmctl system prune`.

use anyhow::Result;
use clap::Args;
use swarm_api::text::size::format_decimal;
use swarm_spec::filter::{Filter, FilterSet};

use super::NodeFlag;
use crate::client::Client;
use crate::commands::image;
use crate::input::filter;
use crate::{input, output};

#[derive(Args, Debug)]
pub struct PruneFlags {
    /// Also remove tagged images that are unused
    #[arg(short, long)]
    all: bool,
    /// Prune anonymous volumes
    #[arg(long)]
    volumes: bool,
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
    /// Removes unused objects. Containers are removed first because they keep other objects in use.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice());
        if self.volumes && !filters.values("until").is_empty() {
            anyhow::bail!("--filter until and --volumes cannot be used together");
        }
        if !self.force && !input::confirm(&self.confirmation_prompt()).await? {
            return Ok(());
        }

        let engine = self.node.engine(client);
        let filter = filters.to_json().to_string();
        let containers = engine.prune_containers(&filter).await?;
        print_deleted("container", &containers.containers_deleted.unwrap_or_default())?;
        let mut reclaimed = containers.space_reclaimed;

        let networks = engine.prune_networks(&filter).await?.networks_deleted;
        print_deleted("network", &networks.unwrap_or_default())?;
        if self.volumes {
            let volumes = engine.prune_volumes(&filter).await?;
            print_deleted("volume", &volumes.volumes_deleted)?;
            reclaimed += volumes.space_reclaimed;
        }

        reclaimed += image::prune(&engine, self.all, &filters).await?;
        reclaimed += engine.prune_build_cache().await?.space_reclaimed;
        Ok(output::line(format_args!("Total reclaimed space: {}", format_decimal(reclaimed)))?)
    }

    fn confirmation_prompt(&self) -> String {
        let volumes = if self.volumes { ", anonymous volumes" } else { "" };
        let images = if self.all { "images" } else { "dangling images" };
        format!(
            "This will remove all stopped containers and all unused networks{volumes} and \
             {images} on the node"
        )
    }
}

fn print_deleted(kind: &str, names: &[String]) -> Result<()> {
    for name in names {
        output::line(format_args!("Deleted {kind}: {name}"))?;
    }
    Ok(())
}
