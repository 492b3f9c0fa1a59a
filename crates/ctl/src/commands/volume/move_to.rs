//! `swarmctl volume move`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::text::size::parse_ram;
use swarm_rpc::MoveVolumeRequest;

use super::operation::DetachFlag;
use crate::client::{Client, call};

#[derive(Args, Debug)]
pub struct MoveFlags {
    /// Maximum bytes per second while the tasks are running (e.g., 50m; default: unlimited)
    #[arg(long, value_name = "BYTES", value_parser = parse_ram)]
    bandwidth_limit: Option<i64>,
    #[command(flatten)]
    detach: DetachFlag,
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
    /// Name or ID of the destination node
    #[arg(value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    node: String,
}

impl MoveFlags {
    /// Moves the volume and waits for its tasks to run on the new node.
    pub async fn run(self, client: &Client) -> Result<()> {
        let bandwidth_limit = self.bandwidth_limit.map_or(0, i64::unsigned_abs);
        let request = MoveVolumeRequest { volume: self.volume, node: self.node, bandwidth_limit };
        let started = call!(client, move_volume, request)?;
        let wait = self.detach.wait(client, started, |outcome| {
            format!("moved {} to {}", outcome.volumes.join(", "), outcome.hostname)
        });
        wait.await
    }
}
