//! Creates tar archives from local files and safely extracts archives received from containers.

use std::fs;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Component, Path};

use anyhow::{Context, Result, bail};
use bytes::{Buf, Bytes};
use swarm_platform::fs::owner_only_dir_builder;
use swarm_platform::path::check_posix_path;
use tar::{Archive, Builder, EntryType};
use tokio::sync::mpsc;

use super::target::CopyTarget;

/// Maximum chunk size in bytes.
const CHUNK_SIZE: usize = 64 << 10;

/// Writer that sends chunks to a channel, blocking while the channel is full.
pub struct ChannelWriter(pub mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(CHUNK_SIZE)];
        match self.0.blocking_send(Bytes::copy_from_slice(bytes)) {
            Ok(()) => Ok(bytes.len()),
            Err(_) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reader that receives chunks from a channel, blocking while the channel is empty.
pub struct ChannelReader {
    chunks: mpsc::Receiver<Bytes>,
    pending: Bytes,
}

impl ChannelReader {
    pub fn new(chunks: mpsc::Receiver<Bytes>) -> Self {
        Self { chunks, pending: Bytes::new() }
    }
}

impl Iterator for ChannelReader {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        self.chunks.blocking_recv()
    }
}

impl Read for ChannelReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.pending.is_empty() {
            match self.next() {
                Some(chunk) => self.pending = chunk,
                None => return Ok(0),
            }
        }
        let count = self.pending.len().min(buffer.len());
        self.pending.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Archives a file or directory as `name`. An empty `name` archives the directory's contents.
pub fn pack(source: &Path, name: &str, writer: impl Write) -> Result<()> {
    let mut archive = Builder::new(BufWriter::with_capacity(CHUNK_SIZE, writer));
    archive.follow_symlinks(false);

    let is_link = source.is_symlink() && !name.is_empty();
    if source.is_dir() && !is_link {
        archive.append_dir_all(name, source)?;
    } else {
        archive.append_path_with_name(source, name)?;
    }

    archive.into_inner()?.flush()?;
    Ok(())
}

/// Extracts an archive. The source container is untrusted, so writes are confined to the target and
/// never follow symlinks from the archive or from an earlier copy. Files are owned by the current
/// user unless `keep_owners` is set.
pub fn unpack(reader: impl Read, target: &CopyTarget, keep_owners: bool) -> Result<()> {
    let mut archive = Archive::new(reader);
    archive.set_preserve_ownerships(keep_owners);
    let root = Path::new(&target.dir);

    // Apply directory permissions last, because they may deny write access.
    let mut dirs = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry.context("failed to read archive entry")?;
        check_posix_path(&entry.path_bytes())?;
        check_posix_path(&entry.link_name_bytes().unwrap_or_default())?;

        let path = entry.path()?.into_owned();
        if !path.starts_with(&target.name) {
            bail!("unexpected archive entry {}", path.display());
        }

        if entry.header().entry_type() == EntryType::Directory {
            create_dirs(root, &path)?;
            dirs.push(entry);
            continue;
        }

        create_dirs(root, path.parent().unwrap_or(Path::new("")))?;
        if root.join(&path).is_dir() && !root.join(&path).is_symlink() {
            bail!("cannot overwrite directory {} with a non-directory", root.join(&path).display());
        }
        if entry.header().entry_type() == EntryType::Link {
            prepare_hard_link(target, &path, &entry.link_name()?.unwrap_or_default())?;
        }
        if !entry.unpack_in(root)? {
            bail!("archive entry {} escapes the destination", path.display());
        }
    }

    // Children before their parents, whose permissions may deny access to them.
    dirs.sort_by(|a, b| b.path_bytes().cmp(&a.path_bytes()));
    for mut dir in dirs {
        dir.unpack_in(root)?;
    }
    Ok(())
}

/// Checks that the file that a hard link points to is part of the copy, and deletes any existing
/// file at `path` so that the link can be created.
fn prepare_hard_link(target: &CopyTarget, path: &Path, source: &Path) -> Result<()> {
    if !source.starts_with(&target.name) {
        bail!("hard link target {} is outside the destination", source.display());
    }

    let root = Path::new(&target.dir);
    // As a side effect, `create_dirs` rejects `..` and symlinks among the parent directories of
    // `source`.
    create_dirs(root, source.parent().unwrap_or(Path::new("")))?;
    match fs::remove_file(root.join(path)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("failed to replace {}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Creates the missing directories of `path` below `root`. Fails if a component exists and is not a
/// directory.
fn create_dirs(root: &Path, path: &Path) -> Result<()> {
    let mut current = root.to_owned();
    for component in path.components() {
        match component {
            Component::CurDir => continue,
            Component::Normal(name) => current.push(name),
            _ => bail!("archive entry {} escapes the destination", path.display()),
        }

        match fs::symlink_metadata(&current) {
            Ok(metadata) if metadata.is_dir() => {}
            Ok(_) => bail!("cannot overwrite non-directory {} with a directory", current.display()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                owner_only_dir_builder()
                    .create(&current)
                    .with_context(|| format!("failed to create directory {}", current.display()))?;
            }
            Err(error) => return Err(error).with_context(|| current.display().to_string()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    fn target(dir: &Path, name: &str) -> CopyTarget {
        CopyTarget { dir: dir.display().to_string(), name: name.to_owned() }
    }

    #[test]
    fn round_trips_under_new_name() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("a/b")).unwrap();
        fs::write(dir.path().join("a/b/file"), "text").unwrap();
        symlink("b/file", dir.path().join("a/link")).unwrap();
        let mut archive = Vec::new();
        pack(&dir.path().join("a"), "new", &mut archive).unwrap();
        unpack(&archive[..], &target(dir.path(), "new"), false).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("new/link")).unwrap(), "text");
        archive.clear();
        pack(&dir.path().join("a"), "", &mut archive).unwrap();
        unpack(&archive[..], &target(&dir.path().join("new/b"), ""), false).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("new/b/b/file")).unwrap(), "text");
    }

    #[test]
    fn hard_links_replace_files_within_destination_only() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("private"), "secret").unwrap();
        fs::create_dir(dir.path().join("copy")).unwrap();
        fs::write(dir.path().join("copy/file"), "text").unwrap();
        let link_to = |source: &str| {
            let mut archive = Builder::new(Vec::new());
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            archive.append_link(&mut header, "copy/link", source).unwrap();
            unpack(&archive.into_inner().unwrap()[..], &target(dir.path(), "copy"), false)
        };
        link_to("copy/file").unwrap();
        link_to("copy/file").unwrap();
        link_to("private").unwrap_err();
        link_to("copy/../private").unwrap_err();
        assert_eq!(fs::read_to_string(dir.path().join("copy/link")).unwrap(), "text");
    }

    #[test]
    fn rejects_entries_outside_destination() {
        let dir = tempfile::tempdir().unwrap();
        let (inside, outside) = (dir.path().join("in"), dir.path().join("out"));
        for path in [&inside, &outside] {
            fs::create_dir(path).unwrap();
        }
        fs::write(dir.path().join("file"), "x").unwrap();
        symlink(&outside, dir.path().join("link")).unwrap();
        let unpack_error = |entries: &[(&str, &str)]| {
            let mut archive = Builder::new(Vec::new());
            archive.follow_symlinks(false);
            for (source, name) in entries {
                archive.append_path_with_name(dir.path().join(source), name).unwrap();
            }
            let archive = archive.into_inner().unwrap();
            unpack(&archive[..], &target(&inside, "copy"), false).unwrap_err().to_string()
        };
        assert!(unpack_error(&[("file", ".profile")]).contains("unexpected archive entry"));
        unpack_error(&[("link", "copy"), ("file", "copy/written")]);
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
        assert!(!inside.join(".profile").exists());
    }

    #[test]
    fn does_not_follow_symlinks_from_earlier_copy() {
        let dir = tempfile::tempdir().unwrap();
        let (first, second) = (dir.path().join("first"), dir.path().join("second"));
        fs::create_dir_all(second.join("old")).unwrap();
        fs::create_dir_all(&first).unwrap();
        fs::create_dir(dir.path().join("home")).unwrap();
        fs::create_dir(dir.path().join("keys")).unwrap();
        symlink("../../keys", first.join("old")).unwrap();
        fs::write(second.join("old/authorized"), "x").unwrap();
        let copy = |source: &Path| {
            let mut archive = Vec::new();
            pack(source, "logs", &mut archive).unwrap();
            unpack(&archive[..], &target(&dir.path().join("home"), "logs"), false)
        };
        copy(&first).unwrap();
        let error = copy(&second).unwrap_err().to_string();
        assert!(error.contains("cannot overwrite non-directory"), "{error}");
        assert_eq!(fs::read_dir(dir.path().join("keys")).unwrap().count(), 0);
        // Repeating the same copy succeeds.
        copy(&first).unwrap();
    }
}
