//! A directory with one control socket for each process of a helper. There are several processes during an upgrade.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::client::{Client, Protocol, is_disconnected};

/// File extension of control sockets.
const EXTENSION: &str = "sock";

/// Returns the path of the control socket with the random number `id`.
pub fn path(dir: &Path, id: u32) -> PathBuf {
    dir.join(format!("{id:08x}.{EXTENSION}"))
}

/// Returns the paths of the control sockets in `dir`, which may not exist.
pub fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let is_socket =
        |path: &PathBuf| path.extension().is_some_and(|extension| extension == EXTENSION);
    paths.filter(|path| path.as_ref().map_or(true, is_socket)).collect()
}

/// Removes a control socket if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Stops all processes with a control socket in `dir` and waits for them to exit.
pub fn stop_all<P: Protocol>(dir: &Path) -> io::Result<()> {
    list(dir)?.iter().try_for_each(|path| match Client::<P>::connect_checked(path) {
        Err(error) if is_disconnected(&error) => remove(path),
        client => client?.stop(),
    })
}
