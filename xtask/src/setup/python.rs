//! Python virtual environments, installed from pip's configured index.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::process;

/// Creates a virtual environment in `dir` with packages such as `requests==2.34.2`. Installs Python if necessary.
pub fn create_venv(dir: &Path, packages: &[&str]) -> Result<()> {
    if !process::succeeds(Command::new("python3").args(["-c", "import ensurepip, venv"])) {
        super::install(&["python3-venv"])?;
    }
    process::run(Command::new("python3").args(["-m", "venv"]).arg(dir))?;
    process::run(pip(dir).args(["install", "--quiet"]).args(packages))
}

/// Returns the `pip` command of a virtual environment.
pub fn pip(environment: &Path) -> Command {
    Command::new(environment.join("bin/pip"))
}
