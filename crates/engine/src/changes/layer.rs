//! Writes what a container has changed as the archive of a layer, in which `.wh.NAME` stands for something that was removed.

use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use super::entries::Entries;
use super::upper::{self, Upper};
use super::{Change, ChangeKind, changes};
use crate::image::MAX_BLOB;
use crate::plan::Plan;

/// Begins names that mean something in a layer.
const MARK: &[u8] = b".wh.";

/// Writes the archive, without these paths if they are empty. No file in it is newer than `newest`, in seconds since 1970. Blocks
/// on the disk.
pub fn write(
    plan: &Plan,
    output: impl Write,
    without: &[PathBuf],
    newest: Option<u64>,
) -> io::Result<()> {
    let mut archive = Entries::new(output, plan.users, newest);
    if let Some(upper) = Upper::of(plan)? {
        let all = changes(plan)?;
        // What was made for something else stays if there is more in it.
        let is_kept = |change: &&Change| {
            let is_own = |other: &Change| !without.contains(&other.path);
            is_own(change)
                || all.iter().any(|other| is_own(other) && other.path.starts_with(&change.path))
        };
        for change in all.iter().filter(is_kept) {
            match add(&mut archive, &upper, change) {
                Err(error) if upper::is_gone(&error) => {}
                added => added?,
            }
        }
    }
    archive.finish()
}

fn add(archive: &mut Entries<impl Write>, upper: &Upper, change: &Change) -> io::Result<()> {
    let name = change.path.strip_prefix("/").unwrap_or(&change.path);
    if change.kind == ChangeKind::Removed {
        return archive.remove(name);
    }
    let refuse = |why: String| Err(io::Error::other(format!("{}: {why}", change.path.display())));
    if name.file_name().is_some_and(|name| name.as_bytes().starts_with(MARK)) {
        return refuse("no image can have a name that begins with .wh.".to_owned());
    }
    let found = upper.find(&change.path)?;
    let meta = found.metadata();
    // Most of it may be holes, which take no room here but all of it in a layer.
    if meta.is_file() && meta.len() > MAX_BLOB {
        return refuse(format!("it has {} bytes, and a layer at most {MAX_BLOB}", meta.len()));
    }
    archive.add(name, &found)
}
