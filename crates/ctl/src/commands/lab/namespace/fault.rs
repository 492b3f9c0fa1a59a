//! `swarmctl lab fault` and `snapshot`, and the helper that delays packets.

use anyhow::Result;
use clap::Args;
use swarm_lab::Fault;
use tokio::task::spawn_blocking;

use crate::commands::lab::NameFlag;
use crate::output;

#[derive(Args, Debug)]
pub struct FaultFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Kind of fault, followed by its arguments (default: list the active faults)
    #[arg(value_name = "FAULT", allow_negative_numbers = true)]
    words: Vec<String>,
}

impl FaultFlags {
    /// Injects the fault, or lists the active ones.
    pub async fn run(self) -> Result<()> {
        if self.words.is_empty() {
            for fault in self.lab.with_lab(|lab| Ok(lab.faults()?)).await? {
                output::line(fault)?;
            }
            return Ok(());
        }

        let fault: Fault = self.words.join(" ").parse()?;
        self.lab.with_lab(move |lab| Ok(lab.inject(&fault)?)).await
    }
}

/// Returns the help text that lists the faults.
pub fn catalog() -> String {
    let mut text = "Faults (HOSTS is a comma-separated list):".to_owned();
    for (syntax, description) in Fault::CATALOG {
        text += &format!("\n  {syntax:34}{description}");
    }
    text
}

#[derive(Args, Debug)]
pub struct SnapshotFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Host names
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl SnapshotFlags {
    /// Saves the disks of the hosts.
    pub async fn run(self) -> Result<()> {
        let Self { lab, nodes } = self;
        lab.with_lab(move |lab| Ok(nodes.iter().try_for_each(|node| lab.snapshot(node))?)).await
    }
}

#[derive(Args, Debug)]
pub struct DelayFlags {
    /// Delay in milliseconds
    #[arg(value_name = "MILLISECONDS")]
    milliseconds: u16,
}

impl DelayFlags {
    /// Delays packets until the process is killed.
    pub async fn run(self) -> Result<()> {
        let Err(error) =
            spawn_blocking(move || swarm_lab::delay_packets(self.milliseconds)).await?;
        Err(error.into())
    }
}
