//! `swarmctl lab env`.

use anyhow::Result;
use clap::Args;

use super::NameFlag;
use crate::output;

/// Options for `lab env`.
#[derive(Args, Debug)]
pub struct EnvFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Host name
    #[arg(value_name = "NODE")]
    node: String,
}

impl EnvFlags {
    /// Prints an `export` command for the shell to evaluate.
    pub async fn run(self) -> Result<()> {
        let node = self.node;
        let host = self.lab.with_lab(move |lab| Ok(lab.socket_url(&node)?)).await?;
        Ok(output::line(format_args!("export SWARM_HOST={host}"))?)
    }
}
