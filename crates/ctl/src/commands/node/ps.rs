//! `swarmctl node ps`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::ListTasksRequest;

use super::find;
use crate::client::Client;
use crate::error::join_errors;
use crate::view::task_list::{self, TaskFlags};

#[derive(Args, Debug)]
pub struct PsFlags {
    #[command(flatten)]
    tasks: TaskFlags,
    /// Node names or IDs (default: the current node)
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

impl PsFlags {
    /// Lists the tasks assigned to the nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let references = if self.nodes.is_empty() { vec!["self".to_owned()] } else { self.nodes };
        let mut node_ids = Vec::new();
        let mut errors = Vec::new();
        for reference in &references {
            match find(client, reference).await {
                Ok(node) => node_ids.push(node.id),
                Err(error) => errors.push(error),
            }
        }

        if !node_ids.is_empty() {
            let request = ListTasksRequest { node_ids, ..ListTasksRequest::default() };
            task_list::print_tasks(client, &self.tasks, request).await?;
        }
        join_errors(errors)
    }
}
