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
const MAX_ATTRIBUTES: usize = 64 << 10;
/// Hides what the layers below have in a folder.
const OPAQUE: &str = ".wh..wh..opq";
/// Says the same in an overlay.
const OPAQUE_ATTRIBUTE: &str = "trusted.overlay.opaque";
/// Attributes by which an overlay refers to files in other layers, which an archive cannot.
const REFERENCES: [&str; 2] = ["trusted.overlay.redirect", "trusted.overlay.metacopy"];
const CAPABILITY: &str = "security.capability";
/// Number of ids in a user namespace of a container.
const IDS: u32 = 1 << 16;
/// The id that the kernel shows for one that a container does not have.
const NOBODY: u32 = 65534;

/// An archive that is being written.
pub struct Entries<W: Write> {
    tar: Builder<BufWriter<W>>,
    /// The host's id for the container's root, if the container has users of its own.
    users: Option<u32>,
    /// No file is said to be newer than this, in seconds since 1970.
    newest: Option<u64>,
    /// Files with several names, by device and number.
    linked: HashMap<(u64, u64), PathBuf>,
}

impl<W: Write> Entries<W> {
    /// Begins an archive.
    pub fn new(output: W, users: Option<u32>, newest: Option<u64>) -> Self {
        let tar = Builder::new(BufWriter::new(output));
        Self { tar, users, newest, linked: HashMap::new() }
    }

    /// Ends the archive.
    pub fn finish(self) -> io::Result<()> {
        self.tar.into_inner()?.flush()
    }

    /// Adds a file of any type under `name`.
    pub fn add(&mut self, name: &Path, inode: &Inode) -> io::Result<()> {
        let found = inode.metadata();
        if found.is_file() {
            self.add_file(name, &inode.open()?)
        } else if found.is_dir() {
            let attributes = attributes(&inode.open()?)?;
            let is_opaque = attributes.iter().any(|(name, _)| name == OPAQUE_ATTRIBUTE);
            self.add_attributes(attributes, name)?;
            self.tar.append_data(&mut self.header(found), name, io::empty())?;
            if is_opaque { self.mark(&name.join(OPAQUE)) } else { Ok(()) }
        } else if found.is_symlink() {
            self.tar.append_link(&mut self.header(found), name, inode.link_target()?)
        } else if found.file_type().is_socket() {
            // It means nothing without the program that listens on it.
            Ok(())
        } else {
            self.tar.append_data(&mut self.header(found), name, io::empty())
        }
    }

    /// Says that the file of this name in the layers below is removed.
    pub fn remove(&mut self, name: &Path) -> io::Result<()> {
        let mut hidden = OsString::from(".wh.");
        hidden.push(name.file_name().unwrap_or_default());
        self.mark(&name.with_file_name(hidden))
    }

    fn add_file(&mut self, name: &Path, file: &File) -> io::Result<()> {
        let meta = file.metadata()?;
        let mut header = self.header(&meta);
        if meta.nlink() > 1 {
            let first = self.linked.entry((meta.dev(), meta.ino())).or_insert_with(|| name.into());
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
    fn mark(&mut self, name: &Path) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_mode(0);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(0);
        self.tar.append_data(&mut header, name, io::empty())
    }

    /// Adds those attributes of the next entry that images can have.
    fn add_attributes(&mut self, all: Vec<(String, Vec<u8>)>, path: &Path) -> io::Result<()> {
        if let Some((name, _)) = all.iter().find(|(name, _)| REFERENCES.contains(&name.as_str())) {
            let path = path.display();
            let text = format!("/{path} has no content of its own, but the attribute {name}");
            return Err(io::Error::other(text));
        }
        let kept = all.into_iter().filter_map(|(name, value)| {
            let value = if name == CAPABILITY { without_users(value) } else { value };
            (name == CAPABILITY || name.starts_with("user."))
                .then(|| (format!("SCHILY.xattr.{name}"), value))
        });
        let kept: Vec<(String, Vec<u8>)> = kept.collect();
        let records = kept.iter().map(|(name, value)| (name.as_str(), value.as_slice()));
        if kept.is_empty() { Ok(()) } else { self.tar.append_pax_extensions(records) }
    }

    /// A header without a length.
    fn header(&self, meta: &Metadata) -> Header {
        let mut header = Header::new_gnu();
        header.set_metadata(meta);
        header.set_size(0);
        if let Some(newest) = self.newest {
            header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0).min(newest));
        }
        header.set_uid(self.own(meta.uid()).into());
        header.set_gid(self.own(meta.gid()).into());
        if meta.file_type().is_char_device() || meta.file_type().is_block_device() {
            // Headers of this format have numbers for devices.
            let _ = header.set_device_major(major(meta.rdev()));
            let _ = header.set_device_minor(minor(meta.rdev()));
        }
        header
    }

    /// The container's id for one of the host.
    fn own(&self, id: u32) -> u32 {
        let Some(first) = self.users else { return id };
        id.checked_sub(first).filter(|id| *id < IDS).unwrap_or(NOBODY)
    }
}

/// All extended attributes of an open file.
fn attributes(file: &File) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut names = vec![0; MAX_ATTRIBUTES];
    let length = match flistxattr(file, &mut names[..]) {
        Err(Errno::OPNOTSUPP) => 0,
        listed => listed?,
    };
    let mut found = Vec::new();
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; MAX_ATTRIBUTES];
        match fgetxattr(file, name, &mut value[..]) {
            // It was removed meanwhile.
            Err(Errno::NODATA) => continue,
            read => value.truncate(read?),
        }
        found.push((String::from_utf8_lossy(name).into_owned(), value));
    }
    Ok(found)
}

/// Capabilities of a file that count in all containers. Those that a container has set count for its own root alone, whose id
/// follows them (capabilities(7), version 3).
fn without_users(mut value: Vec<u8>) -> Vec<u8> {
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
    fn capabilities_of_a_file_lose_the_container_that_set_them() {
        let own = [&[1, 0, 0, 3][..], &[7; 16], &[0, 0, 1, 0]].concat();
        assert_eq!(without_users(own), [&[1, 0, 0, 2][..], &[7; 16]].concat());
        let plain = [&[1, 0, 0, 2][..], &[7; 16]].concat();
        assert_eq!(without_users(plain.clone()), plain);
    }
}
