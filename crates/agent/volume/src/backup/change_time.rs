//! Change times, with which a backup recognizes the files that it need not read again.
//!
//! The library reuses the contents from the previous snapshot if a file's size, timestamps and
//! inode number are the same. That is safe only under the conditions in `copy::stamp`: the file was
//! written back well after its last change, and before it was read. Any other file is recorded with
//! the current time, which the next backup cannot match.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustic_core::jiff::Timestamp;
use rustic_core::repofile::Node;

use crate::copy::stamp::{SAFETY_WINDOW, has_reliable_stamps};

/// Source of the change times of one backup.
pub struct ChangeTimes {
    root: PathBuf,
    /// The directory of which `root` is a clone. The files of a clone are new in every backup.
    origin: Option<PathBuf>,
    /// Earlier change times are reliable. Seconds since the Unix epoch.
    reliable_before: i64,
}

impl ChangeTimes {
    /// Syncs the filesystem of `root` if that is necessary to rely on its change times.
    pub fn new(root: &Path, origin: Option<PathBuf>) -> io::Result<Self> {
        let dir = File::open(root)?;
        let now = Timestamp::now().as_second();

        let written_back_at = if !has_reliable_stamps(&dir)? {
            None
        } else if origin.is_some() {
            // Cloning has written back each file, while the containers were paused.
            Some(dir.metadata()?.ctime())
        } else {
            rustix::fs::syncfs(&dir).ok().map(|()| now)
        };

        let window = SAFETY_WINDOW.as_secs().cast_signed();
        let reliable_before = written_back_at.map_or(i64::MIN, |time| time.saturating_sub(window));
        Ok(Self { root: root.to_owned(), origin, reliable_before })
    }

    /// Records the identity of the regular file `path` in its node.
    pub fn apply(&self, path: &Path, stat: &Metadata, node: &mut Node) {
        let original = self.original(path, stat).filter(|stat| stat.ctime() < self.reliable_before);
        let Some(original) = original else {
            node.meta.ctime = Some(Timestamp::now());
            return;
        };

        let changed_at = Timestamp::new(original.ctime(), original.ctime_nsec() as i32);
        node.meta.ctime = Some(changed_at.unwrap_or_else(|_| Timestamp::now()));
        // A file with several links already has the inode number that a restore relies on.
        if node.meta.links <= 1 {
            node.meta.inode = original.ino();
        }
    }

    /// Returns the metadata of the file in the volume, unless it no longer resembles its clone.
    fn original(&self, path: &Path, stat: &Metadata) -> Option<Metadata> {
        let Some(origin) = &self.origin else { return Some(stat.clone()) };
        let original =
            fs::symlink_metadata(origin.join(path.strip_prefix(&self.root).ok()?)).ok()?;

        let is_same =
            original.len() == stat.len() && original.modified().ok() == stat.modified().ok();
        is_same.then_some(original)
    }
}
