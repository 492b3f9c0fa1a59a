//! `swarmctl volume promote`.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::VolumeCondition;
use swarm_rpc::{PromoteVolumeCopyRequest, VolumeSummary};
use tokio::time::{sleep, timeout};

use super::lookup::find_managed;
use super::operation::wait_for_services;
use crate::client::{Client, call};
use crate::{input, output};

/// Time for the node to activate the copy, which includes stopping the tasks that use its name.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
pub struct PromoteFlags {
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
    /// ID of the copy, from 'swarmctl volume copies'
    #[arg(value_name = "COPY", value_parser = NonEmptyStringValueParser::new())]
    copy: String,
}

impl PromoteFlags {
    /// Promotes the copy and waits for the volume's tasks to run with it.
    pub async fn run(self, client: &Client) -> Result<()> {
        let name = &self.volume;
        if !self.yes && find_managed(client, name).await?.is_some() {
            let warning = format!(
                "The tasks of volume {name} will restart with the data of copy {}. The other \
                 copies are deleted after a day",
                self.copy
            );
            if !input::confirm_with_hint(&warning, "--yes").await? {
                return Ok(());
            }
        }

        let request = PromoteVolumeCopyRequest { volume: name.clone(), copy_id: self.copy.clone() };
        call!(client, promote_volume_copy, request)?;

        let summary = timeout(ACTIVATION_TIMEOUT, wait_until_active(client, name)).await;
        let summary = summary.context("timed out waiting for the node to activate the copy")??;
        output::line(format_args!(
            "promoted copy {} of {name} on {}",
            self.copy, summary.hostname
        ))?;
        wait_for_services(client, summary.services).await
    }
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
