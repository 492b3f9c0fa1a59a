//! Writes files into an archive with all that an image can keep of them: owners, links between them, devices, pipes, and the
//! extended attributes that images may have.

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

/// Most bytes of a file's extended attributes, and of one of them: the kernel's limit.
const MAX_XATTR_SIZE: usize = 64 << 10;
/// Hides what the layers below have in a folder.
const OPAQUE_WHITEOUT: &str = ".wh..wh..opq";
/// Says the same in an overlay.
const OPAQUE_XATTR: &str = "trusted.overlay.opaque";
/// Attributes by which an overlay refers to files in other layers, which an archive cannot.
const REFERENCE_XATTRS: [&str; 2] = ["trusted.overlay.redirect", "trusted.overlay.metacopy"];
const CAPABILITY_XATTR: &str = "security.capability";
/// Number of ids in a user namespace of a container.
const USERNS_SIZE: u32 = 1 << 16;
/// The id that the kernel shows for one that a container does not have.
const OVERFLOW_ID: u32 = 65534;

/// An archive that is being written.
pub struct LayerWriter<W: Write> {
    tar: Builder<BufWriter<W>>,
    /// The host's id for the container's root, if the container has users of its own.
    userns_base: Option<u32>,
    /// No file is said to be newer than this, in seconds since 1970.
    max_mtime: Option<u64>,
    /// Files with several names, by device and number.
    hard_links: HashMap<(u64, u64), PathBuf>,
}

impl<W: Write> LayerWriter<W> {
    /// Begins an archive.
    pub fn new(output: W, userns_base: Option<u32>, max_mtime: Option<u64>) -> Self {
        let tar = Builder::new(BufWriter::new(output));
        Self { tar, userns_base, max_mtime, hard_links: HashMap::new() }
    }

    /// Ends the archive.
    pub fn finish(self) -> io::Result<()> {
        self.tar.into_inner()?.flush()
    }

    /// Adds a file of any type under `name`.
    pub fn add(&mut self, name: &Path, inode: &Inode) -> io::Result<()> {
        let meta = inode.metadata();
        if meta.is_file() {
            self.add_file(name, &inode.open()?)
        } else if meta.is_dir() {
            let attributes = attributes(&inode.open()?)?;
            let is_opaque = attributes.iter().any(|(name, _)| name == OPAQUE_XATTR);
            self.add_attributes(attributes, name)?;
            self.tar.append_data(&mut self.header(meta), name, io::empty())?;
            if is_opaque { self.add_marker(&name.join(OPAQUE_WHITEOUT)) } else { Ok(()) }
        } else if meta.is_symlink() {
            self.tar.append_link(&mut self.header(meta), name, inode.link_target()?)
        } else if meta.file_type().is_socket() {
            // It means nothing without the program that listens on it.
            Ok(())
        } else {
            self.tar.append_data(&mut self.header(meta), name, io::empty())
        }
    }

    /// Says that the file of this name in the layers below is removed.
    pub fn add_whiteout(&mut self, name: &Path) -> io::Result<()> {
        let mut whiteout = OsString::from(".wh.");
        whiteout.push(name.file_name().unwrap_or_default());
        self.add_marker(&name.with_file_name(whiteout))
    }

    fn add_file(&mut self, name: &Path, file: &File) -> io::Result<()> {
        let meta = file.metadata()?;
        let mut header = self.header(&meta);
        if meta.nlink() > 1 {
            let first =
                self.hard_links.entry((meta.dev(), meta.ino())).or_insert_with(|| name.into());
            if first != name {
                header.set_entry_type(EntryType::Link);
                return self.tar.append_link(&mut header, name, &*first);
            }
        }
        self.add_attributes(attributes(file)?, name)?;
        header.set_size(meta.len());
        // A file that is being written has the length that the header tells.
        let content = file.take(meta.len()).chain(io::repeat(0)).take(meta.len());
        self.tar.append_data(&mut header, name, content)
    }

    /// Adds an empty file whose name has a meaning.
    fn add_marker(&mut self, name: &Path) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_mode(0);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(0);
        self.tar.append_data(&mut header, name, io::empty())
    }

    /// Adds those attributes of the next entry that images can have.
    fn add_attributes(&mut self, xattrs: Vec<(String, Vec<u8>)>, path: &Path) -> io::Result<()> {
        if let Some((name, _)) =
            xattrs.iter().find(|(name, _)| REFERENCE_XATTRS.contains(&name.as_str()))
        {
            let path = path.display();
            let message = format!("/{path} has no content of its own, but the attribute {name}");
            return Err(io::Error::other(message));
        }
        let exported = xattrs.into_iter().filter_map(|(name, value)| {
            let value = if name == CAPABILITY_XATTR { strip_root_id(value) } else { value };
            (name == CAPABILITY_XATTR || name.starts_with("user."))
                .then(|| (format!("SCHILY.xattr.{name}"), value))
        });
        let exported: Vec<(String, Vec<u8>)> = exported.collect();
        let records = exported.iter().map(|(name, value)| (name.as_str(), value.as_slice()));
        if exported.is_empty() { Ok(()) } else { self.tar.append_pax_extensions(records) }
    }

    /// A header without a length.
    fn header(&self, meta: &Metadata) -> Header {
        let mut header = Header::new_gnu();
        header.set_metadata(meta);
        header.set_size(0);
        if let Some(max_mtime) = self.max_mtime {
            header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0).min(max_mtime));
        }
        header.set_uid(self.container_id(meta.uid()).into());
        header.set_gid(self.container_id(meta.gid()).into());
        if meta.file_type().is_char_device() || meta.file_type().is_block_device() {
            // Headers of this format have numbers for devices.
            let _ = header.set_device_major(major(meta.rdev()));
            let _ = header.set_device_minor(minor(meta.rdev()));
        }
        header
    }

    /// The container's id for one of the host.
    fn container_id(&self, id: u32) -> u32 {
        let Some(first) = self.userns_base else { return id };
        id.checked_sub(first).filter(|id| *id < USERNS_SIZE).unwrap_or(OVERFLOW_ID)
    }
}

/// All extended attributes of an open file.
fn attributes(file: &File) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut names = vec![0; MAX_XATTR_SIZE];
    let length = match flistxattr(file, &mut names[..]) {
        Err(Errno::OPNOTSUPP) => 0,
        result => result?,
    };
    let mut xattrs = Vec::new();
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; MAX_XATTR_SIZE];
        match fgetxattr(file, name, &mut value[..]) {
            // It was removed meanwhile.
            Err(Errno::NODATA) => continue,
            result => value.truncate(result?),
        }
        xattrs.push((String::from_utf8_lossy(name).into_owned(), value));
    }
    Ok(xattrs)
}

/// Capabilities of a file that count in all containers. Those that a container has set count for its own root alone, whose id
/// follows them (capabilities(7), version 3).
fn strip_root_id(mut value: Vec<u8>) -> Vec<u8> {
    const VERSION: usize = 3;
    if value.len() == 24 && value[VERSION] == 3 {
        value.truncate(20);
        value[VERSION] = 2;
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
