//! Third-party tools used by tests.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::command::workspace;

const INSTALL_HINT: &str = "add the tool to the test's #[ignore] reason and run `cargo xtask test`";

/// Returns the path of a downloaded tool's file, given relative to `target/clients`. Panics if it
/// is missing. `PATH` is not searched, because tests depend on the pinned version.
pub fn find_tool(name: &str) -> PathBuf {
    let path = workspace().join("target/clients").join(name);
    assert!(path.is_file(), "{} is missing: {INSTALL_HINT}", path.display());
    path
}

/// Returns the path of a program from a system package. Panics if it is not on `PATH`.
pub fn find_on_path(name: &str) -> PathBuf {
    let dirs = std::env::var_os("PATH").unwrap_or_default();
    let program =
        std::env::split_paths(&dirs).map(|dir| dir.join(name)).find(|path| path.is_file());
    program.unwrap_or_else(|| panic!("{name} is not on PATH: {INSTALL_HINT}"))
}

/// A background process with its output discarded. It is killed on drop.
#[derive(Debug)]
pub struct BackgroundProcess(Child);

impl BackgroundProcess {
    /// Spawns the command.
    pub fn start(command: &mut Command) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
