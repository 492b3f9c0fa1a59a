//! `swarmctl lab logs`.

use anyhow::Result;
use clap::Args;

use super::NameFlag;
use crate::output;

#[derive(Args, Debug)]
pub struct LogsFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Host name
    #[arg(value_name = "NODE")]
    node: String,
}

impl LogsFlags {
    /// Prints the log of the host's daemon.
    pub async fn run(self) -> Result<()> {
        let Self { lab, node } = self;
        let log = lab.with_any_lab(move |lab| lab.log(&node)).await?;
        Ok(output::write_bytes(&log)?)
    }
}
