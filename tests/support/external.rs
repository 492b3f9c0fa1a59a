//! Third-party tools used by tests.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::command::workspace;

/// Returns the path of a tool installed by `cargo xtask setup`. Panics if it is missing.
pub fn find_tool(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = vec![workspace().join("target/clients")];
    dirs.extend(std::env::split_paths(&path));
    let tool = dirs.iter().map(|dir| dir.join(name)).find(|path| path.is_file());
    tool.unwrap_or_else(|| panic!("{name} is not installed: run cargo xtask setup"))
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
