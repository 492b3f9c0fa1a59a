//! Access to files that are held in memory.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Formatter};
use std::io;
use std::path::{Path, PathBuf};

use super::{FileAccess, read_limited};
use crate::path::clean;

const UNAVAILABLE: &str = "local files are not available in an isolated deployment";

/// A fixed set of named files, such as those submitted to the web UI. Nothing is read from the
/// host.
#[derive(Clone, Default)]
pub struct MemoryFiles(BTreeMap<PathBuf, Vec<u8>>);

impl MemoryFiles {
    /// Adds a file, replacing any file with the same name.
    pub fn insert(&mut self, name: impl AsRef<Path>, contents: impl Into<Vec<u8>>) {
        self.0.insert(clean(name.as_ref()), contents.into());
    }
}

impl<N: AsRef<Path>, C: Into<Vec<u8>>> FromIterator<(N, C)> for MemoryFiles {
    fn from_iter<I: IntoIterator<Item = (N, C)>>(iter: I) -> Self {
        let mut files = Self::default();
        for (name, contents) in iter {
            files.insert(name, contents);
        }
        files
    }
}

/// Omits the contents, which can be secrets.
impl Debug for MemoryFiles {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl FileAccess for MemoryFiles {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        match self.0.get(&clean(path)) {
            Some(contents) => read_limited(contents.as_slice(), max_bytes),
            None => Err(io::Error::new(io::ErrorKind::NotFound, UNAVAILABLE)),
        }
    }

    fn exists(&self, path: &Path) -> bool {
        self.0.contains_key(&clean(path))
    }

    fn host_path(&self, _: &Path) -> io::Result<PathBuf> {
        Err(io::Error::new(io::ErrorKind::PermissionDenied, UNAVAILABLE))
    }
}

/// The files in the editor of the web UI. See [`FileAccess::is_partial`].
#[derive(Debug, Clone)]
pub struct PartialFiles(pub MemoryFiles);

impl FileAccess for PartialFiles {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        if self.exists(path) {
            return self.0.read(path, max_bytes);
        }
        let message = "the stack has no copy of it: add this file in the editor as a referenced \
                       file, or deploy with swarmctl";
        Err(io::Error::new(io::ErrorKind::NotFound, message))
    }

    fn exists(&self, path: &Path) -> bool {
        self.0.exists(path)
    }

    fn host_path(&self, path: &Path) -> io::Result<PathBuf> {
        self.0.host_path(path)
    }

    fn is_partial(&self) -> bool {
        true
    }
}
