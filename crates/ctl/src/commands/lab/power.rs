//! `swarmctl lab kill`, `stop` and `start`: control the daemons on lab hosts without affecting
//! containers.

use std::time::Duration;

use anyhow::Result;
use clap::Args;

use super::NameFlag;

/// Timeout for a started daemon to respond, including the time to load a large store.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
pub struct KillFlags {
    #[command(flatten)]
    hosts: HostFlags,
}

#[derive(Args, Debug)]
pub struct StopFlags {
    #[command(flatten)]
    hosts: HostFlags,
}

#[derive(Args, Debug)]
pub struct StartFlags {
    #[command(flatten)]
    hosts: HostFlags,
}

#[derive(Args, Debug)]
struct HostFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Host names
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl KillFlags {
    /// Sends SIGKILL to the daemons.
    pub async fn run(self) -> Result<()> {
        let HostFlags { lab, nodes } = self.hosts;
        lab.with_any_lab(move |lab| Ok(nodes.iter().try_for_each(|node| lab.kill(node))?)).await
    }
}

impl StopFlags {
    /// Sends SIGTERM to the daemons and waits for them to exit.
    pub async fn run(self) -> Result<()> {
        let HostFlags { lab, nodes } = self.hosts;
        lab.with_any_lab(move |lab| Ok(nodes.iter().try_for_each(|node| lab.stop(node))?)).await
    }
}

impl StartFlags {
    /// Starts the daemons and waits until they are ready.
    pub async fn run(self) -> Result<()> {
        let HostFlags { lab, nodes } = self.hosts;
        lab.with_any_lab(move |lab| {
            for node in &nodes {
                lab.start(node)?;
            }
            Ok(nodes.iter().try_for_each(|node| lab.wait_ready(node, READY_TIMEOUT))?)
        })
        .await
    }
}
