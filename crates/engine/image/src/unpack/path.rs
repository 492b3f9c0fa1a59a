//! Validates layer entry paths before they are used on disk. Performs no I/O.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::error::{ImageError, Result};
use crate::excerpt;

/// Kernel limits on the length of a path and of a path component, in bytes.
const MAX_PATH_LEN: usize = 4095;
const MAX_NAME_LEN: usize = 255;

/// Normalized path relative to the layer root, without `.`, `..` or a leading `/`. A path without a
/// name refers to the root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EntryPath {
    parent: PathBuf,
    name: Option<OsString>,
}

impl EntryPath {
    /// Parses an entry path. As in Docker, a leading `/` refers to the layer root, and `..` removes
    /// the previous component. Fails if there is none.
    pub(super) fn parse(raw: &[u8]) -> Result<Self> {
        let reject = |reason: &str| ImageError::UnsafeEntry {
            path: excerpt(raw),
            reason: reason.to_owned(),
        };

        if raw.len() > MAX_PATH_LEN {
            return Err(reject("path exceeds 4095 bytes"));
        }
        if raw.contains(&0) {
            return Err(reject("path contains a NUL byte"));
        }

        let mut components = Vec::new();
        for component in raw.split(|byte| *byte == b'/') {
            match component {
                b"" | b"." => {}
                b".." => {
                    components.pop().ok_or_else(|| reject("\"..\" could escape the layer"))?;
                }
                _ if component.len() > MAX_NAME_LEN => {
                    return Err(reject("path component exceeds 255 bytes"));
                }
                _ => components.push(OsStr::from_bytes(component)),
            }
        }

        let name = components.pop().map(OsStr::to_owned);
        let parent = components.into_iter().collect();
        Ok(Self { parent, name })
    }

    /// Returns the parent directory, which is empty for top-level entries.
    pub(super) fn parent(&self) -> &Path {
        &self.parent
    }

    pub(super) fn name(&self) -> Option<&OsStr> {
        self.name.as_deref()
    }

    /// Returns the full path, which is empty for the root.
    pub(super) fn full_path(&self) -> PathBuf {
        match &self.name {
            Some(name) => self.parent.join(name),
            None => PathBuf::new(),
        }
    }

    /// Returns the parent directory as an entry path.
    pub(super) fn parent_path(&self) -> Result<Self> {
        Self::parse(self.parent.as_os_str().as_bytes())
    }

    /// Returns the path of `name` in the same directory. Fails unless `name` is a single normal
    /// component.
    pub(super) fn sibling(&self, name: &[u8]) -> Result<Self> {
        let mut sibling = Self::parse(name)?;
        if sibling.name.is_none() || !sibling.parent.as_os_str().is_empty() {
            return Err(self.unsafe_entry_error("whiteout has no valid target"));
        }
        sibling.parent.clone_from(&self.parent);
        Ok(sibling)
    }

    /// Creates an [`ImageError::UnsafeEntry`] for this entry.
    pub(super) fn unsafe_entry_error(&self, reason: &str) -> ImageError {
        ImageError::UnsafeEntry { path: self.to_string(), reason: reason.to_owned() }
    }
}

impl fmt::Display for EntryPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&excerpt(self.full_path().as_os_str().as_bytes()))
    }
}
