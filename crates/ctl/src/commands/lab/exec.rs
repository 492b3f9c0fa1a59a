//! `swarmctl lab exec`.

use anyhow::{Context, Result};
use clap::Args;
use swarm_platform::process::exit_signal;

use super::NameFlag;
use crate::error::SilentExit;

/// Offset that shells add to a signal number to form the exit code.
const SIGNAL_EXIT_BASE: i32 = 128;

#[derive(Args, Debug)]
pub struct ExecFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Host name
    #[arg(value_name = "NODE")]
    node: String,
    /// Command to run, with its arguments
    #[arg(value_name = "COMMAND", required = true, last = true)]
    command: Vec<String>,
}

impl ExecFlags {
    /// Runs the command on the host and propagates its exit code.
    pub async fn run(self) -> Result<()> {
        let Self { lab, node, command } = self;
        let status = lab
            .with_any_lab(move |lab| {
                let (executable, arguments) =
                    command.split_first().context("a command is required")?;
                lab.command(&node, executable)?
                    .args(arguments)
                    .status()
                    .with_context(|| format!("failed to run {executable} on {node}"))
            })
            .await?;

        let signal_code = exit_signal(status).map(|signal| SIGNAL_EXIT_BASE + signal);
        match status.code().or(signal_code).unwrap_or(1) {
            0 => Ok(()),
            code => Err(SilentExit(u8::try_from(code).unwrap_or(1)).into()),
        }
    }
}
