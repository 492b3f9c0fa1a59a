//! Access to the user's own filesystem.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use swarm_platform::SpecialFile;
use swarm_platform::fs::special_file;

use super::{FileAccess, directory_error, not_regular_error, read_limited};

/// Mount points of kernel pseudo-filesystems.
const PSEUDO_FS_ROOTS: [&str; 2] = ["/proc", "/sys"];

/// Every file that the process can read. For trusted Compose files only.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostFiles;

impl FileAccess for HostFiles {
    /// Rejects other file types, because reading a pipe or device may never finish.
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        let metadata = std::fs::metadata(path)?;

        // Some kernel pseudo-files appear to be regular files but never reach EOF.
        let is_pseudo_file = std::fs::canonicalize(path)
            .is_ok_and(|real| PSEUDO_FS_ROOTS.iter().any(|root| real.starts_with(root)));

        if is_pseudo_file {
            return Err(not_regular_error("a kernel pseudo-file"));
        }

        match special_file(&metadata) {
            None if metadata.is_dir() => Err(directory_error()),
            None => read_limited(File::open(path)?, max_bytes),
            Some(SpecialFile::Null) => Ok(Vec::new()),
            Some(SpecialFile::Pipe) => Err(not_regular_error("a pipe")),
            Some(SpecialFile::Socket) => Err(not_regular_error("a socket")),
            Some(SpecialFile::Device) => Err(not_regular_error("a device")),
        }
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn host_path(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }

    fn is_host(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_non_regular_files_without_blocking() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let error = |path: &Path| HostFiles.read(path, 10).unwrap_err().to_string();
        assert_eq!(error(&pipe), "expected a regular file, found a pipe");
        assert_eq!(error(Path::new("/dev/zero")), "expected a regular file, found a device");
        assert_eq!(error(dir.path()), "expected a regular file, found a directory");
        assert_eq!(
            error(Path::new("/proc/kmsg")),
            "expected a regular file, found a kernel pseudo-file"
        );
        assert_eq!(HostFiles.read(Path::new("/dev/null"), 10).unwrap(), b"");
        std::fs::write(dir.path().join("file"), "12345678901").unwrap();
        assert_eq!(error(&dir.path().join("file")), "file is larger than 10 bytes");
    }
}
