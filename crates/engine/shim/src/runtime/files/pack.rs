//! Writes the tar archive of `cp`, with the entry names that Docker clients expect.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, fstatfs};
use tar::{Builder, EntryType, Header};

use crate::inode::Inode;

/// Size in bytes of the name and link name fields of a tar header.
const FIELD_SIZE: usize = 100;
/// Name of the GNU entries that hold longer names.
const LONG_NAME_ENTRY: &[u8] = b"././@LongLink";

/// Archives `path` under `name`. If `name` is empty, only the content of the directory is archived,
/// and `path` may be a symlink to it. Sockets, FIFOs and devices are skipped.
pub fn pack(path: &Path, name: &str, output: impl Write) -> io::Result<()> {
    let start = if name.is_empty() {
        Inode::lookup_following_symlinks(path)?
    } else {
        Inode::lookup(path)?
    };
    let kind = start.metadata().file_type();
    if !(kind.is_dir() || kind.is_file() || kind.is_symlink()) {
        return Err(io::Error::other("a pipe, socket or device cannot be copied"));
    }

    let mut packer = Packer { archive: Builder::new(output), hard_links: HashMap::new() };
    start.walk(name.into(), |inode, name| {
        if !name.as_os_str().is_empty() {
            packer.add(inode, name)?;
        }
        let should_descend = inode.metadata().is_dir() && !is_pseudo_filesystem(inode);
        Ok(should_descend)
    })?;
    packer.archive.into_inner()?.flush()
}

/// Returns whether a directory is on procfs or sysfs. These files do not belong to the container
/// and are not all readable.
fn is_pseudo_filesystem(directory: &Inode) -> bool {
    let kinds = [PROC_SUPER_MAGIC, SYSFS_MAGIC];
    fstatfs(directory).is_ok_and(|stat| kinds.contains(&stat.filesystem_type()))
}

struct Packer<W: Write> {
    archive: Builder<W>,
    /// The first entry name of each file with several links, by device and inode number.
    hard_links: HashMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<W> {
    fn add(&mut self, inode: &Inode, name: &Path) -> io::Result<()> {
        let metadata = inode.metadata();
        let mut header = Header::new_gnu();
        header.set_metadata(metadata);
        header.set_size(0);

        if metadata.is_dir() {
            // Joining an empty component adds the trailing slash.
            self.append(header, &name.join(""), io::empty())
        } else if metadata.is_symlink() {
            self.append_link(header, name, &inode.link_target()?)
        } else if !metadata.is_file() {
            Ok(())
        } else if let Some(first) = self.hard_link_target(inode, name) {
            header.set_entry_type(EntryType::Link);
            self.append_link(header, name, &first)
        } else {
            header.set_size(metadata.len());
            // The file may change its length while it is read, but the entry must match its header.
            // So the data is truncated, or padded with zeros, to the length in the header.
            let data = inode.open()?.take(metadata.len()).chain(io::repeat(0)).take(metadata.len());
            self.append(header, name, data)
        }
    }

    /// Returns the name under which the file is already in the archive, or records `name` as its
    /// first name.
    fn hard_link_target(&mut self, inode: &Inode, name: &Path) -> Option<PathBuf> {
        let metadata = inode.metadata();
        if metadata.nlink() < 2 {
            return None;
        }

        let first =
            self.hard_links.entry((metadata.dev(), metadata.ino())).or_insert_with(|| name.into());
        if first == name { None } else { Some(first.clone()) }
    }

    /// Appends an entry with exactly this name. The tar crate would strip a leading `./` and reject
    /// a leading `/`, but clients replace these prefixes with the destination name.
    fn append(&mut self, mut header: Header, name: &Path, data: impl Read) -> io::Result<()> {
        header.as_old_mut().name = self.name_field(name, EntryType::GNULongName)?;
        header.set_cksum();
        self.archive.append(&header, data)
    }

    /// Like [`Self::append`], for a symlink or a hard link to `target`.
    fn append_link(&mut self, mut header: Header, name: &Path, target: &Path) -> io::Result<()> {
        header.as_old_mut().name = self.name_field(name, EntryType::GNULongName)?;
        header.as_old_mut().linkname = self.name_field(target, EntryType::GNULongLink)?;
        header.set_cksum();
        self.archive.append(&header, io::empty())
    }

    /// Returns the header field for a name. A name that does not fit is first appended as an entry
    /// of type `long_type`.
    fn name_field(&mut self, name: &Path, long_type: EntryType) -> io::Result<[u8; FIELD_SIZE]> {
        let name = name.as_os_str().as_bytes();
        if name.len() > FIELD_SIZE {
            let mut header = Header::new_gnu();
            header.as_old_mut().name = to_header_field(LONG_NAME_ENTRY);
            header.set_entry_type(long_type);
            // The entry's data is the name with a terminating NUL.
            header.set_size(name.len() as u64 + 1);
            header.set_cksum();
            self.archive.append(&header, name.chain(&[0][..]))?;
        }
        Ok(to_header_field(name))
    }
}

/// Truncates or pads a name to the size of a header field.
fn to_header_field(name: &[u8]) -> [u8; FIELD_SIZE] {
    std::array::from_fn(|index| name.get(index).copied().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    /// Returns the entries as `name` or `name -> link`.
    fn entries(path: &Path, name: &str) -> Vec<String> {
        let mut archive = Vec::new();
        pack(path, name, &mut archive).unwrap();
        let line = |entry: io::Result<tar::Entry<'_, &[u8]>>| {
            let entry = entry.unwrap();
            let names = [Some(entry.path_bytes()), entry.link_name_bytes()];
            let names: Vec<_> =
                names.iter().flatten().map(|n| String::from_utf8_lossy(n)).collect();
            names.join(" -> ")
        };
        tar::Archive::new(&archive[..]).entries().unwrap().map(line).collect()
    }

    #[test]
    fn preserves_prefix_and_deduplicates_hard_links() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("a")).unwrap();
        fs::write(dir.path().join("a/f"), "text").unwrap();
        fs::hard_link(dir.path().join("a/f"), dir.path().join("g")).unwrap();
        assert_eq!(entries(dir.path(), "/"), ["/", "/a/", "/a/f", "/g -> /a/f"]);
        assert_eq!(entries(dir.path(), "."), ["./", "./a/", "./a/f", "./g -> ./a/f"]);
        assert_eq!(entries(dir.path(), ""), ["a/", "a/f", "g -> a/f"]);
    }

    #[test]
    fn long_names_and_link_targets_are_preserved() {
        let dir = tempfile::tempdir().unwrap();
        let long = "x".repeat(150);
        symlink(format!("../{long}"), dir.path().join(&long)).unwrap();
        assert_eq!(entries(dir.path(), "."), ["./".to_owned(), format!("./{long} -> ../{long}")]);
    }
}
