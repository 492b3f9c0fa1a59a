//! Exports a container's changes as a layer archive, with `.wh.NAME` whiteouts for deleted files.

use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use swarm_image::MAX_BLOB_SIZE;
use swarm_shim::layer_writer::LayerWriter;

use super::upper::{self, UpperDir};
use super::{Change, ChangeKind, changes};
use crate::plan::Plan;

/// Prefix of reserved whiteout names.
const WHITEOUT_PREFIX: &[u8] = b".wh.";

/// Writes the layer archive. Paths in `excluded` are omitted unless they contain other changes.
/// Modification times are clamped to `max_mtime`, in seconds since the Unix epoch. Performs
/// blocking I/O.
pub fn write(
    plan: &Plan,
    output: impl Write,
    excluded: &[PathBuf],
    max_mtime: Option<u64>,
) -> io::Result<()> {
    let mut archive = LayerWriter::new(output, plan.id_map.clone(), max_mtime);
    if let Some(upper) = UpperDir::open(plan)? {
        let all_changes = changes(plan)?;
        for change in &all_changes {
            if !should_export(change, &all_changes, excluded) {
                continue;
            }
            match add_change(&mut archive, &upper, change) {
                Err(error) if upper::is_stale_entry(&error) => {}
                result => result?,
            }
        }
    }
    archive.finish()
}

/// An excluded directory is still exported if it contains a change that is not excluded.
fn should_export(change: &Change, all_changes: &[Change], excluded: &[PathBuf]) -> bool {
    if !excluded.contains(&change.path) {
        return true;
    }
    all_changes
        .iter()
        .any(|other| !excluded.contains(&other.path) && other.path.starts_with(&change.path))
}

fn add_change(
    archive: &mut LayerWriter<impl Write>,
    upper: &UpperDir,
    change: &Change,
) -> io::Result<()> {
    let name = change.path.strip_prefix("/").unwrap_or(&change.path);
    if change.kind == ChangeKind::Removed {
        return archive.add_whiteout(name);
    }

    let path = change.path.display();
    if name.file_name().is_some_and(|name| name.as_bytes().starts_with(WHITEOUT_PREFIX)) {
        let message = format!("{path}: file names starting with .wh. are not allowed in images");
        return Err(io::Error::other(message));
    }

    let inode = upper.open_path(&change.path)?;
    let meta = inode.metadata();
    // A sparse file uses little disk space here but takes its full size in a layer.
    if meta.is_file() && meta.len() > MAX_BLOB_SIZE {
        return Err(io::Error::other(format!(
            "{path}: file size of {} bytes exceeds the maximum layer size of {MAX_BLOB_SIZE} bytes",
            meta.len()
        )));
    }
    archive.add(name, &inode)
}
