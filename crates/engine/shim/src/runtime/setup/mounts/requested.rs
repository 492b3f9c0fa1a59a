//! Creates the mounts that a container's plan requests: bind mounts, volumes, tmpfs mounts,
//! secrets, configs, and the generated files in `/etc`.
//!
//! Symlinks in a target are followed within the container, including symlinks in earlier mounts.
//! [`paths::check_target`] is applied to the file descriptor that the mount is attached to. A
//! nested target is resolved relative to its parent mount.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use pathrs::Root;

use super::paths::FileKind;
use super::system::{self, ATTR_NOSUID_NODEV_NOEXEC};
use super::tmpfs::Tmpfs;
use super::{MountError, paths, subpath};
use crate::error::{Context, OperationError};
use crate::inode::descriptor_path;
use crate::open_tree::{Attributes, DetachedMount, SharedMounts};
use crate::plan::{MaskedPath, Plan, PlanMount};
use crate::runtime::setup::secrets::SecretFile;
use crate::runtime::user_namespace::UserNamespace;
use crate::spec::Propagation;

/// The generated files: their names in the container's state directory, and their targets.
const GENERATED_FILES: &[(&str, &str)] =
    &[("hosts", "/etc/hosts"), ("hostname", "/etc/hostname"), ("resolv.conf", "/etc/resolv.conf")];

/// The mount sources that are not part of the plan.
pub struct Sources<'a> {
    pub secrets: Vec<SecretFile>,
    /// The user namespace for ID-mapped mounts.
    pub userns: Option<&'a UserNamespace>,
    pub shared: &'a SharedMounts,
}

struct Mount {
    target: PathBuf,
    /// Description for messages, such as "the file /etc/motd".
    description: String,
    source: Source,
    /// Whether the mount is skipped if its target is not allowed or cannot be created.
    optional: bool,
    /// Whether the target may be `/dev` or a default device; see [`binds_host_devices`].
    binds_host_devices: bool,
}

enum Source {
    Bind {
        path: PathBuf,
        recursive: bool,
        attributes: Attributes,
    },
    /// A bind mount in the same peer group as the host's mount.
    SharedBind {
        root: OwnedFd,
        kind: FileKind,
        attributes: Attributes,
    },
    /// A bind mount of an open file or directory.
    Subpath {
        file: OwnedFd,
        recursive: bool,
        attributes: Attributes,
    },
    Tmpfs(Tmpfs),
    /// Hides the target. A missing target is not created, because it would be created on the host.
    Mask,
}

/// The requested and the actual location of an attached mount.
#[derive(Clone)]
struct Location {
    requested: PathBuf,
    resolved: PathBuf,
}

/// Mounts attached so far, used to resolve and check later targets.
#[derive(Default)]
struct AttachedMounts {
    /// The mounts that contain the current target, outermost first.
    parents: Vec<Location>,
    /// Bind mounts that propagate their submounts to the host.
    shared: Vec<Location>,
}

impl AttachedMounts {
    /// Replaces the parent mount's requested path in `target` with its resolved path. Targets must
    /// be passed in sorted order.
    /// Mounting the parent can cover a symlink in the parent's target path, so resolving that path
    /// again may lead to a different place. An image could use this to move masks and read-only
    /// mounts away from the files that they protect.
    fn rebase(&mut self, target: &Path) -> PathBuf {
        while let Some(parent) = self.parents.last() {
            if let Ok(relative) = target.strip_prefix(&parent.requested) {
                return parent.resolved.join(relative);
            }
            self.parents.pop();
        }
        target.to_owned()
    }
}

/// Creates all requested mounts.
pub fn mount_all(plan: &Plan, root: &Root, sources: Sources<'_>) -> Result<(), MountError> {
    let mounts = list_mounts(plan, sources)?;

    let mut attached = AttachedMounts::default();
    for mount in &mounts {
        mount.attach(root, &mut attached)?;
    }
    Ok(())
}

/// A mount that an external runtime binds into the container.
pub struct StagedMount {
    /// A path that no container can change.
    pub source: PathBuf,
    pub target: PathBuf,
}

/// Creates all requested mounts in `dir` instead of the container. The runtime thus never resolves
/// a source that a container controls, such as the subpath of a volume.
pub fn stage_all(
    plan: &Plan,
    dir: &Path,
    sources: Sources<'_>,
) -> Result<Vec<StagedMount>, MountError> {
    let mut staged = Vec::new();
    for mount in list_mounts(plan, sources)? {
        mount.check(&crate::path::clean_path(&mount.target), &[]).map_err(|e| mount.error(e))?;

        let source = dir.join(format!("mount-{}", staged.len()));
        let created = match mount.source.kind() {
            Some(FileKind::Directory) => fs::create_dir(&source),
            _ => fs::write(&source, ""),
        };
        created
            .and_then(|()| mount.source.attach(&fs::File::open(&source)?.into()))
            .map_err(|error| mount.error(error))?;
        staged.push(StagedMount { source, target: mount.target });
    }
    Ok(staged)
}

/// Lists all mounts, parents before children, so that none hides another.
fn list_mounts(plan: &Plan, sources: Sources<'_>) -> Result<Vec<Mount>, MountError> {
    let Sources { secrets, userns, shared } = sources;
    let mut all = Vec::new();

    for (name, target) in GENERATED_FILES {
        let is_replaced = plan.mounts.iter().any(|mount| mount.target() == Path::new(target));
        if !is_replaced {
            all.push(Mount::generated_file(plan, name, target, userns));
        }
    }
    for mount in &plan.mounts {
        all.push(Mount::from_plan(plan, mount, userns, shared)?);
    }
    all.extend(secrets.into_iter().map(Mount::secret));
    all.extend(plan.masked_paths.iter().map(Mount::mask));

    // The sort is stable, so a mask remains after a bind mount with the same target.
    all.sort_by(|a, b| a.target.cmp(&b.target));
    Ok(all)
}

impl Mount {
    fn generated_file(
        plan: &Plan,
        name: &str,
        target: &str,
        userns: Option<&UserNamespace>,
    ) -> Self {
        let path = plan.dir.join(name);
        let attributes = Attributes {
            flags: if plan.read_only { libc::MOUNT_ATTR_RDONLY } else { 0 },
            private: true,
            user_namespace: userns.and_then(|userns| userns.idmap_fd(&path)),
            ..Attributes::default()
        };
        Self {
            target: target.into(),
            description: format!("the container's {name}"),
            source: Source::Bind { path, recursive: false, attributes },
            optional: true,
            binds_host_devices: false,
        }
    }

    fn secret(file: SecretFile) -> Self {
        let mut flags = libc::MOUNT_ATTR_RDONLY | ATTR_NOSUID_NODEV_NOEXEC;
        if file.is_executable {
            flags &= !libc::MOUNT_ATTR_NOEXEC;
        }

        // The files are already chowned to the mapped IDs, so no ID-mapped mount is needed.
        let attributes = Attributes { flags, private: true, ..Attributes::default() };
        Self {
            target: file.target,
            description: "a secret or config".to_owned(),
            source: Source::Bind { path: file.source, recursive: false, attributes },
            optional: false,
            binds_host_devices: false,
        }
    }

    fn from_plan(
        plan: &Plan,
        mount: &PlanMount,
        userns: Option<&UserNamespace>,
        shared: &SharedMounts,
    ) -> Result<Self, MountError> {
        let target = mount.target().clone();
        let (description, source) = match mount {
            PlanMount::Bind {
                source, read_only, propagation, recursive, flags, options, ..
            } => {
                let description = describe_source(source)?;

                // The layers of an image are already ID-mapped. Most kernels cannot map an overlay.
                let userns = userns.filter(|_| options.image.is_none());

                // A read-only mount covers the whole tree, unless its submounts stay writable.
                let top_read_only = *read_only && options.writable_submounts;
                let mut flags = *flags;
                if *read_only && !options.writable_submounts {
                    flags |= libc::MOUNT_ATTR_RDONLY;
                }
                let attributes = Attributes {
                    flags,
                    top_read_only,
                    private: matches!(propagation, Propagation::Rprivate | Propagation::Private),
                    user_namespace: userns.and_then(|userns| userns.idmap_fd(source)),
                };

                let recursive = *recursive;
                let tree = if propagation.is_shared()
                    && let Some(root) = shared.get(&options.full_path(source))
                {
                    subpath::verify(root, source, &options.subpath)?;
                    Source::SharedBind {
                        root: root.try_clone().map_err(MountError::Duplicate)?,
                        kind: FileKind::of(root),
                        attributes,
                    }
                } else if options.subpath.as_os_str().is_empty() {
                    Source::Bind { path: source.clone(), recursive, attributes }
                } else {
                    let file = subpath::open(source, &options.subpath)?;
                    Source::Subpath { file, recursive, attributes }
                };
                (description, tree)
            }
            PlanMount::Tmpfs { size, mode, options, .. } => {
                ("a tmpfs".to_owned(), Source::Tmpfs(Tmpfs::new(plan, *size, *mode, options)))
            }
        };

        let binds_host_devices = binds_host_devices(mount);
        Ok(Self { target, description, source, optional: false, binds_host_devices })
    }

    fn mask(mask: &MaskedPath) -> Self {
        let description = "a mask".to_owned();
        Self {
            target: mask.target.clone(),
            description,
            source: Source::Mask,
            optional: false,
            binds_host_devices: false,
        }
    }

    /// Adds the mount's source and target to an error.
    fn error(&self, cause: impl std::error::Error + Send + Sync + 'static) -> MountError {
        let operation = format!("cannot mount {} on {}", self.description, self.target.display());
        OperationError::new(operation, cause).into()
    }

    fn attach(&self, root: &Root, attached: &mut AttachedMounts) -> Result<(), MountError> {
        let target = attached.rebase(&self.target);
        let mount_point = match self.open_target(root, &target, &attached.shared) {
            Ok(Some(mount_point)) => mount_point,
            Ok(None) => return Ok(()),
            Err(_) if self.optional => return Ok(()),
            Err(error) => return Err(self.error(error)),
        };

        let location = Location {
            requested: self.target.clone(),
            resolved: paths::container_path(root, &mount_point)?,
        };
        if matches!(self.source, Source::SharedBind { .. }) {
            attached.shared.push(location.clone());
        }
        attached.parents.push(location);

        self.check_type(&mount_point)?;
        self.attach_to(root, &mount_point).map_err(|error| self.error(error))
    }

    /// Rejects a file on a directory, and a directory on a file.
    fn check_type(&self, mount_point: &OwnedFd) -> Result<(), MountError> {
        let Some(source_kind) = self.source.kind() else { return Ok(()) };
        let target_kind = FileKind::of(mount_point);
        if source_kind == target_kind {
            return Ok(());
        }

        Err(MountError::TypeMismatch {
            description: self.description.clone(),
            target_kind: target_kind.name(),
            target: self.target.clone(),
        })
    }

    fn attach_to(&self, root: &Root, mount_point: &OwnedFd) -> io::Result<()> {
        self.source.attach(mount_point)?;
        match &self.source {
            Source::Tmpfs(tmpfs) => tmpfs.set_propagation(root, mount_point),
            _ => Ok(()),
        }
    }

    /// Opens the mount point, creating it if necessary. Returns `None` if the target of a mask does
    /// not exist.
    fn open_target(
        &self,
        root: &Root,
        target: &Path,
        shared: &[Location],
    ) -> Result<Option<OwnedFd>, MountError> {
        let target = paths::resolve_path(root, target)?;
        self.check(&target, shared)?;

        let mount_point = match paths::open_following_symlinks(root, &target) {
            Some(mount_point) => mount_point,
            None => {
                // Only a mask has no kind, and there is nothing for it to hide.
                let Some(kind) = self.source.kind() else { return Ok(None) };
                paths::create(root, &target, kind).context("cannot create the mount point")?
            }
        };

        // Another container may have changed a shared volume since the first check.
        self.check(&paths::container_path(root, &mount_point)?, shared)?;
        Ok(Some(mount_point))
    }

    /// Checks the resolved target. A symlink must not redirect a mount into a shared bind mount,
    /// from where it would propagate to the host.
    fn check(&self, resolved: &Path, shared: &[Location]) -> Result<(), MountError> {
        let may_use_reserved_target = self.binds_host_devices && resolved == self.target;
        if !may_use_reserved_target {
            paths::check_target(resolved)?;
        }

        for mount in shared {
            // A target that the user placed inside the shared mount is meant to propagate.
            let was_requested_inside = self.target.starts_with(&mount.requested);
            if resolved.starts_with(&mount.resolved) && !was_requested_inside {
                return Err(MountError::TargetInSharedMount(mount.requested.clone()));
            }
        }
        Ok(())
    }
}

/// Returns whether this is a bind mount such as `/dev:/dev` or `/dev/urandom:/dev/random`. Such a
/// mount may use a reserved target because only an admin can request it.
fn binds_host_devices(mount: &PlanMount) -> bool {
    let PlanMount::Bind { source, target, .. } = mount else { return false };
    let dev = Path::new("/dev");
    let binds_directory = source == dev && target == dev;
    let binds_entry = source.parent() == Some(dev) && target.parent() == Some(dev);
    binds_directory || binds_entry
}

/// Describes the source of a bind mount for error messages. Fails if the source does not exist.
fn describe_source(source: &Path) -> Result<String, MountError> {
    let metadata =
        fs::metadata(source).map_err(|_| MountError::MissingSource(source.to_owned()))?;

    // The content of a volume is at `NAME/_data`.
    if source.ends_with(crate::plan::VOLUME_DATA_DIR)
        && let Some(volume) = source.parent().and_then(Path::file_name)
    {
        return Ok(format!("volume {}", volume.display()));
    }
    let kind = if metadata.is_dir() { "directory" } else { "file" };
    Ok(format!("the {kind} {}", source.display()))
}

impl Source {
    /// Returns the kind of mount point that this source needs, or `None` if it fits on any.
    fn kind(&self) -> Option<FileKind> {
        match self {
            Self::Bind { path, .. } if path.is_dir() => Some(FileKind::Directory),
            Self::Bind { .. } => Some(FileKind::File),
            Self::SharedBind { kind, .. } => Some(*kind),
            Self::Subpath { file, .. } => Some(FileKind::of(file)),
            Self::Tmpfs(_) => Some(FileKind::Directory),
            Self::Mask => None,
        }
    }

    fn attach(&self, target: &OwnedFd) -> io::Result<()> {
        match self {
            Self::Bind { path, recursive, attributes } => {
                DetachedMount::open(path, *recursive, *attributes)?.attach(target.as_fd())
            }
            Self::SharedBind { root, attributes, .. } => {
                DetachedMount::from_fd(root.try_clone()?, *attributes)?.attach(target.as_fd())
            }
            Self::Subpath { file, recursive, attributes } => {
                DetachedMount::open(&descriptor_path(file), *recursive, *attributes)?
                    .attach(target.as_fd())
            }
            Self::Tmpfs(tmpfs) => tmpfs.mount(target),
            Self::Mask => system::mask(target),
        }
    }
}
