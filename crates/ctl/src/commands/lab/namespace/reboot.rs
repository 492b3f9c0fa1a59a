//! `swarmctl lab reboot`.

use anyhow::Result;
use clap::Args;

use crate::commands::lab::NameFlag;

#[derive(Args, Debug)]
pub struct RebootFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Hosts to reboot, one after the other
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl RebootFlags {
    /// Reboots the hosts, and waits until their daemons are ready.
    pub async fn run(self) -> Result<()> {
        let nodes = self.nodes;
        self.lab.with_lab(move |lab| Ok(nodes.iter().try_for_each(|node| lab.reboot(node))?)).await
    }
}
