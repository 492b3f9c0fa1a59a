//! `swarmctl route logs`: prints the access logs of the HTTP proxies on all nodes.

use anyhow::Result;
use clap::Args;
use swarm_rpc::{LogOptions, LogSelector};

use crate::client::Client;
use crate::commands::service::find;
use crate::commands::service::logs::{LogSource, ReadFlags, print_logs};

#[derive(Args, Debug)]
pub struct LogsFlags {
    /// Follow log output
    #[arg(short, long)]
    follow: bool,
    /// Show requests since a timestamp (e.g., 2026-01-02T15:04:05Z) or relative time (e.g., 10m)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only show the last N requests of each node, or "all"
    #[arg(short = 'n', long, default_value = "all", value_name = "N")]
    tail: String,
    /// Do not prefix lines with the node name
    #[arg(long)]
    raw: bool,
    /// Services whose requests are shown (default: all requests, including those that match no
    /// route)
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl LogsFlags {
    /// Prints the logs. Read errors are reported on stderr.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut read = ReadFlags::default();
        read.follow = self.follow;
        read.since = self.since;
        read.tail = self.tail;
        read.raw = self.raw;
        let options = LogOptions { access_log: true, ..read.to_log_options()? };

        let mut selector = LogSelector::default();
        for reference in &self.services {
            selector.service_ids.push(find(client, reference).await?.id);
        }
        print_logs(client, &read, options, LogSource { selector, ..LogSource::default() }).await
    }
}
