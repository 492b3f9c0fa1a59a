//! `swarmctl stack convert`, a hidden command with which `swarmctl ui` converts an untrusted Compose file in a subprocess.

use anyhow::Result;
use clap::Args;
use prost::Message;

use super::{read_sources, report_warnings, validate_name};
use crate::output;

/// Options for `stack convert`.
#[derive(Args, Debug)]
pub struct ConvertFlags {
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl ConvertFlags {
    /// Reads a Compose file from stdin and writes the encoded `StackSpec` to stdout. Does not require a daemon.
    pub async fn run(self) -> Result<()> {
        let sources = read_sources(&["-".to_owned()]).await?;
        validate_name(&self.stack)?;
        let stack = swarm_compose::load_isolated(&sources, &self.stack)?;
        report_warnings(&stack.warnings, false)?;
        let spec = stack.to_spec();
        spec.check_size()?;
        Ok(output::write_bytes(&spec.encode_to_vec())?)
    }
}
