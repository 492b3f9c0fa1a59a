//! Merged view of an image's filesystem, read directly from the layer directories without mounting.
//! Symlinks are resolved within the image.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::lgetxattr;

/// Maximum number of symlinks followed per lookup. Matches the kernel limit.
const MAX_SYMLINKS: u32 = 40;
/// Extended attribute that hides a directory's contents in lower layers.
const OPAQUE_XATTR: &str = "trusted.overlay.opaque";

/// Merged filesystem of a layer stack. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tree {
    /// Layer directories, top layer first.
    layers: Vec<PathBuf>,
}

/// File, directory or symlink in a [`Tree`].
#[derive(Clone, Debug)]
pub struct Node {
    /// Path within the image, with all parent symlinks resolved.
    pub path: PathBuf,
    pub meta: Metadata,
    /// Backing paths on the host. A directory can exist in multiple layers.
    host_paths: Vec<PathBuf>,
}

/// Result of resolving a path.
#[derive(Clone, Debug)]
pub struct Resolution {
    /// Existing components, starting with the root.
    pub resolved: Vec<Node>,
    /// Trailing components that do not exist.
    pub missing: Vec<OsString>,
}

impl Resolution {
    /// Returns the final node if the entire path exists.
    pub fn target(&self) -> Option<&Node> {
        if self.missing.is_empty() { self.resolved.last() } else { None }
    }

    /// Returns the resolved path, including any missing components.
    pub fn path(&self) -> PathBuf {
        let mut path = self.resolved.last().map_or(PathBuf::from("/"), |node| node.path.clone());
        path.extend(&self.missing);
        path
    }

    /// Moves to the parent, as `..` does. The parent of the root is the root.
    fn pop(&mut self) {
        if self.missing.pop().is_none() && self.resolved.len() > 1 {
            self.resolved.pop();
        }
    }

    /// Looks up `name` in the final node. Nothing exists below a missing component.
    fn child(&self, name: &OsStr) -> io::Result<Option<Node>> {
        let Some(dir) = self.target() else { return Ok(None) };
        if !dir.is_dir() {
            let message = format!("{} is not a directory", dir.path.display());
            return Err(io::Error::new(ErrorKind::NotADirectory, message));
        }
        Tree::child(dir, name)
    }
}

impl Node {
    pub fn is_dir(&self) -> bool {
        self.meta.is_dir()
    }

    /// Returns the backing path on the host. For a directory in multiple layers, this is the
    /// topmost one.
    pub fn host_path(&self) -> &Path {
        self.host_paths.first().map_or(Path::new(""), PathBuf::as_path)
    }

    /// Returns whether the node is backed only by [`Node::host_path`].
    pub fn is_single_layer(&self) -> bool {
        self.host_paths.len() == 1
    }

    /// Opens a regular file.
    pub fn open(&self) -> io::Result<File> {
        OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW).open(self.host_path())
    }
}

impl Tree {
    /// Creates a tree from layer directories, top layer first.
    pub fn new(layers: Vec<PathBuf>) -> Self {
        Self { layers }
    }

    /// Returns the root directory, or `None` if there are no layers.
    pub fn root(&self) -> io::Result<Option<Node>> {
        let Some(top) = self.layers.first() else { return Ok(None) };
        let meta = fs::symlink_metadata(top)?;
        Ok(Some(Node { path: PathBuf::from("/"), meta, host_paths: self.layers.clone() }))
    }

    /// Looks up `name` in a directory by the rules of overlayfs: the topmost entry wins, and a
    /// directory is merged with the directories below it.
    pub fn child(dir: &Node, name: &OsStr) -> io::Result<Option<Node>> {
        let mut merged: Option<Node> = None;
        for host_path in &dir.host_paths {
            let host_path = host_path.join(name);
            let meta = match fs::symlink_metadata(&host_path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                meta => meta?,
            };

            let is_whiteout = meta.file_type().is_char_device() && meta.rdev() == 0;
            if is_whiteout {
                break;
            }

            let hides_lower_layers = !meta.is_dir() || is_opaque(&host_path);
            match &mut merged {
                None => {
                    merged =
                        Some(Node { path: dir.path.join(name), meta, host_paths: vec![host_path] })
                }
                Some(node) if meta.is_dir() => node.host_paths.push(host_path),
                // A directory hides non-directory entries in lower layers.
                Some(_) => {}
            }
            if hides_lower_layers {
                break;
            }
        }

        Ok(merged)
    }

    /// Returns a directory's entries, keyed by name.
    pub fn children(dir: &Node) -> io::Result<BTreeMap<OsString, Node>> {
        let mut names = BTreeSet::new();
        for host_path in &dir.host_paths {
            for entry in fs::read_dir(host_path)? {
                names.insert(entry?.file_name());
            }
        }

        let mut children = BTreeMap::new();
        for name in names {
            if let Some(child) = Self::child(dir, &name)? {
                children.insert(name, child);
            }
        }
        Ok(children)
    }

    /// Resolves a path from the root, following symlinks. A symlink in the final component is
    /// followed only if `follow_last` is set.
    pub fn resolve(&self, path: &Path, follow_last: bool) -> io::Result<Resolution> {
        let mut pending: Vec<OsString> = reversed_components(path);
        let mut resolution =
            Resolution { resolved: self.root()?.into_iter().collect(), missing: Vec::new() };
        let mut symlinks_followed = 0;

        while let Some(name) = pending.pop() {
            if name == ".." {
                resolution.pop();
                continue;
            }

            let Some(child) = resolution.child(&name)? else {
                resolution.missing.push(name);
                continue;
            };

            if !child.meta.is_symlink() || (pending.is_empty() && !follow_last) {
                resolution.resolved.push(child);
                continue;
            }

            symlinks_followed += 1;
            if symlinks_followed > MAX_SYMLINKS {
                let message = format!("too many levels of symbolic links in {}", path.display());
                return Err(io::Error::other(message));
            }

            let target = fs::read_link(child.host_path())?;
            if target.is_absolute() {
                resolution.resolved.truncate(1);
            }
            pending.extend(reversed_components(&target));
        }

        Ok(resolution)
    }
}

/// Returns the path's components in reverse order.
fn reversed_components(path: &Path) -> Vec<OsString> {
    let mut names = Vec::new();
    for component in path.components().rev() {
        match component {
            Component::Normal(name) => names.push(name.to_owned()),
            Component::ParentDir => names.push("..".into()),
            _ => {}
        }
    }
    names
}

fn is_opaque(host_path: &Path) -> bool {
    let mut value = [0; 1];
    lgetxattr(host_path, OPAQUE_XATTR, &mut value[..])
        .is_ok_and(|length| length == 1 && value == *b"y")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Creates two layers. The upper layer contains `app` and symlinks.
    fn tree(dir: &Path) -> Tree {
        let (low, high) = (dir.join("low"), dir.join("high"));
        for dir in [low.join("usr/lib"), low.join("app/old"), high.join("app")] {
            fs::create_dir_all(dir).unwrap();
        }
        fs::write(low.join("usr/lib/a"), "low").unwrap();
        fs::write(high.join("app/new"), "high").unwrap();
        symlink("usr/lib", low.join("lib")).unwrap();
        symlink("/../../../lib/../lib/a", high.join("link")).unwrap();
        symlink("loop", high.join("loop")).unwrap();
        Tree::new(vec![high, low])
    }

    #[test]
    fn symlinks_resolve_within_image() {
        let dir = tempfile::tempdir().unwrap();
        let tree = tree(dir.path());
        let resolution = tree.resolve(Path::new("/link"), true).unwrap();
        let node = resolution.target().unwrap();
        assert_eq!((node.path.as_path(), node.is_dir()), (Path::new("/usr/lib/a"), false));
        assert_eq!(io::read_to_string(node.open().unwrap()).unwrap(), "low");
        assert!(
            tree.resolve(Path::new("/link"), false).unwrap().target().unwrap().meta.is_symlink()
        );
        let new = tree.resolve(Path::new("lib/b/../c/d"), true).unwrap();
        assert_eq!((new.path(), new.missing.len()), (PathBuf::from("/usr/lib/c/d"), 2));
        assert!(tree.resolve(Path::new("/loop"), true).is_err());
        assert!(tree.resolve(Path::new("/link/x"), true).is_err());
    }

    #[test]
    fn directories_merge_all_layers() {
        let dir = tempfile::tempdir().unwrap();
        let tree = tree(dir.path());
        let app = tree.resolve(Path::new("/app"), true).unwrap().target().unwrap().clone();
        let names: Vec<_> = Tree::children(&app).unwrap().into_keys().collect();
        assert_eq!((names, app.is_single_layer()), (vec!["new".into(), "old".into()], false));
        assert!(Tree::default().resolve(Path::new("/a"), true).unwrap().resolved.is_empty());
    }
}
