//! `swarmctl cluster recover`: runs the daemon's program, because no daemon or manager can run at that time.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Error, Result, anyhow};
use clap::Args;

use crate::error::SilentExit;

/// The daemon's program beside this one.
const DAEMON_BINARY: &str = "swarmd";

/// Flags of `cluster recover`.
#[derive(Args, Debug)]
pub struct RecoverFlags {
    /// A snapshot, or the state folder of a manager that does not run
    #[arg(long, value_name = "FILE|STATE_DIR")]
    from: PathBuf,
    /// Where the other nodes reach this one, as IP|INTERFACE[:PORT]
    #[arg(long, value_name = "ADDR")]
    advertise_addr: String,
    /// Address to listen on, as IP[:PORT] (0.0.0.0:2377)
    #[arg(long, value_name = "ADDR")]
    listen_addr: Option<String>,
    /// Address for traffic between containers (that of --advertise-addr)
    #[arg(long, value_name = "ADDR")]
    data_path_addr: Option<String>,
    /// Folder of this node's daemon, which must not run
    #[arg(long, value_name = "DIR", default_value = "/var/lib/swarmd")]
    state_dir: PathBuf,
    /// File with the recovery key or the unlock key; asked for when needed
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Name of this node (the kernel's)
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// Only show what would be recovered, and what is known to be lost
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
}

impl RecoverFlags {
    /// Replaces this process by the daemon's program.
    pub fn run(self) -> Result<()> {
        let mut options = vec![
            ("--state-dir", self.state_dir.into_os_string()),
            ("--advertise-addr", self.advertise_addr.into()),
        ];
        let optional = [
            ("--listen-addr", self.listen_addr),
            ("--data-path-addr", self.data_path_addr),
            ("--hostname", self.hostname),
        ];
        options.extend(optional.into_iter().filter_map(|(flag, v)| Some((flag, v?.into()))));
        let mut args: Vec<OsString> =
            options.into_iter().flat_map(|(flag, value)| [flag.into(), value]).collect();
        args.extend(["recover".into(), "--from".into(), self.from.into_os_string()]);
        if let Some(file) = self.key_file {
            args.extend(["--key-file".into(), file.into_os_string()]);
        }
        let switches = [("--dry-run", self.dry_run), ("--yes", self.yes)];
        args.extend(
            switches.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.into()),
        );
        Err(exec_daemon(&args))
    }
}

/// Replaces this process by the daemon's program. Returns only the error if that fails.
pub fn exec_daemon(arguments: &[OsString]) -> Error {
    let binary = daemon_path();
    let error = Command::new(&binary).args(arguments).exec();
    anyhow!("cannot run {}: {error}", binary.display())
}

/// What the daemon's program writes. It may ask the user for a key meanwhile, and says itself what goes wrong.
pub fn daemon_output(arguments: &[OsString]) -> Result<Vec<u8>> {
    let binary = daemon_path();
    let mut command = Command::new(&binary);
    let command = command.args(arguments).stdin(Stdio::inherit()).stderr(Stdio::inherit());
    let output = command.output().with_context(|| format!("cannot run {}", binary.display()))?;
    match output.status.code() {
        Some(0) => Ok(output.stdout),
        code => Err(SilentExit(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)).into()),
    }
}

fn daemon_path() -> PathBuf {
    let sibling = std::env::current_exe().map(|exe| exe.with_file_name(DAEMON_BINARY));
    sibling.ok().filter(|path| path.exists()).unwrap_or_else(|| PathBuf::from(DAEMON_BINARY))
}
