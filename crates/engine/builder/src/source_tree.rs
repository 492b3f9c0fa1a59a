//! The filesystems from which a step copies or mounts files, and the digests of these files.

use std::path::PathBuf;
use std::sync::Arc;

use swarm_build_context::{Snapshot, read_capabilities};
use swarm_image::{LayerDigests, Node, TempDir, Tree};

use crate::error::{BuildError, Result};

/// A context, a stage or an image.
#[derive(Debug, Clone, Default)]
pub struct SourceTree {
    pub tree: Tree,
    /// Set for a cached context. Any task that reads its files must hold this, even after the build
    /// is canceled: the next build modifies an unused context, and could replace a directory with a
    /// symlink to the host's files.
    snapshot: Option<Snapshot>,
    /// Set for a stage or an image.
    layer_dirs: Vec<PathBuf>,
    /// The root of a stage without layers.
    _empty_dir: Option<Arc<TempDir>>,
}

impl SourceTree {
    /// `root` is the root of the context, which may be a subdirectory of the snapshot.
    pub fn for_context(root: PathBuf, snapshot: Option<Snapshot>) -> Self {
        Self { tree: Tree::new(vec![root]), snapshot, ..Self::default() }
    }

    pub fn for_layers(layer_dirs: Vec<PathBuf>) -> Self {
        Self { tree: Tree::new(layer_dirs.clone()), layer_dirs, ..Self::default() }
    }

    /// Returns the files of `scratch`. `dir` must be empty.
    pub fn for_scratch(dir: TempDir) -> Self {
        let tree = Tree::new(vec![dir.path().to_owned()]);
        Self { tree, _empty_dir: Some(Arc::new(dir)), ..Self::default() }
    }

    /// Calls `hash` with the digests of the files, and stores the new ones for the next build.
    /// Performs blocking I/O.
    pub fn with_digests<T>(&self, hash: impl FnOnce(&mut FileDigests<'_>) -> T) -> T {
        let layers = LayerDigests::new(&self.layer_dirs);
        let mut digests = FileDigests { snapshot: self.snapshot.as_ref(), layers };

        let result = hash(&mut digests);
        digests.layers.save();
        result
    }
}

/// Identifies regular files for a cache key. Reads only files that no earlier build has hashed.
pub struct FileDigests<'a> {
    snapshot: Option<&'a Snapshot>,
    layers: LayerDigests,
}

impl FileDigests<'_> {
    /// Returns the digest of the contents, followed by the file capabilities.
    pub fn get(&mut self, file: &Node) -> Result<Vec<u8>> {
        let path = file.host_path();
        if let Some(entry) = self.snapshot.and_then(|snapshot| snapshot.file(path)) {
            return Ok([entry.digest.as_slice(), entry.capabilities.as_slice()].concat());
        }

        let context = format!("read {}", file.path.display());
        let digest = self.layers.digest(file).map_err(BuildError::io(context))?;
        Ok([digest, read_capabilities(path)].concat())
    }
}
