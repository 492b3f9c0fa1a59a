//! `swarmctl diff`: lists the changes to a container's filesystem.

use anyhow::Result;
use clap::Args;
use swarm_api::text::sanitize::escape_single_line;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::output;

/// Markers for changed, added and deleted paths, indexed by the `Kind` field of the Docker API.
const CHANGE_MARKERS: [&str; 3] = ["C", "A", "D"];

#[derive(Args, Debug)]
pub struct DiffFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (e.g., web.1) or single-task service
    #[arg(value_name = "CONTAINER")]
    container: String,
}

impl DiffFlags {
    /// Lists the changed paths.
    pub async fn run(self, client: &Client) -> Result<()> {
        let container = self.node.find_container(client, &self.container).await?;
        for change in container.engine.container_changes(&container.id).await? {
            let kind = CHANGE_MARKERS.get(usize::from(change.kind)).unwrap_or(&"?");
            let path = escape_single_line(&change.path);
            output::line(format_args!("{kind} {path}"))?;
        }
        Ok(())
    }
}
