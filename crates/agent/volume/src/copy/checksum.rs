//! A checksum of the names, types, permissions, owners and contents in a tree. It does not depend on
//! the order of the entries or on the allocation of zeros, which can both change on their own.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use blake3::Hasher;
use rustix::fs::{CWD, FileType, Statx};

use super::block;
use super::error::{Context, Result};
use super::metadata::file_type;
use super::protocol::{CHUNK_SIZE, Extent};
use super::root::Root;
use super::source::SourceFile;
use super::walk::{Liveness, Step, Walk};

static ZERO_CHUNK: [u8; CHUNK_SIZE as usize] = [0; CHUNK_SIZE as usize];

/// Returns the checksum of a tree that is not changing, in hexadecimal.
pub fn run(root: &Root) -> Result<String> {
    let mut walk = Walk::new(root, Liveness::Idle)?;
    let mut buffer = vec![0; CHUNK_SIZE as usize];
    let mut sum = [0u8; blake3::OUT_LEN];

    while let Some(step) = walk.next_step()? {
        let Step::Entry(path, stat) = step else { continue };

        // Each hash covers a different path, so no two of them cancel out.
        let hash = hash_entry(root, &path, &stat, &mut buffer)?;
        for (total, byte) in sum.iter_mut().zip(hash.as_bytes()) {
            *total ^= byte;
        }
    }
    Ok(blake3::Hash::from(sum).to_string())
}

fn hash_entry(root: &Root, path: &Path, stat: &Statx, buffer: &mut [u8]) -> Result<blake3::Hash> {
    let mut hasher = Hasher::new();
    hasher.update(path.as_os_str().as_bytes()).update(&[0]);
    for field in [u32::from(stat.stx_mode), stat.stx_uid, stat.stx_gid] {
        hasher.update(&field.to_le_bytes());
    }

    match file_type(stat) {
        FileType::RegularFile => {
            hash_contents(&SourceFile::open(root, path)?, &mut hasher, buffer)?
        }
        FileType::Symlink => {
            let target = rustix::fs::readlinkat(CWD, root.absolute(path), Vec::new());
            hasher.update(target.context("read", path)?.as_bytes());
        }
        _ => {}
    }
    Ok(hasher.finalize())
}

/// Adds the size of the file, and each chunk that is not all zeros. Holes are not read.
fn hash_contents(source: &SourceFile<'_>, hasher: &mut Hasher, buffer: &mut [u8]) -> Result<()> {
    hasher.update(&source.stat.stx_size.to_le_bytes());

    let mut offset = 0;
    while offset < source.stat.stx_size
        && let Some(found) = block::next_data(&source.file, offset).context("read", source.path)?
    {
        let start = found - found % CHUNK_SIZE;
        offset = start + CHUNK_SIZE;

        let chunk = Extent { start, end: offset };
        let data = block::read(&source.file, chunk, buffer).context("read", source.path)?;
        if *data != ZERO_CHUNK[..data.len()] {
            hasher.update(&start.to_le_bytes()).update(data);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn changes_with_contents_and_names_but_not_with_holes() {
        let dir = tempfile::tempdir().unwrap();
        let checksum = || run(&Root::new(dir.path()).unwrap()).unwrap();
        let file = File::create(dir.path().join("a")).unwrap();
        file.write_all_at(b"x", 3 * CHUNK_SIZE).unwrap();
        let original = checksum();

        file.write_all_at(&ZERO_CHUNK, 100).unwrap();
        assert_eq!(checksum(), original);

        file.write_all_at(b"y", 3 * CHUNK_SIZE).unwrap();
        let damaged = checksum();
        assert_ne!(damaged, original);

        fs::rename(dir.path().join("a"), dir.path().join("b")).unwrap();
        assert_ne!(checksum(), damaged);
    }
}
