//! `swarmctl cluster snapshot inspect`.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;

use crate::commands::cluster::recover::{daemon_output, exec_daemon};
use crate::output;
use crate::view::inspect::FormatFlags;

#[derive(Args, Debug)]
pub struct InspectFlags {
    /// Path to the recovery key (default: use this node's key, or prompt)
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    format: FormatFlags,
    /// State directory of the local daemon, used to find the recovery key (default: state-dir in
    /// the daemon's configuration file, or /var/lib/swarmd)
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Snapshot file
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl InspectFlags {
    /// Reads the snapshot using the `swarmd` binary. Does not require a running daemon.
    pub fn run(self) -> Result<()> {
        let format = self.format.parse()?;

        let mut args: Vec<OsString> = Vec::new();
        if let Some(dir) = self.state_dir {
            args.extend(["--state-dir".into(), dir.into_os_string()]);
        }
        args.push("inspect".into());
        if let Some(file) = self.key_file {
            args.extend(["--key-file".into(), file.into_os_string()]);
        }
        if format.is_some() {
            args.push("--json".into());
        }
        args.extend(["--".into(), self.file.into_os_string()]);

        let Some(format) = format else { return Err(exec_daemon(&args)) };
        let contents: Value = serde_json::from_slice(&daemon_output(&args)?)
            .context("failed to parse swarmd output")?;
        Ok(output::write_bytes(format.render(&contents)?.as_bytes())?)
    }
}
