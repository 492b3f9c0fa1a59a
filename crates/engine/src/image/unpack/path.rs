//! Checks the paths of a layer's entries before they are used on the disk. Pure.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use crate::excerpt::excerpt;
use crate::image::error::{ImageError, Result};

/// The kernel's own limits on a path and on one name in it.
const MAX_PATH: usize = 4095;
const MAX_NAME: usize = 255;

/// A path relative to the layer's root, without `.`, `..` and a leading `/`. Without a name it is the root itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EntryPath {
    parent: PathBuf,
    name: Option<OsString>,
}

impl EntryPath {
    /// A leading `/` means the layer's root, as in every container engine; `..` is refused.
    pub(super) fn parse(raw: &[u8]) -> Result<Self> {
        let reject = |reason: &str| ImageError::UnsafeEntry {
            path: excerpt(raw),
            reason: reason.to_owned(),
        };
        if raw.len() > MAX_PATH {
            return Err(reject("the path is longer than 4095 bytes"));
        }
        if raw.contains(&0) {
            return Err(reject("the path holds a zero byte"));
        }
        let mut parent = PathBuf::new();
        let mut name: Option<OsString> = None;
        for component in raw.split(|b| *b == b'/').filter(|c| !c.is_empty() && *c != b".") {
            if component == b".." {
                return Err(reject("\"..\" could leave the layer"));
            }
            if component.len() > MAX_NAME {
                return Err(reject("a name in it is longer than 255 bytes"));
            }
            if let Some(previous) = name.replace(OsString::from_vec(component.to_vec())) {
                parent.push(previous);
            }
        }
        Ok(Self { parent, name })
    }

    /// The folder above it, which is empty for an entry directly below the root.
    pub(super) fn parent(&self) -> &Path {
        &self.parent
    }

    pub(super) fn name(&self) -> Option<&OsStr> {
        self.name.as_deref()
    }

    /// The whole path, empty for the root.
    pub(super) fn full_path(&self) -> PathBuf {
        match &self.name {
            Some(name) => self.parent.join(name),
            None => PathBuf::new(),
        }
    }

    /// The folder above it as an entry path.
    pub(super) fn parent_path(&self) -> Result<Self> {
        Self::parse(self.parent.as_os_str().as_bytes())
    }

    /// Another name in the same folder; it must be a single, ordinary name.
    pub(super) fn sibling(&self, name: &[u8]) -> Result<Self> {
        let mut sibling = Self::parse(name)?;
        if sibling.name.is_none() || !sibling.parent.as_os_str().is_empty() {
            return Err(self.reject("the whiteout names nothing"));
        }
        sibling.parent.clone_from(&self.parent);
        Ok(sibling)
    }

    /// The error that refuses this entry.
    pub(super) fn reject(&self, reason: &str) -> ImageError {
        ImageError::UnsafeEntry { path: self.to_string(), reason: reason.to_owned() }
    }
}

impl fmt::Display for EntryPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&excerpt(self.full_path().as_os_str().as_bytes()))
    }
}
