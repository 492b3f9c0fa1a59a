//! Mounts the container's root filesystem in the shim's mount namespace.

use std::fs;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount as sys_mount};

use crate::error::{Context, OperationError};
use crate::open_tree::{Attributes, DetachedMount};
use crate::plan::{Plan, PlanMount};
use crate::runtime::user_namespace::UserNamespace;

/// Maximum length of the mount options in bytes, slightly below the kernel's limit of one page.
const MAX_OPTIONS_LEN: usize = 4000;

/// Error from mounting the root filesystem or the image of an image mount.
#[derive(Debug, thiserror::Error)]
pub enum RootfsError {
    #[error("image has too many layers to mount: {0}")]
    TooManyLayers(usize),
    #[error("image layers have no common parent directory")]
    NoCommonParent,
    #[error("path is not UTF-8: {0}")]
    NotUtf8(PathBuf),
    #[error(transparent)]
    Operation(#[from] OperationError),
}

/// Mounts the layers and the writable directory at `run_dir/rootfs`. The overlay is `volatile`
/// because data outside volumes need not survive a node crash.
pub fn mount(
    plan: &Plan,
    run_dir: &Path,
    userns: Option<&UserNamespace>,
) -> Result<PathBuf, RootfsError> {
    let target = run_dir.join("rootfs");
    let upper = plan.writable_layer.clone().unwrap_or_else(|| plan.dir.join("upper"));
    let work = plan.dir.join("work");
    for dir in [&target, &upper, &work] {
        fs::create_dir_all(dir)
            .with_context(|| format!("failed to create directory {}", dir.display()))?;
    }

    mount_images(plan, run_dir)?;
    if plan.layers.is_empty() {
        bind_upper_dir(&upper, &target)?;
        return Ok(target);
    }

    // A volatile overlay leaves this marker directory behind and cannot be remounted while it
    // exists.
    let _ = fs::remove_dir_all(work.join("work/incompat"));
    // The upper directory becomes the container's root, so it must have the mode and owner of the
    // image's root.
    copy_root_metadata(plan, &upper);

    let (mut layers_dir, lowerdir_option) = lower_dirs(&plan.layers);
    // In a user namespace, the overlay must read the layers through an ID-mapped mount of their
    // directory. The paths in `lowerdir_option` are relative, so they remain valid in that mount.
    if let Some(userns) = userns {
        layers_dir = Some(map_layers(layers_dir.as_deref(), run_dir, userns)?);
    }
    let options = format!(
        "lowerdir={lowerdir_option},upperdir={},workdir={},volatile",
        escape_path(&upper)?,
        escape_path(&work)?
    );
    if options.len() > MAX_OPTIONS_LEN {
        return Err(RootfsError::TooManyLayers(plan.layers.len()));
    }

    mount_overlay(layers_dir.as_deref(), &target, &options)
        .context("failed to mount root filesystem")?;
    Ok(target)
}

/// Mounts the images of image mounts on their sources. An overlay without an upper directory is
/// read-only.
fn mount_images(plan: &Plan, run_dir: &Path) -> Result<(), RootfsError> {
    for mount in &plan.mounts {
        let (PlanMount::Bind { source, .. }, Some(image)) = (mount, mount.image()) else {
            continue;
        };
        let operation = || format!("failed to mount image {}", image.id);

        // An overlay without an upper directory requires at least two layers, but the image may
        // have only one. An empty directory is therefore added as the lowest layer.
        let empty = run_dir.join("empty");
        fs::create_dir_all(source).with_context(operation)?;
        fs::create_dir_all(&empty).with_context(operation)?;
        if image.layers.is_empty() {
            continue;
        }

        let (layers_dir, lowerdir_option) = lower_dirs(&image.layers);
        let options = format!("lowerdir={lowerdir_option}:{}", escape_path(&empty)?);
        if options.len() > MAX_OPTIONS_LEN {
            return Err(RootfsError::TooManyLayers(image.layers.len()));
        }
        mount_overlay(layers_dir.as_deref(), source, &options).with_context(operation)?;
    }
    Ok(())
}

/// Mounts an overlay. The layer paths in `options` are relative to `layers_dir`, if it is set.
fn mount_overlay(layers_dir: Option<&Path>, target: &Path, options: &str) -> std::io::Result<()> {
    let previous_dir = std::env::current_dir()?;
    if let Some(layers_dir) = layers_dir {
        std::env::set_current_dir(layers_dir)?;
    }

    // Device files in the image must not work. The container's own devices are on a tmpfs.
    let flags = MsFlags::MS_NODEV;
    let result = sys_mount(Some("overlay"), target, Some("overlay"), flags, Some(options));
    std::env::set_current_dir(previous_dir)?;
    Ok(result?)
}

/// Returns the layers' common parent and the `lowerdir` value, topmost layer first. Paths are
/// relative to the parent, if any, because the length of the mount options is limited.
fn lower_dirs(layers: &[PathBuf]) -> (Option<PathBuf>, String) {
    let parent = common_parent(layers);

    let mut names = Vec::new();
    for layer in layers.iter().rev() {
        let relative = parent.and_then(|parent| layer.strip_prefix(parent).ok());
        if let Ok(name) = escape_path(relative.unwrap_or(layer)) {
            names.push(name);
        }
    }
    (parent.map(Path::to_owned), names.join(":"))
}

/// Returns the deepest directory other than `/` that contains all layers, of which there must be at
/// least one.
fn common_parent(layers: &[PathBuf]) -> Option<&Path> {
    let mut ancestors = layers[0].parent()?.ancestors();
    let parent = ancestors.find(|dir| layers.iter().all(|layer| layer.starts_with(dir)))?;
    if parent.as_os_str().is_empty() || parent == Path::new("/") {
        return None;
    }
    Some(parent)
}

/// Escapes characters that are special in overlayfs mount options.
fn escape_path(path: &Path) -> Result<String, RootfsError> {
    let text = path.to_str().ok_or_else(|| RootfsError::NotUtf8(path.to_owned()))?;

    let mut out = String::with_capacity(text.len());
    for ch in text.chars() {
        if matches!(ch, ':' | ',' | '\\') {
            out.push('\\');
        }
        out.push(ch);
    }
    Ok(out)
}

/// Creates an ID-mapped mount of the layers' parent directory.
fn map_layers(
    parent: Option<&Path>,
    run_dir: &Path,
    userns: &UserNamespace,
) -> Result<PathBuf, RootfsError> {
    let parent = parent.ok_or(RootfsError::NoCommonParent)?;
    let target = run_dir.join("layers");
    fs::create_dir_all(&target)
        .and_then(|()| {
            let userns_fd = userns.idmap_fd(parent);
            let attributes =
                Attributes { private: true, user_namespace: userns_fd, ..Attributes::default() };
            DetachedMount::open_single(parent, attributes)?.attach(fs::File::open(&target)?.as_fd())
        })
        .with_context(|| format!("failed to create ID-mapped mount of {}", parent.display()))?;
    Ok(target)
}

fn copy_root_metadata(plan: &Plan, upper: &Path) {
    if let Some(Ok(meta)) = plan.layers.last().map(fs::metadata) {
        let _ = fs::set_permissions(upper, meta.permissions());
        let (uid, gid) = plan.to_host_owner(meta.uid(), meta.gid());
        let _ = std::os::unix::fs::chown(upper, Some(uid), Some(gid));
    }
}

/// Bind-mounts the writable directory of an image that has no layers. Like the overlay, the mount
/// is `nodev`.
fn bind_upper_dir(source: &Path, target: &Path) -> Result<(), OperationError> {
    let flags = libc::MOUNT_ATTR_NODEV;
    DetachedMount::open_single(source, Attributes { flags, private: true, ..Attributes::default() })
        .and_then(|tree| tree.attach(fs::File::open(target)?.as_fd()))
        .with_context(|| format!("failed to bind-mount {}", source.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_dirs_are_relative_and_topmost_first() {
        let layers = ["/data/layers/a/fs", "/data/layers/b/fs"].map(PathBuf::from);
        let (parent, names) = lower_dirs(&layers);
        assert_eq!(parent, Some(PathBuf::from("/data/layers")));
        assert_eq!(names, "b/fs:a/fs");
    }

    #[test]
    fn escapes_special_characters() {
        assert_eq!(escape_path(Path::new("/a:b,c")).unwrap(), "/a\\:b\\,c");
    }
}
