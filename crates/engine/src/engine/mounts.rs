//! Resolves the mounts of a container spec to the mounts of its plan.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use pathrs::Root;
use swarm_image::{ImageConfig, ImageError};

use super::plugin_volumes::ContainerVolumes;
use super::{Engine, image_volumes, propagation};
use crate::docker_root::{self, DOCKER_ROOT, SHARED_DIRS, StatePath, VIEW_DIR};
use crate::plan::{BindOptions, MountedImage, PlanMount};
use crate::spec::{ContainerSpec, Mount, MountKind, Owner, Propagation};
use crate::volume::{self, MountSource};
use crate::{EngineError, clean_path};

/// A bind mount of a host path.
#[derive(Clone)]
struct Bind {
    source: PathBuf,
    target: PathBuf,
    read_only: bool,
    propagation: Propagation,
    recursive: bool,
    options: BindOptions,
}

impl Engine {
    /// Looks up and admits the images of the image mounts, and adds them to `lease`.
    pub(super) async fn find_mounted_images(
        &self,
        spec: &ContainerSpec,
        lease: &swarm_image::LayerLease,
        warnings: &mut Vec<String>,
    ) -> Result<BTreeMap<String, MountedImage>, EngineError> {
        let mut images = BTreeMap::new();
        for mount in &spec.mounts {
            let MountKind::Image { reference } = &mount.kind else { continue };
            let image = self.images().get(reference).await.map_err(|error| match error {
                ImageError::NotFound(_) => EngineError::MountedImageNotFound(reference.clone()),
                other => EngineError::Image(other),
            })?;
            warnings.extend(self.admit_image(spec, reference, &image).await?);

            lease.add(&image.layers);
            let mut layers = self.images().layer_dirs(&image).await.map_err(EngineError::Image)?;
            layers.reverse();
            images.insert(reference.clone(), MountedImage { id: image.id, layers });
        }
        Ok(images)
    }

    /// Resolves the sources of all mounts, and creates missing volumes. Performs blocking I/O.
    pub(super) fn resolve_mounts(
        &self,
        id: &str,
        spec: &ContainerSpec,
        image: &ImageConfig,
        volumes: &mut ContainerVolumes,
    ) -> Result<Vec<PlanMount>, EngineError> {
        let mut mounts = Vec::new();
        for (index, mount) in spec.mounts.iter().enumerate() {
            match &mount.kind {
                MountKind::Bind { .. } => mounts.extend(self.resolve_bind(mount, &spec.mounts)),
                MountKind::Volume { .. } => mounts.extend(self.resolve_volume(id, mount, volumes)?),
                MountKind::Tmpfs { size, mode, options } => mounts.push(PlanMount::Tmpfs {
                    target: mount.target.clone(),
                    size: *size,
                    mode: mode.unwrap_or(0o1777),
                    options: options.clone(),
                }),
                MountKind::Image { reference } => {
                    let source = self.run_dir(id).join(format!("image-{index}"));
                    mounts.push(image_mount(mount, source, volumes.images.get(reference)));
                }
            }
        }

        // As in Docker, the propagation of a standalone container is validated when it starts.
        match spec.owner {
            Owner::Task => self.prepare_bind_sources(&spec.name, &mounts)?,
            Owner::User | Owner::Plugin => mounts.iter().try_for_each(ensure_source)?,
        }

        for target in image_volumes::to_create(image, &spec.mounts) {
            let mount = Mount::new(target, MountKind::anonymous_volume(""));
            mounts.extend(self.resolve_volume(id, &mount, volumes)?);
        }
        Ok(mounts)
    }

    /// Checks the host paths of bind mounts before a container is set up. Performs blocking I/O.
    pub(super) fn prepare_bind_sources(
        &self,
        container: &str,
        mounts: &[PlanMount],
    ) -> Result<(), EngineError> {
        for mount in mounts {
            ensure_source(mount)?;
            let PlanMount::Bind { source, propagation, options, .. } = mount else { continue };
            // Slave propagation is the default for these sources, so it must also work on a host
            // with private mounts.
            if propagation.is_slave() && docker_root::overlaps(source, &self.inner.config.root) {
                continue;
            }
            propagation::validate(&options.full_path(source), *propagation)
                .map_err(EngineError::invalid_spec(container))?;
        }
        Ok(())
    }

    /// Resolves a bind mount. A mount of Docker's data directory is replaced with mounts of the
    /// engine's state.
    fn resolve_bind(&self, mount: &Mount, all_mounts: &[Mount]) -> Vec<PlanMount> {
        let MountKind::Bind { ref source, read_only, propagation, recursive } = mount.kind else {
            return Vec::new();
        };
        let root = &self.inner.config.root;
        let target = mount.target.clone();
        let options = BindOptions {
            subpath: mount.options.subpath.clone(),
            create_source: mount.options.create_source,
            writable_submounts: mount.options.writable_submounts,
            ..BindOptions::default()
        };
        let bind =
            Bind { source: source.clone(), target, read_only, propagation, recursive, options };

        let Some(state) = docker_root::translate(source, root) else {
            return vec![bind.into_plan(root)];
        };

        let mut binds = bind.to_state(&state, root);
        if let Some(target) = bind.host_path_target(root, all_mounts) {
            let options = BindOptions { is_implicit: true, ..bind.options.clone() };
            binds.extend(Bind { target, options, ..bind }.to_state(&state, root));
        }
        binds.into_iter().map(|bind| bind.into_plan(root)).collect()
    }

    /// Marks the volume of a mount as used by the container, creating it if necessary. Returns
    /// `None` for other mounts.
    fn resolve_volume(
        &self,
        id: &str,
        mount: &Mount,
        volumes: &mut ContainerVolumes,
    ) -> Result<Option<PlanMount>, EngineError> {
        let MountKind::Volume { name, read_only, nocopy, labels, options, .. } = &mount.kind else {
            return Ok(None);
        };
        let store = &self.inner.volumes;
        let is_new_anonymous = name.is_empty();
        let is_anonymous = is_new_anonymous || mount.options.is_anonymous;
        let name = if is_new_anonymous { volume::anonymous_name() } else { name.clone() };

        let source = if volumes.plugin_drivers.contains_key(&name) {
            store.plugin_mount_source(&name, id)
        } else {
            volume::check_name(&name)?;
            if is_new_anonymous {
                self.record_pending_volume(id, &name)?;
            }
            // Acquire the volume before creating it so that it cannot be removed concurrently.
            store.acquire(&name, id);
            let volume =
                store.ensure_exists(&name, labels.clone(), options.clone(), is_anonymous)?;
            store.mount_source(&volume)?
        };

        if is_anonymous {
            volumes.anonymous.push(name.clone());
        }

        let MountSource { path, read_only: is_source_read_only, recursive, flags } = source;
        Ok(Some(PlanMount::Bind {
            source: path,
            target: mount.target.clone(),
            read_only: *read_only || is_source_read_only,
            propagation: Propagation::Rprivate,
            recursive,
            copy_up: !nocopy && !is_source_read_only,
            volume: Some(name),
            flags,
            options: BindOptions { subpath: mount.options.subpath.clone(), ..Default::default() },
        }))
    }
}

impl Bind {
    /// Returns the mounts that provide `state` at the target.
    fn to_state(&self, state: &StatePath, engine_root: &Path) -> Vec<Self> {
        if let StatePath::Shared { dir, subpath } = state {
            let options = BindOptions { subpath: subpath.clone(), ..self.options.clone() };
            return vec![Self { source: dir.clone(), options, ..self.clone() }];
        }

        // All containers use the same view, so it is read-only and its submounts must not
        // propagate.
        let view = Self {
            source: engine_root.join(VIEW_DIR),
            read_only: true,
            propagation: Propagation::Rprivate,
            ..self.clone()
        };
        let shared_dirs = SHARED_DIRS.map(|name| Self {
            source: engine_root.join(name),
            target: self.target.join(name),
            options: BindOptions { is_implicit: true, ..self.options.clone() },
            ..self.clone()
        });
        [view].into_iter().chain(shared_dirs).collect()
    }

    /// Returns a second target for a mount of Docker's data directory at its own path. Such a
    /// container expects the host paths from the API, such as `LogPath` and `Mountpoint`, to be
    /// valid.
    fn host_path_target(&self, engine_root: &Path, all_mounts: &[Mount]) -> Option<PathBuf> {
        let source = clean_path(&self.source);
        let target = clean_path(engine_root.join(source.strip_prefix(DOCKER_ROOT).ok()?));
        let is_covered = all_mounts.iter().any(|mount| target.starts_with(&mount.target));
        (source == self.target && !is_covered && !self.propagation.is_shared()).then_some(target)
    }

    /// Sources under the engine's root (layers, build caches, volumes) are mounted `nodev`, because
    /// their device nodes come from untrusted images and containers.
    fn into_plan(self, engine_root: &Path) -> PlanMount {
        let Self { source, target, read_only, propagation, recursive, options } = self;
        let flags = if source.starts_with(engine_root) { libc::MOUNT_ATTR_NODEV } else { 0 };
        PlanMount::Bind {
            source,
            target,
            read_only,
            propagation,
            recursive,
            copy_up: false,
            volume: None,
            flags,
            options,
        }
    }
}

fn image_mount(mount: &Mount, source: PathBuf, image: Option<&MountedImage>) -> PlanMount {
    PlanMount::Bind {
        source,
        target: mount.target.clone(),
        read_only: true,
        propagation: Propagation::Rprivate,
        recursive: false,
        copy_up: false,
        volume: None,
        flags: libc::MOUNT_ATTR_NODEV,
        options: BindOptions {
            subpath: mount.options.subpath.clone(),
            image: image.cloned(),
            ..BindOptions::default()
        },
    }
}

/// Fails if the host path of a bind mount is missing, unless the mount requests its creation.
fn ensure_source(mount: &PlanMount) -> Result<(), EngineError> {
    let PlanMount::Bind { source, volume: None, options, .. } = mount else { return Ok(()) };
    let path = options.full_path(source);
    if options.image.is_some() || path.exists() {
        return Ok(());
    }

    if !options.create_source {
        return Err(EngineError::BindSourceMissing(path));
    }
    let context = format!("create mount source path '{}'", path.display());
    create_source(source, &options.subpath).map_err(EngineError::io(context))
}

fn create_source(source: &Path, subpath: &Path) -> io::Result<()> {
    fs::create_dir_all(source)?;
    if subpath.as_os_str().is_empty() {
        return Ok(());
    }
    // The subpath may lead through a volume, whose symlinks are untrusted.
    let mode = fs::Permissions::from_mode(0o755);
    let created = Root::open(source).and_then(|root| root.mkdir_all(subpath, &mode));
    created.map(drop).map_err(io::Error::other)
}
