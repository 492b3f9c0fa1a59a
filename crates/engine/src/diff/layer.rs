//! Writes what a container has changed as the archive of a layer, in which `.wh.NAME` stands for something that was removed.

use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use super::entries::LayerWriter;
use super::upper::{self, UpperDir};
use super::{Change, ChangeKind, changes};
use crate::image::MAX_BLOB;
use crate::plan::Plan;

/// Begins names that mean something in a layer.
const WHITEOUT_PREFIX: &[u8] = b".wh.";

/// Writes the archive, without these paths if they are empty. No file in it is newer than `newest`, in seconds since 1970. Blocks
/// on the disk.
pub fn write(
    plan: &Plan,
    output: impl Write,
    excluded: &[PathBuf],
    max_mtime: Option<u64>,
) -> io::Result<()> {
    let mut archive = LayerWriter::new(output, plan.userns_root_id, max_mtime);
    if let Some(upper) = UpperDir::open(plan)? {
        let all_changes = changes(plan)?;
        // What was made for something else stays if there is more in it.
        let should_export = |change: &&Change| {
            let is_included = |other: &Change| !excluded.contains(&other.path);
            is_included(change)
                || all_changes
                    .iter()
                    .any(|other| is_included(other) && other.path.starts_with(&change.path))
        };
        for change in all_changes.iter().filter(should_export) {
            match add(&mut archive, &upper, change) {
                Err(error) if upper::is_stale(&error) => {}
                result => result?,
            }
        }
    }
    archive.finish()
}

fn add(archive: &mut LayerWriter<impl Write>, upper: &UpperDir, change: &Change) -> io::Result<()> {
    let name = change.path.strip_prefix("/").unwrap_or(&change.path);
    if change.kind == ChangeKind::Removed {
        return archive.add_whiteout(name);
    }
    let reject =
        |reason: String| Err(io::Error::other(format!("{}: {reason}", change.path.display())));
    if name.file_name().is_some_and(|name| name.as_bytes().starts_with(WHITEOUT_PREFIX)) {
        return reject("no image can have a name that begins with .wh.".to_owned());
    }
    let inode = upper.find(&change.path)?;
    let meta = inode.metadata();
    // Most of it may be holes, which take no room here but all of it in a layer.
    if meta.is_file() && meta.len() > MAX_BLOB {
        return reject(format!("it has {} bytes, and a layer at most {MAX_BLOB}", meta.len()));
    }
    archive.add(name, &inode)
}
