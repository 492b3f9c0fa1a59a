//! `swarmctl service ps`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::ListTasksRequest;

use super::find;
use crate::client::Client;
use crate::error::{is_not_found, join_errors};
use crate::view::task_list::{self, TaskFlags};

#[derive(Args, Debug)]
pub struct PsFlags {
    #[command(flatten)]
    tasks: TaskFlags,
    /// Service names or IDs
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
}

impl PsFlags {
    /// Lists the tasks of the services.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut service_ids = Vec::new();
        let mut errors = Vec::new();
        for reference in &self.services {
            match find(client, reference).await {
                Ok(service) => service_ids.push(service.id),
                Err(error) if is_not_found(&error) => {
                    errors.push(anyhow::anyhow!("no such service: {reference}"));
                }
                Err(error) => errors.push(error),
            }
        }

        if !service_ids.is_empty() {
            let request = ListTasksRequest { service_ids, ..ListTasksRequest::default() };
            task_list::print_tasks(client, &self.tasks, request).await?;
        }
        join_errors(errors)
    }
}
