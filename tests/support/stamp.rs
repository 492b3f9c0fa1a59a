//! Copies of the binaries under test that have another version. See [`swarm_api::cluster::version::stamp`].

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use swarm_api::cluster::version::stamp;
use tempfile::TempDir;

use crate::command::binary;

/// A directory with `swarmd`, `swarmctl` and the helper programs. It is removed on drop.
pub struct StampedBinaries(TempDir);

impl StampedBinaries {
    /// Gives `swarmd` and `swarmctl` the version `version`. The helpers have none, and are links.
    pub fn new(version: &str) -> Self {
        Self::with_programs(version, &["swarmd", "swarmctl"])
    }

    /// Like [`Self::new`], but omits the large `swarmd`.
    pub fn client(version: &str) -> Self {
        Self::with_programs(version, &["swarmctl"])
    }

    fn with_programs(version: &str, names: &[&str]) -> Self {
        let dir = TempDir::with_prefix_in("swarm-stamped-", "/var/tmp").unwrap();
        for name in names {
            let mut content = std::fs::read(binary(name)).unwrap();
            stamp::rewrite(&mut content, version).unwrap();
            write_executable(&dir.path().join(name), &content);
        }

        for entry in binary("swarmd").parent().unwrap().read_dir().unwrap().flatten() {
            if entry.file_name().to_string_lossy().starts_with("swarmd-") {
                let link = dir.path().join(entry.file_name());
                std::os::unix::fs::symlink(entry.path(), link).unwrap();
            }
        }
        Self(dir)
    }

    /// Returns the directory.
    pub fn dir(&self) -> &Path {
        self.0.path()
    }

    /// Returns the path of a program.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }
}

/// Writes a program through a child process. If this process opened the file, a concurrent `fork`
/// by another test could keep it open, and running it would fail with `ETXTBSY`.
pub fn write_executable(path: &Path, content: &[u8]) {
    let mut writer = Command::new("sh");
    writer.args(["-ec", r#"cat >"$1"; chmod 755 "$1""#, "write"]).arg(path);
    let mut child = writer.stdin(Stdio::piped()).spawn().unwrap();

    child.stdin.take().unwrap().write_all(content).unwrap();
    assert!(child.wait().unwrap().success(), "failed to write {}", path.display());
}
