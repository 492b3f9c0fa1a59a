//! Tar writer that preserves all file metadata an image can store: ownership, hard links, devices,
//! FIFOs and the permitted extended attributes.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{fgetxattr, flistxattr, major, minor};
use rustix::io::Errno;
use tar::{Builder, EntryType, Header};

use crate::inode::Inode;
use crate::spec::{IdKind, IdMap};

/// Kernel limit in bytes for the list of extended attribute names and for each value.
const MAX_XATTR_SIZE: usize = 64 << 10;
/// Opaque whiteout, which hides a directory's contents in lower layers.
const OPAQUE_WHITEOUT: &str = ".wh..wh..opq";
/// Extended attribute that marks an opaque directory in overlayfs.
const OPAQUE_XATTR: &str = "trusted.overlay.opaque";
/// Extended attributes with which overlayfs references files in other layers. An archive cannot
/// represent these references.
const REFERENCE_XATTRS: [&str; 2] = ["trusted.overlay.redirect", "trusted.overlay.metacopy"];
const CAPABILITY_XATTR: &str = "security.capability";
/// ID that the kernel reports for IDs that are not mapped in the container.
const OVERFLOW_ID: u32 = 65534;

/// Writer for a layer archive.
pub struct LayerWriter<W: Write> {
    tar: Builder<BufWriter<W>>,
    /// ID mappings, if the container has a user namespace.
    id_map: Option<IdMap>,
    /// Upper bound for modification times, in seconds since the Unix epoch.
    max_mtime: Option<u64>,
    /// First archived path of each hard-linked file, keyed by device and inode.
    hard_link_targets: HashMap<(u64, u64), PathBuf>,
}

impl<W: Write> LayerWriter<W> {
    /// Creates a writer for a new archive.
    pub fn new(output: W, id_map: Option<IdMap>, max_mtime: Option<u64>) -> Self {
        let tar = Builder::new(BufWriter::new(output));
        Self { tar, id_map, max_mtime, hard_link_targets: HashMap::new() }
    }

    /// Finishes and flushes the archive.
    pub fn finish(self) -> io::Result<()> {
        self.tar.into_inner()?.flush()
    }

    /// Adds a file of any type under `name`.
    pub fn add(&mut self, name: &Path, inode: &Inode) -> io::Result<()> {
        let meta = inode.metadata();
        if meta.is_file() {
            self.add_file(name, &inode.open()?)
        } else if meta.is_dir() {
            let xattrs = read_xattrs(&inode.open()?)?;
            let is_opaque = xattrs.iter().any(|(name, _)| name == OPAQUE_XATTR);
            self.add_xattrs(xattrs, name)?;
            self.tar.append_data(&mut self.header(meta), name, io::empty())?;
            if is_opaque { self.add_marker(&name.join(OPAQUE_WHITEOUT)) } else { Ok(()) }
        } else if meta.is_symlink() {
            self.tar.append_link(&mut self.header(meta), name, inode.link_target()?)
        } else if meta.file_type().is_socket() {
            // Skip sockets, which are meaningless without their listening process.
            Ok(())
        } else {
            self.tar.append_data(&mut self.header(meta), name, io::empty())
        }
    }

    /// Adds a whiteout that deletes `name` from the lower layers.
    pub fn add_whiteout(&mut self, name: &Path) -> io::Result<()> {
        let mut whiteout = OsString::from(".wh.");
        whiteout.push(name.file_name().unwrap_or_default());
        self.add_marker(&name.with_file_name(whiteout))
    }

    fn add_file(&mut self, name: &Path, file: &File) -> io::Result<()> {
        let meta = file.metadata()?;
        let mut header = self.header(&meta);

        // A hard link needs the attributes too, because its owner is set again when it is unpacked,
        // which clears file capabilities.
        self.add_xattrs(read_xattrs(file)?, name)?;

        if meta.nlink() > 1 {
            let identity = (meta.dev(), meta.ino());
            let first_path = self.hard_link_targets.entry(identity).or_insert_with(|| name.into());
            // If the file is already in the archive under another name, add only a link to that.
            if first_path != name {
                header.set_entry_type(EntryType::Link);
                return self.tar.append_link(&mut header, name, &*first_path);
            }
        }

        header.set_size(meta.len());
        // Truncate or pad to the size in the header in case the file is being modified.
        let content = file.take(meta.len()).chain(io::repeat(0)).take(meta.len());
        self.tar.append_data(&mut header, name, content)
    }

    /// Adds an empty marker file.
    fn add_marker(&mut self, name: &Path) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_mode(0);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(0);
        self.tar.append_data(&mut header, name, io::empty())
    }

    /// Writes the extended attributes that images support as PAX records for the next entry.
    fn add_xattrs(&mut self, xattrs: Vec<(String, Vec<u8>)>, path: &Path) -> io::Result<()> {
        let mut exported = Vec::new();
        for (name, value) in xattrs {
            if REFERENCE_XATTRS.contains(&name.as_str()) {
                return Err(io::Error::other(format!(
                    "/{} references content in another layer through the attribute {name}",
                    path.display()
                )));
            }

            if name == CAPABILITY_XATTR {
                exported.push((format!("SCHILY.xattr.{name}"), strip_root_id(value)));
            } else if name.starts_with("user.") {
                exported.push((format!("SCHILY.xattr.{name}"), value));
            }
        }
        if exported.is_empty() {
            return Ok(());
        }

        let records = exported.iter().map(|(name, value)| (name.as_str(), value.as_slice()));
        self.tar.append_pax_extensions(records)
    }

    /// Builds a header with a size of zero.
    fn header(&self, meta: &Metadata) -> Header {
        let mut header = Header::new_gnu();
        header.set_metadata(meta);
        header.set_size(0);

        if let Some(max_mtime) = self.max_mtime {
            header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0).min(max_mtime));
        }

        header.set_uid(self.to_container_owner(IdKind::User, meta.uid()).into());
        header.set_gid(self.to_container_owner(IdKind::Group, meta.gid()).into());

        if meta.file_type().is_char_device() || meta.file_type().is_block_device() {
            // GNU headers have device number fields, so this cannot fail.
            let _ = header.set_device_major(major(meta.rdev()));
            let _ = header.set_device_minor(minor(meta.rdev()));
        }
        header
    }

    /// Maps a host UID or GID to the container's ID.
    fn to_container_owner(&self, kind: IdKind, id: u32) -> u32 {
        let Some(map) = &self.id_map else { return id };
        map.to_container(kind, id).unwrap_or(OVERFLOW_ID)
    }
}

/// Reads all extended attributes of an open file.
fn read_xattrs(file: &File) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut names = vec![0; MAX_XATTR_SIZE];
    let length = match flistxattr(file, &mut names[..]) {
        Err(Errno::OPNOTSUPP) => 0,
        result => result?,
    };

    let mut xattrs = Vec::new();
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; MAX_XATTR_SIZE];
        match fgetxattr(file, name, &mut value[..]) {
            // The attribute was removed concurrently.
            Err(Errno::NODATA) => continue,
            result => value.truncate(result?),
        }
        xattrs.push((String::from_utf8_lossy(name).into_owned(), value));
    }
    Ok(xattrs)
}

/// Converts version 3 file capabilities to version 2. Version 3 includes a root user ID and applies
/// only in the user namespace that set it (capabilities(7)), whereas version 2 applies in every
/// container.
fn strip_root_id(mut value: Vec<u8>) -> Vec<u8> {
    // The value starts with a little-endian 32-bit field whose highest byte is the version.
    const VERSION_OFFSET: usize = 3;
    const VERSION_2_SIZE: usize = 20;
    const VERSION_3_SIZE: usize = 24;

    if value.len() == VERSION_3_SIZE && value[VERSION_OFFSET] == 3 {
        value.truncate(VERSION_2_SIZE);
        value[VERSION_OFFSET] = 2;
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_root_id_from_file_capabilities() {
        let namespaced = [&[1, 0, 0, 3][..], &[7; 16], &[0, 0, 1, 0]].concat();
        assert_eq!(strip_root_id(namespaced), [&[1, 0, 0, 2][..], &[7; 16]].concat());
        let plain = [&[1, 0, 0, 2][..], &[7; 16]].concat();
        assert_eq!(strip_root_id(plain.clone()), plain);
    }
}
