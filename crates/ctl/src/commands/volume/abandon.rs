//! `swarmctl volume abandon`.

use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::text::size::format_decimal;
use swarm_docker_types::display::format_ago;
use swarm_rpc::{AbandonVolumeRequest, VolumeSummary};

use super::lookup::find_managed;
use crate::client::{Client, call};
use crate::{input, output};

#[derive(Args, Debug)]
pub struct AbandonFlags {
    /// Abandon the volume even if its data is available
    #[arg(short, long)]
    force: bool,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// State that the volume's node, which is down, no longer runs its tasks
    #[arg(long)]
    node_is_off: bool,
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

impl AbandonFlags {
    /// Describes the data that is lost and, after confirmation, abandons the volume.
    pub async fn run(self, client: &Client) -> Result<()> {
        let name = &self.volume;
        let summary = find_managed(client, name).await?;
        let summary = summary.with_context(|| format!("managed volume {name} not found"))?;

        // Without a prompt, the managers make this decision.
        let is_available = summary.unavailable_reason.is_empty() && !summary.node_id.is_empty();
        if is_available && !self.force && !self.yes {
            let host = &summary.hostname;
            bail!("volume {name} is available on node {host}: use --force to discard its data");
        }

        let warning = describe_loss(&summary, SystemTime::now());
        if !self.yes && !input::confirm_with_hint(&warning, "--yes").await? {
            return Ok(());
        }

        let request = AbandonVolumeRequest {
            volume: name.clone(),
            force: self.force,
            node_is_off: self.node_is_off,
        };
        call!(client, abandon_volume, request)?;
        if self.yes {
            output::diagnostic(format_args!("{warning}."));
        }
        Ok(output::line(name)?)
    }
}

fn describe_loss(summary: &VolumeSummary, now: SystemTime) -> String {
    let VolumeSummary { name, hostname, services, .. } = summary;
    let mut text = format!("All data in volume {name} will be lost");
    if !hostname.is_empty() {
        text += &format!(" ({} on node {hostname})", format_decimal(summary.size_bytes));
    }
    if !services.is_empty() {
        text += &format!(", and {} will start with an empty volume", services.join(", "));
    }

    match summary.volume.as_ref().and_then(|volume| volume.backup.as_ref()?.last.as_ref()) {
        Some(backup) => {
            let age = format_ago(backup.created_at.as_ref(), now).to_lowercase();
            format!("{text}. 'swarmctl volume restore {name}' restores the backup from {age}")
        }
        None => format!("{text}. The volume has no known backup"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_names_data_and_services() {
        let summary = VolumeSummary {
            name: "db".into(),
            hostname: "w1".into(),
            size_bytes: 2_000_000,
            services: vec!["postgres".into()],
            ..VolumeSummary::default()
        };
        assert_eq!(
            describe_loss(&summary, SystemTime::UNIX_EPOCH),
            "All data in volume db will be lost (2MB on node w1), and postgres will start with an \
             empty volume. The volume has no known backup"
        );
    }
}
