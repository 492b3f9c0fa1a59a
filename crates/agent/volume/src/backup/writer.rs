//! Creation of the files of a snapshot.
//!
//! Every file is created exclusively, so no path leads through a symbolic link from the snapshot.
//! Contents are written in batches that are sorted by their position in the repository, so that one
//! request returns many blobs.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustic_core::repofile::{Node, NodeType};
use rustix::fs::{CWD, FileType, Mode};

use super::blob::{Blob, Index};
use super::error::{Result, file_error};
use super::node;
use super::progress::Progress;
use super::repository::Files;
use super::tree::Step;

/// Maximum number of chunks and nodes in a batch.
const BATCH_SIZE: usize = 16_384;
/// Number of concurrent requests.
const THREADS: usize = 4;
/// Maximum size of a request for several blobs, in bytes.
const MAX_REQUEST_SIZE: u64 = 4 << 20;
/// Maximum number of unused bytes between two blobs of a request.
const MAX_GAP: u64 = 256 << 10;
/// Granularity of holes, in bytes.
pub const BLOCK_SIZE: usize = 4096;

/// A blob and its position in a file.
struct Chunk {
    blob: Blob,
    path: Arc<Path>,
    offset: u64,
}

/// Consumer of the steps of a traversal.
pub struct Writer<'a> {
    files: &'a Files,
    index: &'a Index,
    progress: Progress,
    chunks: Vec<Chunk>,
    /// Files whose metadata is set after `chunks` are written.
    nodes: Vec<(PathBuf, Node)>,
    /// First path of each file with several links, by device and inode.
    links: HashMap<(u64, u64), PathBuf>,
}

impl<'a> Writer<'a> {
    /// Creates a writer with an empty batch.
    pub fn new(files: &'a Files, index: &'a Index, progress: Progress) -> Self {
        Self {
            files,
            index,
            progress,
            chunks: Vec::new(),
            nodes: Vec::new(),
            links: HashMap::new(),
        }
    }

    /// Creates a file or completes a directory. The result is incomplete until [`Writer::flush`].
    pub fn add(&mut self, step: Step<'_>) -> Result<()> {
        let (path, node) = match step {
            Step::Entry(path, node) => (path, node),
            Step::Leave(path, node) => return self.queue_metadata(path, node),
        };

        let error = |error: io::Error| file_error("create", path, error);
        if let Some(key) = link_key(node) {
            if let Some(original) = self.links.get(&key) {
                return fs::hard_link(original, path).map_err(error);
            }
            self.links.insert(key, path.to_owned());
        }

        match create(path, node).map_err(error)? {
            Some(file) => self.queue_contents(&file, path, node)?,
            // A directory gets its metadata when it is left, because its entries change its mtime.
            None if node.is_dir() => return Ok(()),
            None => {}
        }
        self.queue_metadata(path, node)
    }

    fn queue_contents(&mut self, file: &File, path: &Path, node: &Node) -> Result<()> {
        let path = Arc::<Path>::from(path);
        let mut offset = 0;
        for id in node.content.iter().flatten() {
            let blob = Blob::find(self.index, id)?;
            let size = blob.size;
            if !blob.is_zero() {
                self.chunks.push(Chunk { blob, path: path.clone(), offset });
                self.flush_if_full()?;
            }
            offset += size;
        }

        file.set_len(offset).map_err(|error| file_error("write", &path, error))
    }

    fn queue_metadata(&mut self, path: &Path, node: &Node) -> Result<()> {
        self.nodes.push((path.to_owned(), Node { content: None, ..node.clone() }));
        self.flush_if_full()
    }

    fn flush_if_full(&mut self) -> Result<()> {
        if self.chunks.len() + self.nodes.len() < BATCH_SIZE { Ok(()) } else { self.flush() }
    }

    /// Writes the queued contents and then the queued metadata.
    pub fn flush(&mut self) -> Result<()> {
        let mut chunks = std::mem::take(&mut self.chunks);
        chunks.sort_unstable_by_key(|chunk| (chunk.blob.pack, chunk.blob.range.start));

        let remaining = Mutex::new(&chunks[..]);
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| write_remaining(self.files, &remaining, &self.progress));
            }
        });
        self.files.backend.check()?;

        for (path, node) in self.nodes.drain(..) {
            node::apply(&path, &node)
                .map_err(|error| file_error("set the metadata of", &path, error))?;
        }
        Ok(())
    }
}

/// Returns the device and inode of a file that has several links.
pub fn link_key(node: &Node) -> Option<(u64, u64)> {
    let is_linked = !node.is_dir() && node.meta.links > 1 && node.meta.inode != 0;
    is_linked.then_some((node.meta.device_id, node.meta.inode))
}

/// Creates a file that only root can access. Returns it if it is a regular file.
fn create(path: &Path, node: &Node) -> io::Result<Option<File>> {
    let mknod = |kind, device| rustix::fs::mknodat(CWD, path, kind, Mode::empty(), device);
    match node.node_type {
        NodeType::File => {
            return File::options().write(true).create_new(true).mode(0o600).open(path).map(Some);
        }
        NodeType::Dir => DirBuilder::new().mode(0o700).create(path)?,
        NodeType::Symlink { .. } => std::os::unix::fs::symlink(node.node_type.to_link(), path)?,
        NodeType::Dev { device } => mknod(FileType::BlockDevice, device)?,
        NodeType::Chardev { device } => mknod(FileType::CharacterDevice, device)?,
        NodeType::Fifo => mknod(FileType::Fifo, 0)?,
        NodeType::Socket => mknod(FileType::Socket, 0)?,
    }
    Ok(None)
}

/// Takes requests from `remaining` until none is left or the job has failed.
fn write_remaining(files: &Files, remaining: &Mutex<&[Chunk]>, progress: &Progress) {
    while let Some(request) = next_request(remaining)
        && files.backend.failure().is_none()
    {
        if let Err(error) = write_chunks(files, request, progress) {
            files.backend.fail(error);
        }
    }
}

/// Removes the leading chunks that one request can return.
fn next_request<'a>(remaining: &Mutex<&'a [Chunk]>) -> Option<&'a [Chunk]> {
    let mut remaining = remaining.lock();
    let first = &remaining.first()?.blob;

    let mut count = 1;
    while let Some(Chunk { blob: next, .. }) = remaining.get(count) {
        let previous = &remaining[count - 1].blob;
        let fits = next.pack == first.pack
            && next.range.start <= previous.range.end + MAX_GAP
            && next.range.end <= first.range.start + MAX_REQUEST_SIZE;
        if !fits {
            break;
        }
        count += 1;
    }

    remaining.split_off(..count)
}

fn write_chunks(files: &Files, chunks: &[Chunk], progress: &Progress) -> Result<()> {
    let Some(Chunk { blob: first, .. }) = chunks.first() else { return Ok(()) };
    let start = first.range.start;
    let end = chunks.iter().map(|chunk| chunk.blob.range.end).fold(start, u64::max);
    let data = files.backend.read_exact(rustic_core::FileType::Pack, &first.pack, start..end)?;

    for Chunk { blob, path, offset } in chunks {
        let plaintext = blob.decode(&files.cipher, &data, start)?;
        write_sparse(path, *offset, &plaintext)
            .map_err(|error| file_error("write", path, error))?;
        progress.add(plaintext.len());
    }
    Ok(())
}

/// Writes `data` at `offset`, except for the blocks of the file in which it has only zeros.
fn write_sparse(path: &Path, offset: u64, data: &[u8]) -> io::Result<()> {
    let file = File::options().write(true).custom_flags(libc::O_NOFOLLOW).open(path)?;

    // `data[unwritten..position]` is the current run of blocks with data.
    let mut unwritten = 0;
    let mut position = 0;
    while position < data.len() {
        let block_offset = (offset + position as u64) as usize % BLOCK_SIZE;
        let end = data.len().min(position + BLOCK_SIZE - block_offset);

        let is_zero = data[position..end] == [0; BLOCK_SIZE][..end - position];
        if is_zero {
            file.write_all_at(&data[unwritten..position], offset + unwritten as u64)?;
            unwritten = end;
        }
        position = end;
    }

    file.write_all_at(&data[unwritten..], offset + unwritten as u64)
}
