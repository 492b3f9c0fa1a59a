//! Small files that only root can read. They are replaced as a whole: a reader finds the old one or the new one, also after a
//! power cut. All calls block.

use std::fs;
use std::io;
use std::path::Path;

use zeroize::Zeroizing;

/// Returns `None` if the file does not exist. Errors name the file.
pub fn read(path: &Path) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(Zeroizing::new(bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

/// Replaces `dir/name`, and makes the folder if it is missing.
pub fn write(dir: &Path, name: &str, data: &[u8]) -> io::Result<()> {
    let path = dir.join(name);
    let result =
        fs::create_dir_all(dir).and_then(|()| swarm_disk::write_atomic(&path, 0o600, data));
    result
        .map(drop)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}
