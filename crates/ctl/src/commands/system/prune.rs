//! `swarmctl system prune`.

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use swarm_api::size::format_decimal;
use swarm_client::engine::{Engine, api_path};

use super::NodeFlag;
use crate::client::Client;
use crate::commands::image;
use crate::filter::{Filter, FilterSet};
use crate::{filter, input, output};

/// Options for `system prune`.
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
        let mut reclaimed =
            prune_objects(&engine, "containers", "ContainersDeleted", &filter).await?;
        prune_objects(&engine, "networks", "NetworksDeleted", &filter).await?;
        if self.volumes {
            reclaimed += prune_objects(&engine, "volumes", "VolumesDeleted", &filter).await?;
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

/// Prunes one object type and prints the deleted names. Returns the reclaimed space in bytes.
async fn prune_objects(
    engine: &Engine,
    kind: &str,
    deleted_key: &str,
    filters: &str,
) -> Result<u64> {
    let response: Value =
        engine.post(api_path(&[kind, "prune"], &[("filters", filters)]), &Value::Null).await?;
    for name in response[deleted_key].as_array().into_iter().flatten().filter_map(Value::as_str) {
        output::line(format_args!("Deleted {}: {name}", kind.trim_end_matches('s')))?;
    }
    Ok(response["SpaceReclaimed"].as_u64().unwrap_or(0))
}
