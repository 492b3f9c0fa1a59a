//! Programs from conda-forge. They are installed with rattler, the conda project's installer library, which unlike
//! `micromamba` is available wherever Python is.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::python;
use crate::{process, workspace};

const INSTALLER: &str = "py-rattler==0.30.0";
const SCRIPT: &str = "xtask/src/setup/conda.py";

/// Installs a package, such as `restic=0.18.1`, into `prefix`.
pub fn install(package: &str, prefix: &Path) -> Result<()> {
    let environment = workspace::root().join("target/tools/rattler");
    let python = environment.join("bin/python");
    if !process::succeeds(Command::new(&python).args(["-c", "import rattler"])) {
        python::create_venv(&environment, &[INSTALLER])?;
    }
    process::run(Command::new(python).arg(workspace::root().join(SCRIPT)).arg(package).arg(prefix))
}
