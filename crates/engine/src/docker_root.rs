//! The view of the engine's state that replaces Docker's data directory in bind mounts.
//!
//! The engine shares its root with the cluster's keys and Raft data, so the root itself is never
//! mounted. The view is a directory with mount points for an allow-list of subdirectories, and with
//! the symlinks through which cAdvisor finds writable layers.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::clean_path;

/// Docker's default data directory.
pub const DOCKER_ROOT: &str = "/var/lib/docker";
/// The subdirectories of the engine's root that the view contains. They have the same layout as
/// Docker's.
pub(crate) const SHARED_DIRS: [&str; 2] = ["containers", "volumes"];
/// Number of path components beneath a shared directory whose names the engine chooses.
const CONTENT_DEPTH: usize = 2;
/// The view's directory in the engine's root.
pub(crate) const VIEW_DIR: &str = "docker-root";
/// Symlinks and their targets. They also exist in the engine's root, which cAdvisor reads through
/// its mount of `/`.
const LINKS: [(&str, &str); 2] =
    [("overlay2", "containers"), ("image/overlay2/layerdb/mounts", "../../../containers")];

/// The part of the engine's state that a bind source refers to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StatePath {
    /// The whole view.
    Root,
    /// A directory in [`SHARED_DIRS`] or beneath them, and a path that must stay beneath it and may
    /// be empty.
    Shared { dir: PathBuf, subpath: PathBuf },
}

/// Creates the view and the symlinks if they are missing. Performs blocking I/O.
pub(crate) fn create_layout(engine_root: &Path) -> io::Result<()> {
    let view = engine_root.join(VIEW_DIR);
    for name in SHARED_DIRS {
        fs::create_dir_all(view.join(name))?;
    }

    for root in [engine_root, &view] {
        for (name, target) in LINKS {
            let link = root.join(name);
            fs::create_dir_all(link.parent().unwrap_or(root))?;
            match symlink(target, link) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                result => result?,
            }
        }
    }
    Ok(())
}

/// Maps a bind source to the engine's state. Returns `None` for an ordinary host path. Performs
/// blocking I/O.
pub(crate) fn translate(source: &Path, engine_root: &Path) -> Option<StatePath> {
    let cleaned = clean_path(source);
    // The cleaned path covers `..` after a missing directory, which the mount may create.
    let resolved = source.canonicalize().or_else(|_| cleaned.canonicalize());
    let is_engine_root =
        resolved.is_ok_and(|path| engine_root.canonicalize().is_ok_and(|root| root == path));
    if cleaned == Path::new(DOCKER_ROOT) || is_engine_root {
        return Some(StatePath::Root);
    }

    let relative = cleaned.strip_prefix(DOCKER_ROOT).ok()?;
    let (name, subpath) =
        SHARED_DIRS.iter().find_map(|name| Some((name, relative.strip_prefix(name).ok()?)))?;
    let dir = engine_root.join(name);

    // A volume that only a Docker installation has remains accessible, so that its data can be
    // migrated.
    let is_docker_data = cleaned.exists() && !dir.join(subpath).exists();
    (!is_docker_data).then(|| split_at_content(dir, subpath))
}

/// Moves `NAME/_data` or `ID/upper` to the base directory if the subpath continues in their
/// untrusted content, so that a relative symlink cannot reach another volume or container.
fn split_at_content(dir: PathBuf, subpath: &Path) -> StatePath {
    let content: PathBuf = subpath.components().skip(CONTENT_DEPTH).collect();
    if content.as_os_str().is_empty() {
        return StatePath::Shared { dir, subpath: subpath.to_owned() };
    }

    let dir = dir.components().chain(subpath.components().take(CONTENT_DEPTH)).collect();
    StatePath::Shared { dir, subpath: content }
}

/// Returns whether a bind mount of `source` contains a part of the engine's state.
pub fn overlaps(source: &Path, engine_root: &Path) -> bool {
    let source = clean_path(source);
    source.starts_with(engine_root)
        || engine_root.starts_with(&source)
        || source == Path::new(DOCKER_ROOT)
        || SHARED_DIRS.iter().any(|name| source.starts_with(Path::new(DOCKER_ROOT).join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translates_only_docker_state() {
        let temp = tempfile::tempdir().unwrap();
        let (root, link) = (temp.path().join("state"), temp.path().join("link"));
        fs::create_dir_all(root.join("volumes")).unwrap();
        symlink(&root, &link).unwrap();
        let translate = |source: &str| translate(Path::new(source), &root);
        let dotted = format!("{}/volumes/..", root.display());
        for source in ["/var/lib/docker/", "/var/lib//docker/x/..", link.to_str().unwrap(), &dotted]
        {
            assert_eq!(translate(source), Some(StatePath::Root), "{source}");
        }
        let volumes = |subpath: &str| StatePath::Shared {
            dir: root.join("volumes"),
            subpath: subpath.into(),
        };
        assert_eq!(translate("/var/lib/docker/volumes/"), Some(volumes("")));
        assert_eq!(translate("/var/lib/docker/volumes/v1/_data"), Some(volumes("v1/_data")));
        let content = StatePath::Shared { dir: root.join("volumes/v1/_data"), subpath: "a".into() };
        assert_eq!(translate("/var/lib/docker/volumes/v1/_data/a"), Some(content));
        assert_eq!(translate(&format!("{}/missing/..", root.display())), Some(StatePath::Root));
        for source in ["/var/lib/docker/volumes/../cluster", "/var/lib/docker-plugins", "/var/lib"]
        {
            assert_eq!(translate(source), None, "{source}");
        }
    }

    #[test]
    fn layer_paths_resolve_to_container_directory() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("containers/id")).unwrap();
        for _ in 0..2 {
            create_layout(root.path()).unwrap();
        }
        for path in ["overlay2/id", "image/overlay2/layerdb/mounts/id"] {
            assert!(root.path().join(path).is_dir(), "{path}");
        }
    }
}
