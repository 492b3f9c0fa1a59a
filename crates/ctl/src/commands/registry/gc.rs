//! `swarmctl registry gc`.

use anyhow::Result;
use clap::Args;
use swarm_api::text::size::format_decimal;
use swarm_rpc::CollectRegistryGarbageRequest;

use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct GcFlags {
    /// Show what would be removed, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Also remove the untagged images of repositories that have no retention rule
    #[arg(long)]
    untagged: bool,
}

impl GcFlags {
    /// Runs a garbage collection and prints the removed images and the freed space.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request =
            CollectRegistryGarbageRequest { dry_run: self.dry_run, untagged: self.untagged };
        let client = client.with_registry_timeout();
        let garbage = call!(client, collect_registry_garbage, request)?.garbage.unwrap_or_default();

        let (action, space) =
            if self.dry_run { ("Would remove", "reclaimable") } else { ("Removed", "reclaimed") };
        for image in &garbage.removed {
            output::line(format_args!("{action}: {}", image.short()))?;
        }
        for repository in &garbage.busy_repositories {
            output::diagnostic(format_args!("Skipped {repository}: a push is in progress"));
        }

        let freed = format_decimal(garbage.freed_bytes);
        Ok(output::line(format_args!("Total {space} space: {freed}"))?)
    }
}
