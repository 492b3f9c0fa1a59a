//! Computes the layer that turns one filesystem into another.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use swarm_image::{Node, Tree};

use super::{Content, Entry, LayerEntries, WHITEOUT_PREFIX, list};
use crate::error::{BuildError, Result};

impl LayerEntries {
    /// Returns the changes of `tree`, which consists of the layers of `base` and further layers.
    /// Performs blocking I/O.
    pub fn difference(base: Tree, tree: &Tree) -> Result<Self> {
        let root = |tree: &Tree| tree.root().map_err(BuildError::io("read the image"));
        let mut stack = vec![(root(&base)?, root(tree)?)];
        let mut layer = Self::new(base, 0);
        while let Some((old_dir, Some(dir))) = stack.pop() {
            let mut old_children = children(old_dir.as_ref())?;
            for (name, child) in children(Some(&dir))? {
                let old = old_children.remove(&name);
                // Nothing at or below a path has changed if its topmost layer belongs to the base.
                if old.as_ref().is_some_and(|old| old.host_path() == child.host_path()) {
                    continue;
                }
                layer.add_node(&child, child.path.clone())?;
                if child.is_dir() {
                    stack.push((old.filter(Node::is_dir), Some(child)));
                }
            }

            // The remaining old entries were deleted.
            for name in old_children.into_keys() {
                let whiteout = [WHITEOUT_PREFIX, name.as_bytes()].concat();
                let entry =
                    Entry { content: Content::Text(Vec::new()), mode: 0, owner: (0, 0), mtime: 0 };
                layer.entries.insert(dir.path.join(OsStr::from_bytes(&whiteout)), entry);
            }
        }
        Ok(layer)
    }
}

fn children(dir: Option<&Node>) -> Result<BTreeMap<OsString, Node>> {
    dir.map_or(Ok(BTreeMap::new()), list)
}
