//! `swarmctl volume prune`.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use swarm_api::size::format_decimal;
use swarm_client::engine::api_path;

use super::NodeFlag;
use crate::client::Client;
use crate::filter::{Filter, FilterKeys, FilterSet};
use crate::{input, output};

const FILTERS: FilterKeys = FilterKeys(&[("label", &[]), ("label!", &[])]);

/// Options for `volume prune`.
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
        let kind = if self.all { "volumes" } else { "anonymous volumes" };
        let prompt = format!("This will remove all unused {kind} on the node");
        if !self.force && !input::confirm(&prompt).await? {
            return Ok(());
        }
        let mut filters = FilterSet::from(self.filter.as_slice()).to_json();
        if self.all {
            filters["all"] = json!(["true"]);
        }
        let path = api_path(&["volumes", "prune"], &[("filters", &filters.to_string())]);
        let response: Value = self.node.engine(client).post(path, &Value::Null).await?;
        for name in response["VolumesDeleted"].as_array().into_iter().flatten() {
            output::line(name.as_str().unwrap_or_default())?;
        }
        let reclaimed = response["SpaceReclaimed"].as_u64().unwrap_or(0);
        Ok(output::line(format_args!("Total reclaimed space: {}", format_decimal(reclaimed)))?)
    }
}
