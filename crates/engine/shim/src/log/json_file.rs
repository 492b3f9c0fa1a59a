//! The files of the `json-file` driver: `ID-json.log`, `ID-json.log.1` and so on.
//!
//! They are hard links to the log's segments. Log shippers see Docker's names and rotation by
//! rename, while the engine's readers see names that never change, and the data is stored once.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/logger/loggerutils/logfile.go>.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::overwrite::overwrite;

/// Name of the settings file in the log directory.
const SETTINGS_FILE: &str = "writer.json";

/// Settings that the engine passes to the shim's log writer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WriterSettings {
    /// Path of `ID-json.log`, if the container uses the `json-file` driver.
    pub json_file: Option<PathBuf>,
    /// The `attrs` field of every record.
    pub attributes: BTreeMap<String, String>,
}

impl WriterSettings {
    /// Loads the settings of the log in `dir`, or the defaults if they are unreadable.
    pub fn load(dir: &Path) -> Self {
        let data = fs::read(dir.join(SETTINGS_FILE)).unwrap_or_default();
        serde_json::from_slice(&data).unwrap_or_default()
    }

    pub fn save(&self, dir: &Path) -> io::Result<()> {
        overwrite(&dir.join(SETTINGS_FILE), serde_json::to_vec(self)?)
    }
}

/// Makes `path` a link to `segment`, unless it already is one.
pub(super) fn link(segment: &Path, path: &Path) -> io::Result<()> {
    if let Ok(existing) = fs::symlink_metadata(path) {
        if existing.ino() == fs::metadata(segment)?.ino() {
            return Ok(());
        }
        fs::remove_file(path)?;
    }
    fs::hard_link(segment, path)
}

/// Renames `path` to `path.1`, `path.1` to `path.2` and so on, up to `path.{count}`. The previous
/// `path.{count}` is deleted.
pub(super) fn rotate(path: &Path, count: usize) {
    // Users delete these files to free disk space, so any of them may be missing. Other errors must
    // not stop logging either. After a failed rename, a log shipper misses one rotated file. The
    // engine's readers are not affected, because they open the segments.
    let _ = fs::remove_file(rotated_path(path, count));
    for number in (0..count).rev() {
        let _ = fs::rename(rotated_path(path, number), rotated_path(path, number + 1));
    }
}

fn rotated_path(path: &Path, number: usize) -> PathBuf {
    match number {
        0 => path.to_owned(),
        _ => path.with_added_extension(number.to_string()),
    }
}
