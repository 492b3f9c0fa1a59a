//! `swarmctl backup-target update`.

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_rpc::SetBackupTargetRequest;

use super::flags::{CheckFlags, TargetFlags};
use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::output;

#[derive(Args, Debug)]
pub struct UpdateFlags {
    /// New location. Existing backups are not copied to it
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    settings: TargetFlags,
    #[command(flatten)]
    check: CheckFlags,
    /// Name of the target
    #[arg(value_name = "BACKUP_TARGET")]
    name: String,
}

impl UpdateFlags {
    /// Changes the specified settings and credentials, and keeps the others.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.url.is_none() && self.settings == TargetFlags::default() {
            bail!(
                "no changes specified: at least one option is required (see 'swarmctl \
                 backup-target update --help')"
            );
        }

        let targets = get_cluster(client).await?.backup_targets;
        let mut target = targets
            .into_iter()
            .find(|target| target.name == self.name)
            .with_context(|| format!("backup target {} not found", self.name))?;
        target.url = self.url.unwrap_or(target.url);

        let credentials = Some(self.settings.apply_to(&mut target).await?);
        let request = SetBackupTargetRequest {
            target: Some(target),
            credentials,
            update: true,
            skip_check: self.check.skip_check,
            allow_unversioned: self.check.allow_unversioned,
            without_cluster_snapshots: false,
        };
        let reader = client.with_repository_timeout();
        call!(reader, set_backup_target, request)?;
        Ok(output::line(self.name)?)
    }
}
