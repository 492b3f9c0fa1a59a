//! `swarmctl stack ps`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_rpc::ListTasksRequest;

use super::{list_stack_services, validate_name};
use crate::client::Client;
use crate::view::task_list::{self, TaskFlags};

#[derive(Args, Debug)]
pub struct PsFlags {
    #[command(flatten)]
    tasks: TaskFlags,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl PsFlags {
    /// Lists the stack's tasks.
    pub async fn run(self, client: &Client) -> Result<()> {
        validate_name(&self.stack)?;
        let services = list_stack_services(client, &self.stack).await?;
        if services.is_empty() {
            bail!("nothing found in stack: {}", self.stack);
        }

        let service_ids = services.into_iter().map(|service| service.id).collect();
        let request = ListTasksRequest { service_ids, ..ListTasksRequest::default() };
        task_list::print_tasks(client, &self.tasks, request).await
    }
}
