//! `swarmctl logs`: fetches the logs of a container or task, or the merged logs of a service.

use std::time::SystemTime;

use anyhow::{Result, bail};
use clap::Args;
use futures::TryStreamExt;
use http_body_util::BodyExt;
use hyper::{Method, StatusCode};
use swarm_api::NodeRole;
use tokio_util::io::StreamReader;

use super::bool_param;
use super::resolve::{NodeFlag, ResolvedContainer};
use super::streams::{copy_multiplexed, copy_raw};
use crate::client::Client;
use crate::commands::service::LogsFlags;
use crate::error::has_status;
use crate::input::time::to_docker_timestamp;

#[derive(Args, Debug)]
#[command(mut_arg("reference", |arg| {
    arg.value_name("CONTAINER|TASK|SERVICE").help("Container, task (e.g., web.1) or service")
}))]
pub struct ContainerLogsFlags {
    #[command(flatten)]
    node: NodeFlag,
    #[command(flatten)]
    common: LogsFlags,
}

impl ContainerLogsFlags {
    /// Prints the logs of the named container, falling back to a service or task.
    pub async fn run(mut self, client: &Client) -> Result<()> {
        let task_id = match self.node.find_container(client, &self.common.reference).await {
            Ok(container) if self.uses_engine(client, &container).await? => {
                return self.print_from_engine(&container).await;
            }
            Ok(container) => {
                // Like `docker logs`, show the output of a TTY, which cannot have prefixes.
                self.common.read.raw |= container.has_tty();
                container.task_id(&self.common.reference)
            }
            Err(error) if has_status(&error, StatusCode::NOT_FOUND) => return Err(error),
            // The reference may still name a service, such as one with several tasks.
            Err(_) => None,
        };

        if let Some(task_id) = task_id {
            self.common.reference = task_id;
        }
        self.common.run(client).await
    }

    async fn print_from_engine(&self, container: &ResolvedContainer) -> Result<()> {
        let common = &self.common;
        if common.read.search.is_some() {
            bail!("--search needs a service or a task, and a manager: filter the output with grep");
        }

        let now = SystemTime::now();
        let since = to_docker_timestamp(common.read.since.as_deref(), now)?;
        let until = to_docker_timestamp(common.read.until.as_deref(), now)?;
        let query = [
            ("stdout", "1"),
            ("stderr", "1"),
            ("follow", bool_param(common.read.follow)),
            ("timestamps", bool_param(common.read.timestamps)),
            ("details", bool_param(common.read.details)),
            ("tail", &common.read.tail),
            ("since", &since),
            ("until", &until),
        ];

        let response =
            container.engine.request(Method::GET, container.api_path("logs", &query)).await?;
        let body = response.into_body().into_data_stream().map_err(std::io::Error::other);
        let mut reader = StreamReader::new(body);
        if container.has_tty() {
            copy_raw(&mut reader).await?;
        } else {
            copy_multiplexed(&mut reader).await?;
        }
        Ok(())
    }

    /// Returns whether the container's log is read from its engine instead of through the managers.
    /// A worker cannot query the managers for logs, but it has the logs of the tasks that it runs.
    async fn uses_engine(&self, client: &Client, container: &ResolvedContainer) -> Result<bool> {
        if !container.is_task() {
            return Ok(true);
        }
        let names_one_task = container.task_id(&self.common.reference).is_some();
        Ok(names_one_task && client.info().await?.role() != NodeRole::Manager)
    }
}
