//! Environments of Python packages, from the registry that this machine's pip is configured for.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::process;

/// Makes an environment in `folder` with these packages, as in `requests==2.34.2`. Python is installed if it is missing.
pub fn create_venv(dir: &Path, packages: &[&str]) -> Result<()> {
    if !process::succeeds(Command::new("python3").args(["-c", "import ensurepip, venv"])) {
        super::install(&["python3-venv"])?;
    }
    process::run(Command::new("python3").args(["-m", "venv"]).arg(dir))?;
    process::run(pip(dir).args(["install", "--quiet"]).args(packages))
}

/// The package manager of an environment.
pub fn pip(environment: &Path) -> Command {
    Command::new(environment.join("bin/pip"))
}
