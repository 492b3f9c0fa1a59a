//! `swarmctl top`: lists a container's processes, or opens the cluster dashboard if no container is
//! specified.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::text::sanitize::escape_single_line;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::commands::dashboard;
use crate::output;
use crate::output::table::align;

#[derive(Args, Debug)]
pub struct TopFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (e.g., web.1) or single-task service (default: show the cluster dashboard)
    #[arg(value_name = "CONTAINER")]
    container: Option<String>,
    /// Options for ps(1) (e.g., aux)
    #[arg(value_name = "OPTION", trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<String>,
}

impl TopFlags {
    /// Lists the processes or runs the dashboard.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Some(container) = &self.container else {
            if let Some(node) = &self.node.node {
                bail!("--node requires a container: 'swarmctl top --node {node} CONTAINER'");
            }
            return dashboard::run(client).await;
        };

        let container = self.node.find_container(client, container).await?;
        let options = self.options.join(" ");
        let list = container.engine.container_processes(&container.id, &options).await?;

        let mut lines = Vec::new();
        for row in std::iter::once(&list.titles).chain(&list.processes) {
            let cells: Vec<_> = row.iter().map(|cell| escape_single_line(cell)).collect();
            lines.push(cells.join("\t"));
        }
        Ok(output::write_bytes(align(&lines).as_bytes())?)
    }
}
