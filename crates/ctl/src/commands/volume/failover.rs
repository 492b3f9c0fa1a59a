//! `swarmctl volume failover`.

use std::time::SystemTime;

use anyhow::{Context, Result};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_docker_types::display::format_ago;
use swarm_rpc::{FailoverVolumeRequest, VolumeSummary};

use super::lookup::find_managed;
use super::operation::DetachFlag;
use crate::client::{Client, call};
use crate::{input, output};

#[derive(Args, Debug)]
pub struct FailoverFlags {
    /// Fail over even if the current copy is available, or its tasks may still be running
    #[arg(short, long)]
    force: bool,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    detach: DetachFlag,
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

impl FailoverFlags {
    /// States the loss and, after confirmation, waits for the tasks to run with the standby copy.
    pub async fn run(self, client: &Client) -> Result<()> {
        let name = &self.volume;
        let summary = find_managed(client, name).await?;
        let summary = summary.with_context(|| format!("managed volume {name} not found"))?;
        let warning = describe_loss(&summary, SystemTime::now());
        let warning =
            warning.with_context(|| format!("volume {name} has no complete standby copy"))?;
        if !self.yes && !input::confirm_with_hint(&warning, "--yes").await? {
            return Ok(());
        }

        let request = FailoverVolumeRequest { volume: name.clone(), force: self.force };
        let started = call!(client, failover_volume, request)?;
        if self.yes {
            output::diagnostic(format_args!("{warning}."));
        }

        let wait = self
            .detach
            .wait(client, started, |outcome| format!("failed over {name} to {}", outcome.hostname));
        wait.await
    }
}

/// Describes the writes that a failover loses, or returns `None` if there is no standby copy.
fn describe_loss(summary: &VolumeSummary, now: SystemTime) -> Option<String> {
    let volume = summary.volume.as_ref()?;
    let standby = volume.standby.as_ref()?;
    let captured_at = standby.captured_at.as_ref()?;

    if volume.has_up_to_date_standby() {
        return Some(format!(
            "The standby copy of volume {} has all writes. Its tasks will restart on node {}",
            summary.name, standby.hostname
        ));
    }

    Some(format!(
        "Writes to volume {} since {} ({}) will be lost. Its tasks will restart on node {}, and \
         the copy on node {} is kept",
        summary.name,
        output::format_time(captured_at.seconds),
        format_ago(Some(captured_at), now).to_lowercase(),
        standby.hostname,
        summary.hostname
    ))
}
