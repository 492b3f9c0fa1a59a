//! Packages from conda-forge. They are fetched with rattler, the conda project's library, which
//! unlike `micromamba` is available wherever Python is.
//!
//! A package is named as `NAME=VERSION` or `NAME=VERSION=BUILD_NUMBER`. A prefix such as `linux-64/`
//! selects another platform than this machine's. The package is only unpacked: its dependencies are
//! not fetched, and paths embedded in its files are not rewritten.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::{directory, python};
use crate::{process, workspace};

const RATTLER_VERSION: &str = "0.30.0";
const SCRIPT: &str = "xtask/src/setup/conda.py";

/// Replaces `prefix` with the files of a package. The directory appears only when it is complete.
pub fn install(package: &str, prefix: &Path) -> Result<()> {
    let partial = prefix.with_added_extension("partial");
    directory::remove(&partial)?;
    unpack(&[(package, partial.clone())])?;

    directory::remove(prefix)?;
    directory::move_path(&partial, prefix)
}

/// Unpacks each package into its directory. Packages may share a directory.
pub fn unpack(packages: &[(&str, PathBuf)]) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }

    let mut script = Command::new(install_rattler()?);
    script.arg(workspace::root().join(SCRIPT));
    for (package, dir) in packages {
        println!("setup: downloading {package}");
        script.arg(package).arg(dir);
    }
    process::capture(&mut script).map(drop)
}

/// Returns a Python interpreter that can import rattler.
fn install_rattler() -> Result<PathBuf> {
    let environment = directory::tools().join(format!("rattler-{RATTLER_VERSION}"));
    let _lock = directory::lock(&environment)?;

    let python = environment.join("bin/python");
    if !process::succeeds(Command::new(&python).args(["-c", "import rattler"])) {
        let package = format!("py-rattler=={RATTLER_VERSION}");
        python::create_venv(&environment, &["--ignore-installed", &package])?;
    }
    Ok(python)
}
