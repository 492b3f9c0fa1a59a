//! `swarmctl stack rollback`.

use anyhow::Result;
use clap::Args;
use swarm_client::stack::StackChange;
use swarm_rpc::RollbackStackRequest;

use super::change::ChangeFlags;
use super::revision_parser;
use crate::client::Client;
use crate::input::accept::AcceptFlag;

#[derive(Args, Debug)]
pub struct RollbackFlags {
    /// Revision to restore, as listed by 'stack history' (default: the last one that worked)
    #[arg(long, value_name = "REVISION", value_parser = revision_parser())]
    to: Option<u64>,
    /// Also restore the data of secrets that 'secret update' has replaced
    #[arg(long)]
    restore_secrets: bool,
    #[command(flatten)]
    change: ChangeFlags,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl RollbackFlags {
    /// Restores the revision and waits for the services to converge.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let request = RollbackStackRequest {
            stack: self.stack,
            revision: self.to.unwrap_or(0),
            restore_secrets: self.restore_secrets,
            ..Default::default()
        };
        self.change.run(client, StackChange::Rollback(request)).await
    }
}
