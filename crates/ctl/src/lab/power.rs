//! `swarmctl lab kill`, `stop` and `start`: they end and start the daemons of hosts, and leave the containers alone.

use std::time::Duration;

use anyhow::Result;
use clap::Args;

use super::NameFlag;

/// Time for a daemon to answer after its start, which includes reading a large store.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Flags of `lab kill`.
#[derive(Args, Debug)]
pub struct KillFlags {
    #[command(flatten)]
    hosts: HostFlags,
}

/// Flags of `lab stop`.
#[derive(Args, Debug)]
pub struct StopFlags {
    #[command(flatten)]
    hosts: HostFlags,
}

/// Flags of `lab start`.
#[derive(Args, Debug)]
pub struct StartFlags {
    #[command(flatten)]
    hosts: HostFlags,
}

#[derive(Args, Debug)]
struct HostFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Hosts
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl KillFlags {
    /// Sends SIGKILL to the daemons.
    pub async fn run(self) -> Result<()> {
        let HostFlags { lab, nodes } = self.hosts;
        lab.with_lab(move |lab| Ok(nodes.iter().try_for_each(|node| lab.kill(node))?)).await
    }
}

impl StopFlags {
    /// Sends SIGTERM to the daemons and waits until they have ended.
    pub async fn run(self) -> Result<()> {
        let HostFlags { lab, nodes } = self.hosts;
        lab.with_lab(move |lab| Ok(nodes.iter().try_for_each(|node| lab.stop(node))?)).await
    }
}

impl StartFlags {
    /// Starts the daemons and waits until they answer.
    pub async fn run(self) -> Result<()> {
        let HostFlags { lab, nodes } = self.hosts;
        lab.with_lab(move |lab| {
            for node in &nodes {
                lab.start(node)?;
            }
            Ok(nodes.iter().try_for_each(|node| lab.wait_ready(node, READY_TIMEOUT))?)
        })
        .await
    }
}
