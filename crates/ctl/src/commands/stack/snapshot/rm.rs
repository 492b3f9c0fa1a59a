//! `swarmctl stack snapshot rm`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::RemoveStackSnapshotRequest;

use crate::batch;
use crate::client::{Client, call};

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
    /// IDs from 'swarmctl stack snapshot ls'
    #[arg(value_name = "SNAPSHOT", required = true)]
    snapshots: Vec<String>,
}

impl RmFlags {
    /// Removes each snapshot.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.snapshots, async |id| {
            let request =
                RemoveStackSnapshotRequest { stack: self.stack.clone(), snapshot: id.to_owned() };
            call!(client, remove_stack_snapshot, request)?;
            Ok(())
        })
        .await
    }
}
