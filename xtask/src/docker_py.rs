//! `cargo xtask docker-py [AREA…]`: the integration tests of Docker's Python library against a daemon that is started for them.
//! Those in the list of tests that must pass are run; see `tests/docker-py/must-pass.txt`.
//!
//! - [`list`]: the list, by areas.
//! - [`suite`]: the tests and what they run on, from the registry of Python packages.
//! - [`images`]: what they expect the daemon to have.

mod images;
mod list;
mod suite;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, bail};

use crate::lab::Lab;
use crate::process;
use crate::{setup, workspace};
use suite::Suite;

const LAB: &str = "docker-py";
const HOST: &str = "m1";
/// The variable with the folder of built programs, as for the other tests.
const BIN_DIR_VAR: &str = "SWARM_BIN_DIR";
/// The socket of Docker's API, beside the socket of `swarmctl`.
const SOCKET: &str = "docker.sock";

/// Runs the tests of these areas, or of all.
pub fn run(areas: &[String]) -> Result<()> {
    let areas = list::read(areas)?;
    if !setup::is_root()? {
        bail!("docker-py starts a daemon in a namespace of its own: run it as root");
    }
    setup::run()?;
    let dir = workspace::metadata()?.target.join("docker-py");
    let suite = Suite::prepare(&dir)?;
    let bin_dir = match std::env::var_os(BIN_DIR_VAR) {
        Some(bin_dir) => PathBuf::from(bin_dir),
        None => workspace::build_debug()?,
    };
    let daemon = Daemon::start(Lab::new(&bin_dir, LAB))?;
    images::create(&daemon.0, HOST)?;
    let socket = daemon.socket()?;
    let mut failed = Vec::new();
    for area in &areas {
        let start_time = Instant::now();
        let failures = suite.failures(&area.name, &area.tests, &socket)?;
        let (total, seconds) = (area.tests.len(), start_time.elapsed().as_secs());
        println!("{}: {} of {total} passed in {seconds} s", area.name, total - failures.len());
        for failure in failures {
            println!("  {failure}");
            failed.push(failure);
        }
    }
    match failed.len() {
        0 => Ok(()),
        count => bail!("{count} tests that must pass failed: {} tells more", dir.display()),
    }
}

/// A daemon on a host of a lab. Both end when this is dropped.
struct Daemon(Lab);

impl Daemon {
    fn start(lab: Lab) -> Result<Self> {
        // What an interrupted run has left.
        let _ = process::succeeds(&mut lab.lab(&["down"]));
        let daemon = Self(lab);
        process::run(&mut daemon.0.lab(&["up", "--managers", "1", "--no-cluster"]))?;
        Ok(daemon)
    }

    fn socket(&self) -> Result<PathBuf> {
        let path = self.0.socket(HOST)?.with_file_name(SOCKET);
        if !path.exists() {
            bail!("the daemon serves no socket at {}", path.display());
        }
        Ok(path)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Err(error) = process::capture(&mut self.0.lab(&["down"])) {
            eprintln!("xtask: could not take the lab {LAB} down: {error:#}");
        }
    }
}
