//! Mounts the container's root filesystem in the shim's mount namespace.

use std::fs;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount as sys_mount};
use rustix::fs::{Mode, OFlags};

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

    mount_images(plan, run_dir, userns)?;
    if plan.layers.is_empty() {
        bind_upper_dir(&upper, &target)?;
        return Ok(target);
    }

    // A volatile overlay leaves this marker directory behind and cannot be remounted while it
    // exists.
    let _ = fs::remove_dir_all(work.join("work/incompat"));
    set_root_metadata(plan, &upper)?;

    let layers = match userns {
        Some(userns) => map_layers(&plan.layers, &run_dir.join("layers"), userns)?,
        None => plan.layers.clone(),
    };
    let options =
        format!(",upperdir={},workdir={},volatile", escape_path(&upper)?, escape_path(&work)?);

    mount_overlay(&layers, &target, &options, "failed to mount root filesystem")?;
    Ok(target)
}

/// Mounts the images of image mounts on their sources. An overlay without an upper directory is
/// read-only.
fn mount_images(
    plan: &Plan,
    run_dir: &Path,
    userns: Option<&UserNamespace>,
) -> Result<(), RootfsError> {
    for mount in &plan.mounts {
        let (PlanMount::Bind { source, .. }, Some(image)) = (mount, mount.image()) else {
            continue;
        };
        let operation = || format!("failed to mount image {}", image.id);

        fs::create_dir_all(source).with_context(operation)?;
        if image.layers.is_empty() {
            continue;
        }

        let mut layers = match userns {
            Some(userns) => map_layers(&image.layers, &source.with_extension("layers"), userns)?,
            None => image.layers.clone(),
        };

        // An overlay without an upper directory requires at least two layers.
        if layers.len() == 1 {
            let empty = run_dir.join("empty");
            fs::create_dir_all(&empty).with_context(operation)?;
            layers.insert(0, empty);
        }
        mount_overlay(&layers, source, "", &operation())?;
    }
    Ok(())
}

/// Mounts an overlay of `layers`, lowest first. `more_options` starts with a comma, or is empty.
///
/// The options must fit in one page, which holds only about 50 paths. Each layer is therefore named
/// by a file descriptor, relative to `/proc/self/fd`, so that the kernel's maximum of 500 fits.
fn mount_overlay(
    layers: &[PathBuf],
    target: &Path,
    more_options: &str,
    operation: &str,
) -> Result<(), RootfsError> {
    let mut descriptors = Vec::with_capacity(layers.len());
    for layer in layers.iter().rev() {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = rustix::fs::open(layer, flags, Mode::empty()).map_err(std::io::Error::from);
        descriptors.push(opened.with_context(|| operation.to_owned())?);
    }

    let names: Vec<String> = descriptors.iter().map(|fd| fd.as_raw_fd().to_string()).collect();
    let options = format!("lowerdir={}{more_options}", names.join(":"));
    if options.len() > MAX_OPTIONS_LEN {
        return Err(RootfsError::TooManyLayers(layers.len()));
    }

    mount_relative_to_descriptors(target, &options).with_context(|| operation.to_owned())?;
    Ok(())
}

fn mount_relative_to_descriptors(target: &Path, options: &str) -> std::io::Result<()> {
    let previous_dir = std::env::current_dir()?;
    std::env::set_current_dir("/proc/self/fd")?;

    // Device files in the image must not work. The container's own devices are on a tmpfs.
    let flags = MsFlags::MS_NODEV;
    let result = sys_mount(Some("overlay"), target, Some("overlay"), flags, Some(options));
    std::env::set_current_dir(previous_dir)?;
    Ok(result?)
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

/// Creates an ID-mapped mount of the layers' parent directory at `target`, through which the overlay
/// of a user namespace must read them. Returns their paths in that mount.
fn map_layers(
    layers: &[PathBuf],
    target: &Path,
    userns: &UserNamespace,
) -> Result<Vec<PathBuf>, RootfsError> {
    let parent = common_parent(layers).ok_or(RootfsError::NoCommonParent)?;
    fs::create_dir_all(target)
        .and_then(|()| {
            let userns_fd = userns.idmap_fd(parent);
            let attributes =
                Attributes { private: true, user_namespace: userns_fd, ..Attributes::default() };
            DetachedMount::open_single(parent, attributes)?.attach(fs::File::open(target)?.as_fd())
        })
        .with_context(|| format!("failed to create ID-mapped mount of {}", parent.display()))?;

    // The parent is a prefix of every layer.
    let relative = layers.iter().filter_map(|layer| layer.strip_prefix(parent).ok());
    Ok(relative.map(|path| target.join(path)).collect())
}

/// Sets the owner and mode of the container's root directory, which is the upper directory. As in
/// Docker, they do not depend on the image.
fn set_root_metadata(plan: &Plan, upper: &Path) -> Result<(), OperationError> {
    let (uid, gid) = plan.to_host_owner(0, 0);
    std::os::unix::fs::chown(upper, Some(uid), Some(gid))
        .and_then(|()| fs::set_permissions(upper, fs::Permissions::from_mode(0o755)))
        .with_context(|| format!("failed to set the owner and mode of {}", upper.display()))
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
    fn finds_common_parent_of_layers() {
        let layers = ["/data/layers/a/fs", "/data/layers/b/fs"].map(PathBuf::from);
        assert_eq!(common_parent(&layers), Some(Path::new("/data/layers")));
    }

    #[test]
    fn escapes_special_characters() {
        assert_eq!(escape_path(Path::new("/a:b,c")).unwrap(), "/a\\:b\\,c");
    }
}
