//! `cargo xtask docker-py [AREA…]`: runs the integration tests of the Docker SDK for Python against
//! a temporary daemon. Only the tests listed in `tests/docker-py/must-pass.txt` are run.
//!
//! - [`list`]: the required tests, grouped by area.
//! - [`suite`]: the tests and their dependencies, downloaded from PyPI.
//! - [`images`]: the images that the tests require.

mod images;
mod list;
mod suite;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, bail};

use crate::compiler::Compiler;
use crate::lab::Lab;
use crate::process;
use crate::{setup, workspace};
use suite::Suite;

const LAB_NAME: &str = "docker-py";
const HOST: &str = "m1";
/// Environment variable that specifies the directory of prebuilt binaries.
const BIN_DIR_VAR: &str = "SWARM_BIN_DIR";
/// File name of the Docker API socket, in the same directory as the `swarmctl` socket.
const SOCKET_NAME: &str = "docker.sock";

/// Runs the tests in the given areas, or all tests.
pub fn run(areas: &[String]) -> Result<()> {
    let bin_dir = std::env::var_os(BIN_DIR_VAR).map(PathBuf::from);
    run_on(bin_dir.as_deref(), areas)
}

/// Like [`run`], against the binaries in `bin_dir` or else a debug build.
pub fn run_on(bin_dir: Option<&Path>, areas: &[String]) -> Result<()> {
    let areas = list::read(areas)?;
    if !setup::is_root()? {
        bail!("docker-py must be run as root to start a daemon in a new namespace");
    }

    setup::run(setup::Purpose::Test)?;
    let dir = workspace::metadata()?.target_dir.join("docker-py");
    let suite = Suite::prepare(&dir)?;

    let bin_dir = match bin_dir {
        Some(bin_dir) => PathBuf::from(bin_dir),
        None => Compiler::Rustc.build("--bins")?,
    };

    let daemon = Daemon::start(Lab::new(&bin_dir, LAB_NAME))?;
    images::create(&daemon.0, HOST)?;
    let socket = daemon.socket()?;

    let mut failed = Vec::new();
    for area in &areas {
        let start_time = Instant::now();
        let failures = suite.run(&area.name, &area.tests, &socket)?;
        let total = area.tests.len();
        let seconds = start_time.elapsed().as_secs();
        println!("{}: {} of {total} passed in {seconds} s", area.name, total - failures.len());
        for failure in failures {
            println!("  {failure}");
            failed.push(failure);
        }
    }

    match failed.len() {
        0 => Ok(()),
        count => bail!("{count} required tests failed; see the logs in {}", dir.display()),
    }
}

/// A daemon in a single-host lab. The lab is removed on drop.
struct Daemon(Lab);

impl Daemon {
    fn start(lab: Lab) -> Result<Self> {
        // Clean up after an interrupted run.
        let _ = process::succeeds(&mut lab.command(&["down"]));
        let daemon = Self(lab);
        process::run(&mut daemon.0.command(&["up", "--managers", "1", "--no-cluster"]))?;
        Ok(daemon)
    }

    fn socket(&self) -> Result<PathBuf> {
        let path = self.0.socket(HOST)?.with_file_name(SOCKET_NAME);
        if !path.exists() {
            bail!("daemon socket not found at {}", path.display());
        }
        Ok(path)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Err(error) = process::capture(&mut self.0.command(&["down"])) {
            eprintln!("xtask: failed to remove lab {LAB_NAME}: {error:#}");
        }
    }
}
