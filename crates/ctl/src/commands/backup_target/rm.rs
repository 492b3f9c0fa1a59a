//! `swarmctl backup-target rm`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::RemoveBackupTargetRequest;

use crate::batch;
use crate::client::{Client, call};

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Targets to remove
    #[arg(value_name = "BACKUP_TARGET", required = true)]
    targets: Vec<String>,
}

impl RmFlags {
    /// Removes the targets.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.targets, async |name| {
            let request = RemoveBackupTargetRequest { name: name.to_owned() };
            call!(client, remove_backup_target, request)
        })
        .await
    }
}
