//! Extracts a layer archive into a directory suitable for use as an overlayfs lower directory.
//!
//! Names, links, sizes and extended attributes are untrusted. All filesystem access uses
//! [`root::LayerRoot`], which cannot escape the directory. OCI whiteouts are converted to overlayfs
//! whiteouts. The caller ([`super::layers`]) decompresses the archive, verifies its digest and
//! removes the directory on failure.

mod path;
mod root;
#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::sys::time::TimeSpec;
use tar::EntryType;

use self::path::EntryPath;
use self::root::{LayerRoot, Meta, SpecialFile};
use super::disk_pressure::SpaceCheck;
use super::entries::{self, Entry, Metadata};
use super::error::{ImageError, IoContext, Limit, Result};

/// Maximum number of entries per layer. The largest real layers have a few hundred thousand.
pub(super) const MAX_ENTRIES: u64 = 2_000_000;
/// Maximum total length in bytes of a layer's directory paths, which are held in memory during
/// extraction. Real layers use a few megabytes.
const MAX_DIR_PATH_BYTES: usize = 64 << 20;

const WHITEOUT_PREFIX: &[u8] = b".wh.";
const OPAQUE_MARKER: &[u8] = b".wh..wh..opq";
const AUFS_META_PREFIX: &[u8] = b".wh..wh.";
/// Extended attributes that a layer may set, in addition to those of the `user` namespace.
const ALLOWED_XATTRS: [&[u8]; 3] =
    [b"security.capability", b"system.posix_acl_access", b"system.posix_acl_default"];

/// Extracts an uncompressed tar stream into the empty directory `dest`, up to the end-of-archive
/// marker. Returns the total file size in bytes, and fails if it exceeds `quota`. The caller must
/// sync the files.
pub(super) fn unpack(reader: impl Read, dest: &Path, quota: u64) -> Result<u64> {
    unpack_as(reader, dest, quota, ArchiveKind::Layer)
}

/// Like [`unpack`], but without whiteout handling. Files are owned by root unless
/// `preserve_owners` is set.
pub(super) fn unpack_plain(
    reader: impl Read,
    dest: &Path,
    quota: u64,
    preserve_owners: bool,
) -> Result<u64> {
    unpack_as(reader, dest, quota, ArchiveKind::Files { preserve_owners })
}

/// Interpretation of an archive's entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ArchiveKind {
    /// Image layer, in which special names denote whiteouts.
    Layer,
    Files {
        preserve_owners: bool,
    },
}

fn unpack_as(reader: impl Read, dest: &Path, quota: u64, kind: ArchiveKind) -> Result<u64> {
    let mut root = LayerRoot::open(dest)?;
    let mut space_check = SpaceCheck::new(dest);
    let mut dir_times = DirTimes::default();
    let mut entry_count = 0;
    let mut total_size = 0_u64;

    entries::for_each(reader, "layer archive", |entry| {
        entry_count += 1;
        // Implicitly created parent directories are included in the limit.
        if entry_count + root.implicit_dir_count() > MAX_ENTRIES {
            let subject = "number of layer entries".to_owned();
            return Err(ImageError::LimitExceeded { subject, limit: Limit::Count(MAX_ENTRIES) });
        }

        let path = EntryPath::parse(&entry.metadata.path)?;

        // Include the holes in sparse files, because they are written as zeros.
        total_size = total_size.saturating_add(entry.size());
        if total_size > quota {
            let subject = "unpacked image size".to_owned();
            return Err(ImageError::LimitExceeded {
                subject,
                limit: Limit::Bytes(entries::MAX_UNPACKED_SIZE),
            });
        }
        space_check.before_write(entry.size())?;

        let mut meta = allowed_metadata(&entry.metadata, &path)?;
        if kind == (ArchiveKind::Files { preserve_owners: false }) {
            meta.uid = 0;
            meta.gid = 0;
        }

        let is_applied =
            kind == ArchiveKind::Layer && apply_marker(&mut root, &path, &entry.metadata)?;
        if !is_applied && create_entry(&mut root, entry, &path, &meta)? {
            dir_times.record(path, meta.mtime)?;
        }
        Ok(())
    })?;

    // Set directory times last, because creating a file updates its parent's mtime.
    for (path, mtime) in dir_times.times.iter().rev() {
        root.set_dir_mtime(path, *mtime)?;
    }
    Ok(total_size)
}

/// Directory modification times to apply after all files are written.
#[derive(Default)]
struct DirTimes {
    times: Vec<(EntryPath, TimeSpec)>,
    path_bytes: usize,
}

impl DirTimes {
    fn record(&mut self, path: EntryPath, mtime: TimeSpec) -> Result<()> {
        self.path_bytes += path.full_path().as_os_str().len();
        if self.path_bytes > MAX_DIR_PATH_BYTES {
            let subject = "total length of the layer's directory paths".to_owned();
            return Err(ImageError::LimitExceeded {
                subject,
                limit: Limit::Bytes(MAX_DIR_PATH_BYTES as u64),
            });
        }
        self.times.push((path, mtime));
        Ok(())
    }
}

/// Applies an entry that has a special meaning in a layer. Returns `false` for ordinary entries.
fn apply_marker(root: &mut LayerRoot, path: &EntryPath, metadata: &Metadata) -> Result<bool> {
    // As in Docker, the root directory does not take the mode of the directory that was archived.
    let Some(name) = path.name().map(OsStr::as_bytes) else {
        return Ok(metadata.kind == EntryType::Directory);
    };

    // An archive of an overlay's upper directory has the whiteouts of overlayfs.
    let is_overlay_whiteout = metadata.kind == EntryType::Char && metadata.device == (0, 0);
    if is_overlay_whiteout && !name.starts_with(WHITEOUT_PREFIX) {
        root.create_whiteout(path)?;
        return Ok(true);
    }

    if name == OPAQUE_MARKER {
        root.mark_opaque(&path.parent_path()?)?;
    } else if let Some(hidden) = name.strip_prefix(WHITEOUT_PREFIX)
        && !name.starts_with(AUFS_META_PREFIX)
    {
        root.create_whiteout(&path.sibling(hidden)?)?;
    }
    Ok(name.starts_with(WHITEOUT_PREFIX))
}

/// Creates an entry. Returns `true` for directories, which need their mtime set later.
fn create_entry(
    root: &mut LayerRoot,
    entry: &mut Entry<'_>,
    path: &EntryPath,
    meta: &Meta,
) -> Result<bool> {
    let special_file = match entry.metadata.kind {
        EntryType::Directory => {
            root.create_dir(path, meta)?;
            return Ok(true);
        }
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            root.create_file(path, meta, entry)?;
            return Ok(false);
        }
        EntryType::Link => {
            root.create_hard_link(path, &EntryPath::parse(&link_target(entry, path)?)?, meta)?;
            return Ok(false);
        }
        EntryType::Symlink => SpecialFile::Symlink(link_target(entry, path)?),
        EntryType::Fifo => SpecialFile::Fifo,
        EntryType::Char => SpecialFile::Char(device_numbers(entry, path)?),
        EntryType::Block => SpecialFile::Block(device_numbers(entry, path)?),
        other => {
            return Err(ImageError::Unsupported(format!(
                "layer entry \"{path}\" has unknown type {:?}",
                char::from(other.as_byte())
            )));
        }
    };

    root.create_special_file(path, meta, &special_file)?;
    Ok(false)
}

fn link_target(entry: &Entry<'_>, path: &EntryPath) -> Result<Vec<u8>> {
    let target = &entry.metadata.link_target;
    if target.is_empty() || target.contains(&0) {
        return Err(path.unsafe_entry_error("link target is missing or invalid"));
    }
    Ok(target.clone())
}

fn device_numbers(entry: &Entry<'_>, path: &EntryPath) -> Result<(u32, u32)> {
    let (major, minor) = entry.metadata.device;
    let (Ok(major), Ok(minor)) = (u32::try_from(major), u32::try_from(minor)) else {
        return Err(path.unsafe_entry_error("invalid device number"));
    };

    // Overlayfs uses this device number for whiteouts.
    if entry.metadata.kind == EntryType::Char && major == 0 && minor == 0 {
        return Err(path.unsafe_entry_error("device 0:0 is reserved for whiteouts"));
    }
    Ok((major, minor))
}

/// Returns the part of an entry's metadata that is applied to its file.
fn allowed_metadata(metadata: &Metadata, path: &EntryPath) -> Result<Meta> {
    let xattrs = metadata.xattrs.iter().filter(|(name, _)| is_allowed_xattr(name));

    // Docker resets a time that is not a positive 64-bit number of nanoseconds.
    let is_in_range = (0..=i64::MAX / 1_000_000_000).contains(&metadata.mtime.tv_sec());
    let mtime = if is_in_range { metadata.mtime } else { TimeSpec::new(0, 0) };

    Ok(Meta {
        mode: metadata.mode,
        uid: owner_id(metadata.uid, path)?,
        gid: owner_id(metadata.gid, path)?,
        mtime,
        xattrs: xattrs.cloned().collect(),
    })
}

/// Converts an owner ID like `chown`, for which negative IDs such as -2 for `nobody` wrap around.
fn owner_id(id: i64, path: &EntryPath) -> Result<u32> {
    let id = u32::try_from(id).or_else(|_| i32::try_from(id).map(i32::cast_unsigned));
    id.map_err(|_| path.unsafe_entry_error("owner ID does not fit in 32 bits"))
}

/// Returns whether a layer may set this extended attribute. Other `trusted.*` and `security.*`
/// attributes control overlayfs and the host's security labels.
fn is_allowed_xattr(name: &[u8]) -> bool {
    let is_user_xattr = name.starts_with(b"user.") && !name.starts_with(b"user.overlay.");
    (is_user_xattr || ALLOWED_XATTRS.contains(&name)) && !name.contains(&0)
}

/// Adds the operation and entry path to a system call error.
fn with_entry_context<T>(path: &EntryPath, action: &str, result: nix::Result<T>) -> Result<T> {
    result.context(|| format!("{action} layer entry \"{path}\""))
}
