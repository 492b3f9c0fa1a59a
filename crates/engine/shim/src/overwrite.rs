//! Replaces the content of a file in place.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Like [`std::fs::write`], but does not empty the file first. Emptying it would make ext4 and XFS
/// flush the new content to disk when the file is closed.
pub fn overwrite(path: &Path, data: impl AsRef<[u8]>) -> io::Result<()> {
    let data = data.as_ref();
    let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.write_all(data)?;

    let len = data.len() as u64;
    if file.metadata()?.len() > len { file.set_len(len) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_grows_and_shrinks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hosts");
        for text in ["first", "the second", "3rd", ""] {
            overwrite(&path, text).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        }
    }
}
