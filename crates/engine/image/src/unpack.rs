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
use tar::{Entry, EntryType};

use self::path::EntryPath;
use self::root::{LayerRoot, Meta, SpecialFile};
use super::disk_pressure::SpaceCheck;
use super::entries;
use super::error::{ImageError, IoContext, Result};

/// Maximum number of entries per layer. The largest real layers have a few hundred thousand.
pub(super) const MAX_ENTRIES: u64 = 2_000_000;
/// Maximum total length in bytes of a layer's directory paths, which are held in memory during
/// extraction. Real layers use a few megabytes.
const MAX_DIR_PATH_BYTES: usize = 64 << 20;
/// Maximum size representable in a ustar header. Larger sizes appear only in the PAX header.
const USTAR_MAX_SIZE: u64 = 0o77_777_777_777;

const WHITEOUT_PREFIX: &[u8] = b".wh.";
const OPAQUE_MARKER: &[u8] = b".wh..wh..opq";
const AUFS_META_PREFIX: &[u8] = b".wh..wh.";
const PAX_XATTR_PREFIX: &[u8] = b"SCHILY.xattr.";
const PAX_SPARSE_PREFIX: &[u8] = b"GNU.sparse.";

/// Extracts an uncompressed tar stream into the empty directory `dest`, up to the end-of-archive
/// marker. Returns the total file size in bytes, and fails if it exceeds `quota`.
pub(super) fn unpack(reader: impl Read, dest: &Path, quota: u64) -> Result<u64> {
    let size = unpack_as(reader, dest, quota, ArchiveKind::Layer)?;
    LayerRoot::open(dest)?.sync()?;
    Ok(size)
}

/// Like [`unpack`], but without whiteout handling or syncing. Files are owned by root unless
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
            return Err(ImageError::LimitExceeded { subject, limit: MAX_ENTRIES });
        }

        if entry.header().entry_type() == EntryType::XGlobalHeader {
            return Ok(());
        }
        let path = EntryPath::parse(&entry.path_bytes())?;

        // Include the holes in sparse files, because they are written as zeros.
        total_size = total_size.saturating_add(entry.size());
        if total_size > quota {
            let subject = "unpacked image size".to_owned();
            return Err(ImageError::LimitExceeded { subject, limit: entries::MAX_UNPACKED_SIZE });
        }
        space_check.before_write(entry.size())?;

        let mut meta = read_metadata(entry, &path)?;
        if kind == (ArchiveKind::Files { preserve_owners: false }) {
            meta.uid = 0;
            meta.gid = 0;
        }

        let is_whiteout = kind == ArchiveKind::Layer && apply_whiteout(&mut root, &path)?;
        if !is_whiteout && create_entry(&mut root, entry, &path, &meta)? {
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
            return Err(ImageError::LimitExceeded { subject, limit: MAX_DIR_PATH_BYTES as u64 });
        }
        self.times.push((path, mtime));
        Ok(())
    }
}

/// Applies a whiteout or opaque marker. Returns `false` for ordinary entries.
fn apply_whiteout(root: &mut LayerRoot, path: &EntryPath) -> Result<bool> {
    let name = path.name().map(OsStr::as_bytes).unwrap_or_default();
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
fn create_entry<R: Read>(
    root: &mut LayerRoot,
    entry: &mut Entry<'_, R>,
    path: &EntryPath,
    meta: &Meta,
) -> Result<bool> {
    let special_file = match entry.header().entry_type() {
        EntryType::Directory => {
            root.create_dir(path, meta)?;
            return Ok(true);
        }
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            root.create_file(path, meta, entry)?;
            return Ok(false);
        }
        EntryType::Link => {
            root.create_hard_link(path, &EntryPath::parse(&link_target(entry, path)?)?)?;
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

fn link_target<R: Read>(entry: &Entry<'_, R>, path: &EntryPath) -> Result<Vec<u8>> {
    match entry.link_name_bytes() {
        Some(target) if !target.is_empty() && !target.contains(&0) => Ok(target.into_owned()),
        _ => Err(path.unsafe_entry_error("link target is missing or invalid")),
    }
}

fn device_numbers<R: Read>(entry: &Entry<'_, R>, path: &EntryPath) -> Result<(u32, u32)> {
    let header = entry.header();
    let (Ok(Some(major)), Ok(Some(minor))) = (header.device_major(), header.device_minor()) else {
        return Err(path.unsafe_entry_error("invalid device number"));
    };

    // Overlayfs uses this device number for whiteouts.
    if major == 0 && minor == 0 {
        return Err(path.unsafe_entry_error("device 0:0 is reserved for whiteouts"));
    }
    Ok((major, minor))
}

/// Reads the owner, mode, mtime and extended attributes. PAX values override the ustar header.
fn read_metadata<R: Read>(entry: &mut Entry<'_, R>, path: &EntryPath) -> Result<Meta> {
    let malformed = |e: std::io::Error| ImageError::Invalid(format!("layer entry \"{path}\": {e}"));
    let header = entry.header();

    let mut meta = Meta {
        mode: header.mode().map_err(malformed)? & 0o7777,
        uid: owner_id(header.uid().map_err(malformed)?, path)?,
        gid: owner_id(header.gid().map_err(malformed)?, path)?,
        mtime: TimeSpec::new(header.mtime().map_err(malformed)?.cast_signed(), 0),
        xattrs: Vec::new(),
    };
    let header_size = header.entry_size().map_err(malformed)?;

    let Some(extensions) = entry.pax_extensions().map_err(malformed)? else {
        return Ok(meta);
    };

    for extension in extensions {
        let extension = extension.map_err(malformed)?;
        let key = extension.key_bytes();
        let value = extension.value_bytes();

        if let Some(name) = key.strip_prefix(PAX_XATTR_PREFIX) {
            if is_allowed_xattr(name) {
                meta.xattrs.push((name.to_vec(), value.to_vec()));
            }
        } else if key.starts_with(PAX_SPARSE_PREFIX) {
            return Err(ImageError::Unsupported(format!(
                "layer entry \"{path}\" is a sparse file in PAX format"
            )));
        } else if key == b"mtime" {
            meta.mtime = parse_pax_time(value)
                .ok_or_else(|| path.unsafe_entry_error("invalid modification time"))?;
        } else if key == b"size" {
            check_pax_size(value, header_size, path)?;
        }
    }
    Ok(meta)
}

fn owner_id(id: u64, path: &EntryPath) -> Result<u32> {
    u32::try_from(id).map_err(|_| path.unsafe_entry_error("owner ID does not fit in 32 bits"))
}

/// Rejects conflicting PAX and ustar sizes, which would cause different tar parsers to extract
/// different entries.
fn check_pax_size(pax_size: &[u8], header_size: u64, path: &EntryPath) -> Result<()> {
    let size = std::str::from_utf8(pax_size).ok().and_then(|text| text.parse::<u64>().ok());
    match size {
        Some(size) if size == header_size || size > USTAR_MAX_SIZE => Ok(()),
        Some(size) => Err(path.unsafe_entry_error(&format!(
            "PAX size {size} does not match header size {header_size}"
        ))),
        None => Err(path.unsafe_entry_error("invalid size")),
    }
}

/// Returns whether a layer may set this extended attribute. Other `trusted.*` and `security.*`
/// attributes control overlayfs and the host's security labels.
fn is_allowed_xattr(name: &[u8]) -> bool {
    let is_user_xattr = name.starts_with(b"user.") && !name.starts_with(b"user.overlay.");
    (is_user_xattr || name == b"security.capability") && !name.contains(&0)
}

/// Parses `seconds[.fraction]`, which may be negative.
fn parse_pax_time(value: &[u8]) -> Option<TimeSpec> {
    let text = std::str::from_utf8(value).ok()?;
    let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: i64 = integer.parse().ok()?;

    // Pad or truncate the fraction to nanoseconds. `parse` would accept a sign.
    if fraction.starts_with(['-', '+']) {
        return None;
    }
    let digits: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let nanos: i64 = digits.parse().ok()?;

    // The nanoseconds of a `timespec` are never negative: -1.25 is -2 plus 0.75.
    if text.starts_with('-') && nanos > 0 {
        return Some(TimeSpec::new(seconds.checked_sub(1)?, 1_000_000_000 - nanos));
    }
    Some(TimeSpec::new(seconds, nanos))
}

/// Adds the operation and entry path to a system call error.
fn with_entry_context<T>(path: &EntryPath, action: &str, result: nix::Result<T>) -> Result<T> {
    result.context(|| format!("{action} layer entry \"{path}\""))
}
