//! `swarmctl volume copy promote`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::VolumeCondition;
use swarm_rpc::{PromoteRevertedCopiesRequest, PromoteVolumeCopyRequest, VolumeSummary};
use tokio::time::{sleep, timeout};

use crate::client::{Client, call};
use crate::commands::volume::lookup::find_managed;
use crate::commands::volume::operation::wait_for_services;
use crate::input::accept::AcceptFlag;
use crate::{input, output};

/// Time for the node to activate the copy, which includes stopping the tasks that use its name.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
pub struct PromoteFlags {
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Continue with the data on a node that was restored from a VM snapshot, for all of its volumes
    #[arg(long, value_name = "NODE", conflicts_with_all = ["volume", "copy"],
          value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Volume name
    #[arg(value_name = "VOLUME", required_unless_present = "node",
          value_parser = NonEmptyStringValueParser::new())]
    volume: Option<String>,
    /// ID of the copy, from 'swarmctl volume copy ls'
    #[arg(value_name = "COPY", required_unless_present = "node",
          value_parser = NonEmptyStringValueParser::new())]
    copy: Option<String>,
}

impl PromoteFlags {
    /// Promotes one copy or those of a node, and waits for the tasks to run with them.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        match (&self.node, &self.volume, &self.copy) {
            (Some(node), _, _) => self.promote_node(client, node).await,
            (None, Some(name), Some(copy)) => self.promote_copy(client, name, copy).await,
            _ => bail!("specify a volume and a copy, or --node"),
        }
    }

    async fn promote_copy(&self, client: &Client, name: &str, copy: &str) -> Result<()> {
        if !self.yes && find_managed(client, name).await?.is_some() {
            let warning = format!(
                "The tasks of volume {name} will restart with the data of copy {copy}. The other \
                 copies are deleted after a day"
            );
            if !input::confirm_with_hint(&warning, "--yes").await? {
                return Ok(());
            }
        }

        let request = PromoteVolumeCopyRequest { volume: name.into(), copy_id: copy.into() };
        call!(client, promote_volume_copy, request)?;

        let summary = wait_for_activation(client, name).await?;
        output::line(format_args!("promoted copy {copy} of {name} on {}", summary.hostname))?;
        wait_for_services(client, summary.services).await
    }

    async fn promote_node(&self, client: &Client, node: &str) -> Result<()> {
        let warning = format!(
            "The tasks on node {node} will start with the data of its older disk. Standby copies \
             of these volumes may be newer, and are deleted after a day"
        );
        if !self.yes && !input::confirm_with_hint(&warning, "--yes").await? {
            return Ok(());
        }

        let request = PromoteRevertedCopiesRequest { node: node.into() };
        let names = call!(client, promote_reverted_copies, request)?.volumes;

        let mut services = BTreeSet::new();
        for name in names {
            let summary = wait_for_activation(client, &name).await?;
            output::line(format_args!("promoted the copy of {name} on {}", summary.hostname))?;
            services.extend(summary.services);
        }
        wait_for_services(client, services.into_iter().collect()).await
    }
}

async fn wait_for_activation(client: &Client, name: &str) -> Result<VolumeSummary> {
    let summary = timeout(ACTIVATION_TIMEOUT, wait_until_active(client, name)).await;
    summary.context("timed out waiting for the node to activate the copy")?
}

async fn wait_until_active(client: &Client, name: &str) -> Result<VolumeSummary> {
    loop {
        let summary = find_managed(client, name).await?;
        let summary = summary.with_context(|| format!("volume {name} was removed"))?;
        if !summary.unavailable_reason.is_empty() {
            bail!("{}", summary.unavailable_reason);
        }

        if summary.volume.as_ref().is_some_and(|v| v.condition() == VolumeCondition::Present) {
            return Ok(summary);
        }
        sleep(POLL_INTERVAL).await;
    }
}
