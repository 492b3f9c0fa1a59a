//! The digests of the files in a checkout, which are kept for the next commit.
//!
//! A digest is stored by the identity of its file. Git replaces a file instead of modifying it, and
//! a tmpfs does not reuse inode numbers, so new contents always have a new identity. A repository
//! can choose neither that number nor the change time.
#![forbid(unsafe_code)]

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use swarm_build_context::file_digest;
use swarm_git_sandbox::confinement::DIGESTS_DIR;

/// Length in bytes of the result of [`identity`].
const IDENTITY_LEN: usize = 32;
/// Length in bytes of a stored record: an identity and a SHA-256 digest.
const RECORD_LEN: usize = IDENTITY_LEN + 32;

/// Digests by the identity of their file.
pub struct Digests {
    previous: HashMap<Vec<u8>, Vec<u8>>,
    /// The digests that this commit has used. Only these are saved.
    current: HashMap<Vec<u8>, Vec<u8>>,
}

impl Digests {
    /// Reads the digests of the previous commit, if there are any.
    pub fn load() -> Self {
        let bytes = fs::read(records_path()).unwrap_or_default();

        let mut previous = HashMap::new();
        for record in bytes.as_chunks::<RECORD_LEN>().0 {
            let (identity, digest) = record.split_at(IDENTITY_LEN);
            previous.insert(identity.to_vec(), digest.to_vec());
        }
        Self { previous, current: HashMap::new() }
    }

    /// Returns the digest of a regular file, and reads the file only if that is unknown.
    pub fn get(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let identity = identity(&path.symlink_metadata()?);
        if let Some(digest) = self.current.get(&identity) {
            return Ok(digest.clone());
        }

        let digest = match self.previous.remove(&identity) {
            Some(digest) => digest,
            None => file_digest(File::open(path)?)?,
        };
        self.current.insert(identity, digest.clone());
        Ok(digest)
    }

    /// Stores the digests. If the tmpfs is full, the next commit computes the missing ones again.
    pub fn save(&self) {
        let mut bytes = Vec::new();
        for (identity, digest) in &self.current {
            bytes.extend_from_slice(identity);
            bytes.extend_from_slice(digest);
        }
        let _ = fs::write(records_path(), bytes);
    }
}

fn records_path() -> PathBuf {
    Path::new(DIGESTS_DIR).join("records")
}

fn identity(file: &Metadata) -> Vec<u8> {
    let fields = [
        file.ino().to_le_bytes(),
        file.ctime().to_le_bytes(),
        file.ctime_nsec().to_le_bytes(),
        file.size().to_le_bytes(),
    ];
    fields.concat()
}
