//! `swarmctl cluster snapshot inspect`.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;

use crate::cluster::recover::{daemon_output, exec_daemon};
use crate::inspect::FormatFlags;
use crate::output;

/// Flags of `cluster snapshot inspect`.
#[derive(Args, Debug)]
pub struct InspectFlags {
    /// File with the recovery key; asked for when this node does not know it
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    format: FormatFlags,
    /// Folder of this node's daemon, for the key that it knows
    #[arg(long, value_name = "DIR", default_value = "/var/lib/swarmd")]
    state_dir: PathBuf,
    /// The snapshot
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl InspectFlags {
    /// Has the daemon's program read the snapshot, which can. No daemon is needed.
    pub fn run(self) -> Result<()> {
        let format = self.format.parse()?;
        let mut args: Vec<OsString> =
            vec!["--state-dir".into(), self.state_dir.into(), "inspect".into()];
        if let Some(file) = self.key_file {
            args.extend(["--key-file".into(), file.into_os_string()]);
        }
        if format.is_some() {
            args.push("--json".into());
        }
        args.extend(["--".into(), self.file.into_os_string()]);
        let Some(format) = format else { return Err(exec_daemon(&args)) };
        let contents: Value =
            serde_json::from_slice(&daemon_output(&args)?).context("the answer of swarmd")?;
        Ok(output::raw(format.render(&contents)?.as_bytes())?)
    }
}
