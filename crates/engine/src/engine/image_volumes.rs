//! The volumes that an image declares with `VOLUME`: which of them a container gets, and with which
//! files the image populates them.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use swarm_image::{ImageConfig, Node, Tree};
use tokio::task::spawn_blocking;

use super::Engine;
use crate::spec::{Mount, MountKind};
use crate::{EngineError, clean_path};

/// Returns the paths at which a container with `mounts` gets a new anonymous volume.
pub(super) fn to_create(image: &ImageConfig, mounts: &[Mount]) -> BTreeSet<PathBuf> {
    let declared = image.volumes.keys().map(clean_path);
    declared.filter(|target| !is_covered(target, mounts)).collect()
}

/// Returns whether `mounts` decide where the files at `target` go.
///
/// Unlike in Docker, a writable named volume or bind mount also covers the paths below it. Otherwise
/// a volume at `/var/lib/postgresql` would not contain the database in `/var/lib/postgresql/data`.
fn is_covered(target: &Path, mounts: &[Mount]) -> bool {
    let enclosing = || mounts.iter().filter(|mount| target.starts_with(clean_path(&mount.target)));

    // A volume below a shared bind mount would propagate to the host.
    let is_shared = enclosing().any(|mount| {
        matches!(mount.kind, MountKind::Bind { propagation, .. } if propagation.is_shared())
    });
    let nearest = enclosing().max_by_key(|mount| clean_path(&mount.target).components().count());
    is_shared
        || nearest.is_some_and(|mount| clean_path(&mount.target) == target || keeps_data(mount))
}

fn keeps_data(mount: &Mount) -> bool {
    match &mount.kind {
        MountKind::Volume { name, read_only, .. } => !name.is_empty() && !read_only,
        MountKind::Bind { read_only, .. } => !read_only,
        MountKind::Tmpfs { .. } | MountKind::Image { .. } => false,
    }
}

impl Engine {
    /// Returns a digest of the names and contents of the regular files that an image has below
    /// `target`, or an empty string if there are none. Timestamps do not count, because every build
    /// changes them.
    pub async fn digest_image_files(
        &self,
        reference: &str,
        target: &Path,
    ) -> Result<String, EngineError> {
        let image = self.images().get(reference).await.map_err(EngineError::Image)?;
        let lease = self.images().create_lease();
        lease.add(&image.layers);
        let layers = self.images().layer_dirs(&image).await.map_err(EngineError::Image)?;

        let path = target.to_owned();
        let digest = spawn_blocking(move || digest_files(&Tree::new(layers), &path)).await?;
        digest.map_err(EngineError::io(format!("read {} in the image", target.display())))
    }
}

fn digest_files(tree: &Tree, target: &Path) -> io::Result<String> {
    let follow_last = true;
    let resolution = match tree.resolve(target, follow_last) {
        Err(error) if error.kind() == ErrorKind::NotADirectory => return Ok(String::new()),
        other => other?,
    };
    let Some(root) = resolution.target() else { return Ok(String::new()) };

    let mut digest: Option<Context> = None;
    let mut pending = vec![root.clone()];
    while let Some(node) = pending.pop() {
        if node.is_dir() {
            pending.extend(Tree::children(&node)?.into_values());
        } else if node.meta.is_file() {
            add_file(digest.get_or_insert_with(|| Context::new(&SHA256)), root, &node)?;
        }
    }
    Ok(digest.map(|digest| hex::encode(digest.finish())).unwrap_or_default())
}

fn add_file(digest: &mut Context, root: &Node, file: &Node) -> io::Result<()> {
    digest.update(file.path.strip_prefix(&root.path).unwrap_or(&file.path).as_os_str().as_bytes());
    digest.update(&[0]);
    digest.update(&file.meta.len().to_le_bytes());

    let mut content = file.open()?;
    let mut buffer = [0; 16 * 1024];
    loop {
        match content.read(&mut buffer)? {
            0 => return Ok(()),
            len => digest.update(&buffer[..len]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::spec::Propagation;

    fn volume(name: &str, target: &str) -> Mount {
        let mut mount = Mount::new(target, MountKind::anonymous_volume(""));
        if let MountKind::Volume { name: mounted, .. } = &mut mount.kind {
            *mounted = name.into();
        }
        mount
    }

    fn bind(target: &str, read_only: bool, propagation: Propagation) -> Mount {
        let source = "/srv".into();
        Mount::new(target, MountKind::Bind { source, read_only, propagation, recursive: true })
    }

    #[test]
    fn image_volume_below_a_mount_that_keeps_data_creates_nothing() {
        let tmpfs = MountKind::Tmpfs { size: None, mode: None, options: Vec::new() };
        for (mounts, expected) in [
            (vec![], false),
            (vec![volume("db", "/var/db")], true),
            (vec![volume("db", "/var/d")], false),
            (vec![volume("db", "/var/db/data/wal")], false),
            (vec![volume("", "/var/db")], false),
            (vec![volume("", "/var/db/data/")], true),
            (vec![bind("/var", false, Propagation::Rprivate)], true),
            (vec![bind("/var", true, Propagation::Rprivate)], false),
            (vec![bind("/var", true, Propagation::Rshared)], true),
            (vec![volume("db", "/var"), Mount::new("/var/db", tmpfs)], false),
        ] {
            assert_eq!(is_covered(Path::new("/var/db/data"), &mounts), expected, "{mounts:?}");
        }
    }

    #[test]
    fn digest_depends_only_on_the_names_and_contents_of_files() {
        let digest = |files: &[(&str, &str)]| {
            let layer = tempfile::tempdir().unwrap();
            fs::create_dir_all(layer.path().join("data/sub")).unwrap();
            for (name, content) in files {
                fs::write(layer.path().join(name), content).unwrap();
            }
            digest_files(&Tree::new(vec![layer.path().into()]), Path::new("/data")).unwrap()
        };

        assert_eq!(digest(&[("outside", "1")]), "");
        let original = digest(&[("data/sub/a", "1")]);
        assert_eq!(digest(&[("data/sub/a", "1"), ("outside", "1")]), original);
        assert_ne!(digest(&[("data/sub/a", "2")]), original);
        assert_ne!(digest(&[("data/sub/b", "1")]), original);
    }
}
