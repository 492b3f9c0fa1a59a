//! `swarmctl cluster recover`: runs `swarmd recover` directly instead of calling the API, because
//! the daemon must be stopped during recovery.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Error, Result, anyhow, ensure};
use clap::Args;

use crate::error::SilentExit;

/// Name of the daemon binary, which is installed next to `swarmctl`.
const DAEMON_BINARY: &str = "swarmd";

#[derive(Args, Debug)]
pub struct RecoverFlags {
    /// Snapshot file, state directory of a stopped manager, or URL of a backup target. An S3 target
    /// requires AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long, value_name = "FILE|STATE_DIR|URL")]
    from: PathBuf,
    /// Path to the password of the backup target
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// ID of the snapshot in the backup target (default: the latest)
    #[arg(long, value_name = "ID", requires = "password_file")]
    snapshot: Option<String>,
    /// Region of the S3 target (default: us-east-1)
    #[arg(long, requires = "password_file")]
    region: Option<String>,
    /// Path to additional CA certificates for the S3 target
    #[arg(long, value_name = "FILE", requires = "password_file")]
    ca_file: Option<PathBuf>,
    /// Address that other nodes connect to (format: IP|INTERFACE[:PORT])
    #[arg(long, value_name = "ADDR")]
    advertise_addr: String,
    /// Address to listen on (format: IP[:PORT]; default: 0.0.0.0:2377)
    #[arg(long, value_name = "ADDR")]
    listen_addr: Option<String>,
    /// Address for overlay network traffic (default: the advertised address)
    #[arg(long, value_name = "ADDR")]
    data_path_addr: Option<String>,
    /// State directory of the local daemon, which must be stopped (default: state-dir in the
    /// daemon's configuration file, or /var/lib/swarmd)
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Path to the recovery key of a snapshot file, or the unlock key of a state directory
    /// (default: prompt if required)
    #[arg(long, value_name = "FILE", conflicts_with = "password_file")]
    key_file: Option<PathBuf>,
    /// Node hostname (default: the system hostname)
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// Remove a node before it can reconnect, such as one that you removed after the snapshot
    #[arg(long, value_name = "NODE")]
    remove_node: Vec<String>,
    /// Show the recoverable state and known data loss without recovering
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

impl RecoverFlags {
    /// Replaces this process with `swarmd recover`.
    pub fn run(self) -> Result<()> {
        // Options of the daemon precede the subcommand.
        let mut args = Vec::new();
        push_option(&mut args, "--advertise-addr", Some(self.advertise_addr));
        push_option(&mut args, "--state-dir", self.state_dir);
        push_option(&mut args, "--listen-addr", self.listen_addr);
        push_option(&mut args, "--data-path-addr", self.data_path_addr);
        push_option(&mut args, "--hostname", self.hostname);

        args.push("recover".into());
        push_option(&mut args, "--from", Some(self.from));
        push_option(&mut args, "--key-file", self.key_file);
        push_option(&mut args, "--password-file", self.password_file);
        push_option(&mut args, "--snapshot", self.snapshot);
        push_option(&mut args, "--region", self.region);
        push_option(&mut args, "--ca-file", self.ca_file);
        for node in self.remove_node {
            push_option(&mut args, "--remove-node", Some(node));
        }
        if self.dry_run {
            args.push("--dry-run".into());
        }
        if self.yes {
            args.push("--yes".into());
        }

        Err(exec_daemon(&args))
    }
}

fn push_option(args: &mut Vec<OsString>, flag: &str, value: Option<impl Into<OsString>>) {
    if let Some(value) = value {
        args.extend([flag.into(), value.into()]);
    }
}

/// Replaces this process with `swarmd`. Returns only if `exec` fails.
pub fn exec_daemon(arguments: &[OsString]) -> Error {
    let binary = match daemon_path() {
        Ok(binary) => binary,
        Err(error) => return error,
    };
    let error = swarm_platform::process::exec(Command::new(&binary).args(arguments));
    anyhow!("failed to run {}: {error}", binary.display())
}

/// Runs `swarmd` and returns its stdout. Stdin and stderr are inherited, so it can prompt for a key
/// and report its own errors.
pub fn daemon_output(arguments: &[OsString]) -> Result<Vec<u8>> {
    let binary = daemon_path()?;
    let output = Command::new(&binary)
        .args(arguments)
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("failed to run {}", binary.display()))?;

    match output.status.code() {
        Some(0) => Ok(output.stdout),
        Some(code) => Err(SilentExit(u8::try_from(code).unwrap_or(1)).into()),
        None => Err(SilentExit(1).into()),
    }
}

/// Returns the path of the `swarmd` binary next to this executable, or only its name so that it is
/// looked up in `PATH`.
fn daemon_path() -> Result<PathBuf> {
    ensure!(cfg!(target_os = "linux"), "this command requires swarmd: run it on a Linux host");

    if let Ok(exe) = std::env::current_exe() {
        let sibling = exe.with_file_name(DAEMON_BINARY);
        if sibling.exists() {
            return Ok(sibling);
        }
    }
    Ok(PathBuf::from(DAEMON_BINARY))
}
