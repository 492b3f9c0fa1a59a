//! `swarmctl stack snapshot create`.

use anyhow::Result;
use clap::Args;
use swarm_api::id::short;
use swarm_rpc::CreateStackSnapshotRequest;

use crate::client::{Client, call};
use crate::input::accept::AcceptFlag;
use crate::output;

#[derive(Args, Debug)]
pub struct CreateFlags {
    #[command(flatten)]
    accept: AcceptFlag,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl CreateFlags {
    /// Takes a snapshot, and prints its ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let request = CreateStackSnapshotRequest { stack: self.stack };
        let response = call!(client, create_stack_snapshot, request)?;
        Ok(output::line(short(&response.id))?)
    }
}
