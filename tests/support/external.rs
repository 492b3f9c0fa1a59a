//! Programs of others that tests use.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::command::workspace;

/// The path of a program that `cargo xtask setup` has fetched or installed. None, with a message, if there is none.
pub fn find_tool(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = vec![workspace().join("target/clients")];
    dirs.extend(std::env::split_paths(&path));
    let tool = dirs.iter().map(|dir| dir.join(name)).find(|path| path.is_file());
    if tool.is_none() {
        eprintln!("skipped: {name} is not installed (cargo xtask setup)");
    }
    tool
}

/// A program in the background, which says nothing. It ends when this is dropped.
#[derive(Debug)]
pub struct BackgroundProcess(Child);

impl BackgroundProcess {
    /// Starts the program.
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
