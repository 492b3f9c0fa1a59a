//! Changes the files in the tmpfs to those of a commit, and writes only the ones that differ.
//!
//! The result must equal a checkout into an empty directory, whichever commit preceded it.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use swarm_git::{ErrorKind, SourceError};

use crate::confinement::TREE_DIR;
use crate::git::{GIT_DIR, Git};

/// The index that describes the files in [`TREE_DIR`].
const INDEX: &str = "/scratch/git/index";
/// The index in which a commit and its submodules are combined.
const NEXT_INDEX: &str = "/scratch/git/next-index";
/// Maximum number of files in the pack directory. Each fetch adds up to three, and slows down Git.
const MAX_PACK_FILES: usize = 1000;

/// The list of files of the next checkout.
pub struct NextTree {
    git: Git,
}

impl NextTree {
    /// Starts with the files of a fetched commit.
    pub fn new(git: &Git, commit: &str) -> Result<Self, SourceError> {
        let git = git.with_index(NEXT_INDEX);
        fs::create_dir_all(TREE_DIR).map_err(checkout_error)?;
        run_in_tree(&git, &["read-tree", &format!("{commit}^{{commit}}")])?;
        Ok(Self { git })
    }

    /// Replaces the placeholder of a submodule with its files. `prefix` ends with a slash.
    pub fn add_submodule(&self, prefix: &str, commit: &str) -> Result<(), SourceError> {
        let path = prefix.trim_end_matches('/');
        run_in_tree(&self.git, &["update-index", "--force-remove", "--", path])?;
        run_in_tree(&self.git, &["read-tree", &format!("--prefix={prefix}"), commit]).map(drop)
    }

    /// Updates the files, and the index of `git`.
    pub fn check_out(self, git: &Git) -> Result<(), SourceError> {
        let tree = run_in_tree(&self.git, &["write-tree"])?;
        let tree = String::from_utf8_lossy(&tree);

        // Attributes such as `eol` change the contents of a file, but Git compares only its blob.
        let list_attributes = ["ls-files", "-z", "--stage", "--", "*.gitattributes"];
        if run_in_tree(git, &list_attributes)? != run_in_tree(&self.git, &list_attributes)? {
            remove_files().map_err(checkout_error)?;
        }
        fs::remove_file(NEXT_INDEX).map_err(checkout_error)?;

        trust_index().map_err(checkout_error)?;
        run_in_tree(git, &["read-tree", "--reset", "-u", tree.trim()])?;

        // Git does not remove the link that stood for a submodule of the previous commit.
        run_in_tree(git, &["clean", "-q", "-ffdx"]).map(drop)
    }
}

/// Runs a command in the directory of the files.
pub fn run_in_tree(git: &Git, args: &[&str]) -> Result<Vec<u8>, SourceError> {
    let args = [&["-C", TREE_DIR, "--work-tree=."][..], args].concat();
    git.run(&args, ErrorKind::InvalidContent)
}

/// Deletes the repository and its files if earlier fetches have left too many packs.
pub fn reset_if_fragmented() -> io::Result<()> {
    let pack_files = fs::read_dir(Path::new(GIT_DIR).join("objects/pack"));
    if pack_files.map_or(0, Iterator::count) <= MAX_PACK_FILES {
        return Ok(());
    }

    remove_files()?;
    fs::remove_dir_all(GIT_DIR)
}

/// Converts a failure to change the tmpfs.
pub fn checkout_error(error: io::Error) -> SourceError {
    SourceError::internal("check out the commit", error)
}

/// Empties [`TREE_DIR`] and its index.
fn remove_files() -> io::Result<()> {
    fs::remove_dir_all(TREE_DIR)?;
    fs::create_dir(TREE_DIR)?;
    ignore_missing(fs::remove_file(INDEX))
}

/// Keeps Git from hashing the files that it wrote in the same second as the index. It suspects that
/// they were edited afterwards, but their other users have no write access.
fn trust_index() -> io::Result<()> {
    let next_second = SystemTime::now() + Duration::from_secs(1);
    ignore_missing(File::open(INDEX).and_then(|index| index.set_modified(next_second)))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
