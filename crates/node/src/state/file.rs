//! Small files that are readable only by root. Writes are atomic and durable: a reader observes
//! either the old or the new content, even after a power loss. All functions perform blocking I/O.

use std::fs;
use std::io;
use std::path::Path;

use swarm_budget::block_in_place;
use zeroize::Zeroizing;

/// Reads a file. Returns `None` if it does not exist. Errors include the path.
pub fn read(path: &Path) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(Zeroizing::new(bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(with_path(&error, path)),
    }
}

/// Atomically replaces `dir/name`, creating the directory if necessary.
pub fn write(dir: &Path, name: &str, data: &[u8]) -> io::Result<()> {
    let path = dir.join(name);
    let result = block_in_place(|| {
        fs::create_dir_all(dir)?;
        swarm_disk::write_atomic(&path, 0o600, data).map(drop)
    });
    result.map_err(|error| with_path(&error, &path))
}

fn with_path(error: &io::Error, path: &Path) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
