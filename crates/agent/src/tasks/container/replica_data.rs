//! The node's part in keeping data with its replica: reports a task's anonymous volumes and host
//! directories, and mounts the anonymous volumes that earlier tasks of the replica have written to.
//! See `docs/design/volumes.md`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use swarm_api::{AnonymousMount, ObservedVolume, TaskData, VolumeBinding};
use swarm_engine::spec::{ContainerSpec, Mount, MountKind};
use swarm_engine::{ContainerState, EngineError, Phase, clean_path};
use swarm_spec::volume::accept::{self, Danger, EffectName};
use swarm_spec::volume::command_scope;
use tokio::time::Instant;

use super::ContainerController;
use crate::tasks::controller::StepError;

/// Minimum ratio of the interval between searches for data to their duration. A search reads all
/// directories of a volume until it has found data.
const IDLE_FACTOR: u32 = 50;

/// The directories for temporary files, caches and logs; see
/// <https://refspecs.linuxfoundation.org/FHS_3.0/fhs/ch05.html>.
const DISPOSABLE_DIRS: [&str; 4] = ["/run", "/var/cache", "/var/log", "/var/run"];
/// The usual names of such a directory in other places, including `/tmp` and `/var/tmp`.
const DISPOSABLE_NAMES: [&str; 3] = [".cache", "cache", "tmp"];

/// The name of a volume that the task is bound to, and its place in the container.
type BoundVolume<'t> = (&'t str, &'t AnonymousMount);

impl ContainerController {
    /// Adds the anonymous volumes of the task's replica to `spec`.
    pub(super) async fn mount_replica_volumes(
        &self,
        spec: &mut ContainerSpec,
    ) -> Result<(), StepError> {
        let bound = by_target(&self.task.volumes);
        if bound.is_empty() {
            return Ok(());
        }

        let engine = &self.node.engine;
        let image = engine.images().get(&spec.image).await.map_err(EngineError::Image)?;
        let declared: Vec<PathBuf> = image.config.volumes.keys().map(clean_path).collect();
        let new_path = declared.iter().find(|path| {
            !bound.contains_key(*path) && !is_covered(spec, path) && !is_disposable(path)
        });

        for (target, candidates) in bound {
            let requested = mount_at(spec, &target);
            if requested.is_some_and(|mount| !is_local_anonymous(mount)) {
                continue;
            }
            let is_undeclared = requested.is_none() && !declared.contains(&target);
            if is_undeclared && !self.keeps_undeclared(&target, new_path)? {
                continue;
            }

            let image_files = if is_populated(spec, &target) {
                engine.digest_image_files(&spec.image, &target).await?
            } else {
                String::new()
            };
            if let Some(name) = select(&candidates, &image_files) {
                mount_volume(spec, target, name);
            }
        }
        Ok(())
    }

    /// Returns whether to mount the replica's volume at a path that neither the spec nor the image
    /// declares any longer. Fails if the task would start without that data, unless a label accepts
    /// that. The previous task still runs at this point.
    ///
    /// An image that declares `new_path` instead has moved its data directory. A task with host
    /// access gets no undeclared mount: another node has reported the path, and must not get to put
    /// programs into such a task.
    fn keeps_undeclared(
        &self,
        target: &Path,
        new_path: Option<&PathBuf>,
    ) -> Result<bool, StepError> {
        let name = EffectName::new(Danger::Unmounted, &target.to_string_lossy());
        let annotations = self.task.service_annotations.as_ref();
        let accepted = annotations.and_then(|service| accept::from_labels(&service.labels).ok());
        if accepted.is_some_and(|names| names.contains(&name)) {
            return Ok(false);
        }

        let change = match new_path {
            Some(path) => format!("keeps its data in {}", path.display()),
            None if command_scope::of_task(&self.task).host_access => {
                "no longer declares that VOLUME".to_owned()
            }
            None => return Ok(true),
        };
        Err(StepError::Fatal(format!(
            "the replica has data in the anonymous volume {}, but the new image {change}: roll back, \
             or give the service the label {}={name} to start without that data",
            target.display(),
            accept::LABEL
        )))
    }

    /// Updates the observation of the task's data. That of an exited container is final, because
    /// the managers decide from it whether the next task needs these volumes.
    pub(super) async fn observe_data(&self, container: &ContainerState) {
        let started_at = Instant::now();
        let (previous, due_at) = {
            let observer = self.observer.lock();
            (observer.current.data.clone(), observer.data_due_at)
        };
        if container.phase == Phase::Running && due_at.is_some_and(|time| time > started_at) {
            return;
        }

        let local_mounts = match &previous {
            Some(previous) => previous.local_mounts.clone(),
            None if !has_writable_mounts(container) && self.task.volumes.is_empty() => return,
            None => match self.node.engine.local_mounts(container).await {
                Ok(targets) => targets.iter().map(|target| target.display().to_string()).collect(),
                Err(error) => {
                    return tracing::warn!(task = %self.task.id, %error, "failed to check mounts");
                }
            },
        };
        let known = previous.unwrap_or_default().anonymous_volumes;
        let anonymous_volumes = self.observe_volumes(container, &known).await;

        let mut observer = self.observer.lock();
        observer.current.data = Some(Box::new(TaskData { anonymous_volumes, local_mounts }));
        if container.phase == Phase::Running {
            observer.data_due_at = Some(Instant::now() + started_at.elapsed() * IDLE_FACTOR);
        }
    }

    /// Returns the container's anonymous volumes. One that is `known` to have data is not searched
    /// again.
    async fn observe_volumes(
        &self,
        container: &ContainerState,
        known: &[ObservedVolume],
    ) -> Vec<ObservedVolume> {
        let mut volumes = Vec::new();
        for listed in container.mounts() {
            let Mount { target, kind: MountKind::Volume { name, .. }, options } = listed.mount
            else {
                continue;
            };
            let binding = self.task.volumes.iter().find(|binding| binding.name == name);
            let is_anonymous = options.is_anonymous
                && match mount_at(container.spec(), &target) {
                    Some(requested) => is_local_anonymous(requested),
                    None => !is_disposable(&target),
                };

            if let Some(volume) = known.iter().find(|known| known.name == name && known.has_data) {
                volumes.push(volume.clone());
            } else if let Some(mount) = binding.and_then(|binding| binding.anonymous.clone()) {
                let AnonymousMount { target, image_files } = mount;
                volumes.push(ObservedVolume { name, target, has_data: true, image_files });
            } else if is_anonymous {
                volumes.push(self.search_volume(container, name, &target).await);
            }
        }
        volumes
    }

    async fn search_volume(
        &self,
        container: &ContainerState,
        name: String,
        target: &Path,
    ) -> ObservedVolume {
        let engine = &self.node.engine;
        // In doubt, a volume is worth keeping.
        let has_data = engine.has_written(container, &name).await.unwrap_or_else(|error| {
            tracing::warn!(task = %self.task.id, %error, "failed to search anonymous volume");
            true
        });

        let image_files = if !has_data {
            None
        } else if is_populated(container.spec(), target) {
            engine.digest_image_files(&container.image_id, target).await.ok()
        } else {
            Some(String::new())
        };
        ObservedVolume { name, target: target.display().to_string(), has_data, image_files }
    }
}

/// Groups the anonymous volumes among `bindings` by their path, in the order of the bindings.
fn by_target(bindings: &[VolumeBinding]) -> BTreeMap<PathBuf, Vec<BoundVolume<'_>>> {
    let mut volumes: BTreeMap<PathBuf, Vec<BoundVolume<'_>>> = BTreeMap::new();
    for binding in bindings {
        if let Some(mount) = &binding.anonymous {
            volumes.entry(clean_path(&mount.target)).or_default().push((&binding.name, mount));
        }
    }
    volumes
}

/// Selects the volume for an image that has `image_files` at the path. Returns `None` if every
/// volume would hide those files, like outdated dependencies in `node_modules`.
///
/// A replica has several volumes at a path only while an update can still be rolled back.
fn select<'t>(candidates: &[BoundVolume<'t>], image_files: &str) -> Option<&'t str> {
    let mut all = candidates.iter();
    let same = all.find(|(_, mount)| mount.image_files.as_deref() == Some(image_files));

    let mut all = candidates.iter();
    let harmless = all.find(|(_, mount)| image_files.is_empty() || mount.image_files.is_none());
    same.or(harmless).map(|(name, _)| *name)
}

/// Mounts the volume `volume` at `target`, with the options of the spec's mount there, if any.
fn mount_volume(spec: &mut ContainerSpec, target: PathBuf, volume: &str) {
    if mount_at(spec, &target).is_none() {
        spec.mounts.push(Mount::new(target.clone(), MountKind::anonymous_volume("")));
    }
    for mount in spec.mounts.iter_mut().filter(|mount| clean_path(&mount.target) == target) {
        if let MountKind::Volume { name, .. } = &mut mount.kind {
            volume.clone_into(name);
        }
    }
}

fn mount_at<'s>(spec: &'s ContainerSpec, target: &Path) -> Option<&'s Mount> {
    spec.mounts.iter().find(|mount| clean_path(&mount.target) == clean_path(target))
}

/// Returns whether an image's `VOLUME` at `path` is meant for files that the program can lose. Spring
/// Boot images, for example, declare `/tmp`, and must not become stateful by writing there.
fn is_disposable(path: &Path) -> bool {
    DISPOSABLE_DIRS.iter().any(|dir| path.starts_with(dir))
        || DISPOSABLE_NAMES.iter().any(|name| path.ends_with(name))
}

/// Returns whether the spec has a mount at `path` or above it.
fn is_covered(spec: &ContainerSpec, path: &Path) -> bool {
    spec.mounts.iter().any(|mount| path.starts_with(clean_path(&mount.target)))
}

/// Returns whether the mount requests an anonymous volume in the node's state directory.
fn is_local_anonymous(mount: &Mount) -> bool {
    matches!(&mount.kind, MountKind::Volume { name, driver, options, .. }
        if name.is_empty() && options.is_empty() && swarm_api::container::mount::is_local_driver(driver))
}

/// Returns whether a new volume at `target` receives the image's files.
fn is_populated(spec: &ContainerSpec, target: &Path) -> bool {
    let kind = mount_at(spec, target).map(|mount| &mount.kind);
    !matches!(kind, Some(MountKind::Volume { nocopy: true, .. }))
}

fn has_writable_mounts(container: &ContainerState) -> bool {
    container.mounts().iter().any(|listed| match listed.mount.kind {
        MountKind::Volume { read_only, .. } | MountKind::Bind { read_only, .. } => !read_only,
        MountKind::Tmpfs { .. } | MountKind::Image { .. } => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(name: &str, target: &str, image_files: Option<&str>) -> VolumeBinding {
        let mount =
            AnonymousMount { target: target.into(), image_files: image_files.map(str::to_owned) };
        VolumeBinding { name: name.into(), anonymous: Some(mount), ..VolumeBinding::default() }
    }

    #[test]
    fn replica_gets_a_new_volume_only_if_the_image_has_other_files() {
        for (volumes, image_files, expected) in [
            (&[("old", Some(""))][..], "", Some("old")),
            (&[("old", Some("v1"))], "v1", Some("old")),
            (&[("old", Some("v1"))], "", Some("old")),
            (&[("old", None)], "v2", Some("old")),
            (&[("old", Some("v1"))], "v2", None),
            (&[("old", Some(""))], "v2", None),
            // The update to v2 continues, or is rolled back.
            (&[("old", Some("v1")), ("new", Some("v2"))], "v2", Some("new")),
            (&[("old", Some("v1")), ("new", Some("v2"))], "v1", Some("old")),
        ] {
            let mut bindings = vec![binding("other", "/logs", Some(image_files))];
            bindings.extend(volumes.iter().map(|(name, files)| binding(name, "/data", *files)));

            let selected = select(&by_target(&bindings)[Path::new("/data")], image_files);
            assert_eq!(selected, expected, "{volumes:?} with {image_files:?}");
        }
    }

    #[test]
    fn only_the_standard_places_for_temporary_files_are_disposable() {
        for path in ["/tmp", "/var/tmp", "/var/cache/nginx", "/var/log", "/app/.cache", "/app/tmp"]
        {
            assert!(is_disposable(Path::new(path)), "{path}");
        }
        for path in ["/data", "/tmp/kafka-logs", "/var/lib/memcache", "/var/logs", "/runner"] {
            assert!(!is_disposable(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn volume_takes_the_place_of_an_anonymous_mount() {
        let mounts = vec![Mount::new("/data/", MountKind::anonymous_volume(""))];
        let mut spec = ContainerSpec { mounts, ..ContainerSpec::default() };
        mount_volume(&mut spec, "/data".into(), "first");
        mount_volume(&mut spec, "/logs".into(), "second");

        let names = spec.mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Volume { name, .. } => Some(name.as_str()),
            _ => None,
        });
        assert_eq!(names.collect::<Vec<_>>(), ["first", "second"]);
    }
}
