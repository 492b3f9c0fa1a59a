//! The directories of a volume in both engines, and the containers that use them.
//!
//! Our user namespaces use ID-mapped mounts, so the owners on the disk are those that an
//! application sees. The same holds for Docker unless it remaps users.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use serde::Deserialize;
use serde_json::json;
use swarm_api::MigrationSide;
use swarm_client::engine::api_path;
use swarm_docker_source::Docker;
use swarm_engine::EngineError;
use swarm_engine::volume::{LOCAL_DRIVER, Volume as LocalVolume};

use super::CopySpec;
use super::rules::Facts;
use crate::node::Host;
use crate::node::error::NodeError;
use crate::volume_owner::labels_in_cluster;

/// Docker's security options with which the owners on the disk differ from those in a container.
const REMAPPING_OPTIONS: [&str; 2] = ["name=userns", "name=rootless"];

/// The data directory of a volume.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Directory {
    pub path: PathBuf,
    /// Device and inode number. They change if the volume is replaced by one with the same name.
    identity: (u64, u64),
}

impl Directory {
    async fn at(path: PathBuf) -> Result<Self, NodeError> {
        match tokio::fs::metadata(&path).await {
            Ok(metadata) => Ok(Self { path, identity: (metadata.dev(), metadata.ino()) }),
            Err(error) => {
                Err(NodeError::Permanent(format!("cannot access {}: {error}", path.display())))
            }
        }
    }
}

/// The two ends of a copy.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Directories {
    pub source: Directory,
    pub destination: Directory,
}

impl Directories {
    /// Checks both volumes, and creates the destination if it is missing. Fails without a change
    /// if the source is.
    pub(super) async fn prepare(host: &Host, spec: &CopySpec) -> Result<Self, NodeError> {
        let docker = host.docker();
        check_docker(&docker).await?;
        let in_docker = docker_volume(&docker, spec.name()).await?;
        let in_cluster = local_volume(host, spec).await?;

        let (source, destination) = match (spec.destination, in_docker, in_cluster) {
            (MigrationSide::Cluster, Some(source), Some(destination)) => (source, destination),
            (MigrationSide::Cluster, Some(source), None) => {
                (source, create_local_volume(host, spec).await?)
            }
            (MigrationSide::Docker, Some(destination), Some(source)) => (source, destination),
            (MigrationSide::Docker, None, Some(source)) => {
                (source, create_docker_volume(&docker, spec).await?)
            }
            _ => {
                let name = spec.name();
                return Err(NodeError::Permanent(format!(
                    "cannot copy volume {name}, because it no longer exists on this host"
                )));
            }
        };

        let source = Directory::at(source).await?;
        Ok(Self { source, destination: Directory::at(destination).await? })
    }
}

/// The names of a running container for each end of a copy that has one.
#[derive(Debug, Default)]
pub(super) struct Users {
    pub source: Option<String>,
    pub destination: Option<String>,
}

impl Users {
    /// Asks both engines. Paused and restarting containers count as running.
    pub(super) async fn find(host: &Host, spec: &CopySpec) -> Result<Self, NodeError> {
        let in_docker = host.docker().running_containers(&[("volume", spec.name())]).await?;
        let in_docker = in_docker.into_iter().next().map(|container| container.name);

        let in_cluster = host.engine.running_containers_using(spec.name());
        let in_cluster = in_cluster.into_iter().next().map(|container| container.name);

        Ok(match spec.destination {
            MigrationSide::Cluster => Self { source: in_docker, destination: in_cluster },
            MigrationSide::Docker => Self { source: in_cluster, destination: in_docker },
        })
    }
}

/// Fails unless Docker's volume is known to exist and to be copyable.
pub(crate) async fn check_copyable(docker: &Docker, name: &str) -> Result<(), NodeError> {
    check_docker(docker).await?;

    match docker_volume(docker, name).await? {
        Some(_) => Ok(()),
        None => Err(NodeError::permanent("it does not exist there")),
    }
}

/// Fails unless Docker serves the socket, and stores owners as this engine does.
async fn check_docker(docker: &Docker) -> Result<(), NodeError> {
    let options = docker.info().await?.security_options;
    let mut fields = options.iter().flat_map(|option| option.split(','));
    if fields.any(|field| REMAPPING_OPTIONS.contains(&field)) {
        return Err(NodeError::permanent(
            "Docker runs with userns-remap or rootless on this host, so a copy of its volumes \
             would have the wrong owners: move the data with a dump or a backup instead",
        ));
    }
    Ok(())
}

/// The response to `GET /volumes/NAME`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerVolume {
    name: String,
    driver: String,
    mountpoint: String,
    options: BTreeMap<String, String>,
}

impl DockerVolume {
    fn into_path(self) -> Result<PathBuf, NodeError> {
        let path = PathBuf::from(self.mountpoint);
        if self.driver == LOCAL_DRIVER && self.options.is_empty() && path.is_absolute() {
            return Ok(path);
        }

        Err(NodeError::Permanent(format!(
            "Docker's volume {} cannot be copied, because it has a plugin or driver options: \
             declare them in the mounts of its services",
            self.name
        )))
    }
}

async fn docker_volume(docker: &Docker, name: &str) -> Result<Option<PathBuf>, NodeError> {
    match docker.get::<DockerVolume>(api_path(&["volumes", name], &[])).await {
        Err(error) if error.is_not_found() => Ok(None),
        volume => volume?.into_path().map(Some),
    }
}

async fn create_docker_volume(docker: &Docker, spec: &CopySpec) -> Result<PathBuf, NodeError> {
    let body = json!({ "Name": spec.name(), "Driver": LOCAL_DRIVER, "Labels": spec.volume.labels });
    docker.post::<DockerVolume>("/volumes/create", &body).await?.into_path()
}

async fn local_volume(host: &Host, spec: &CopySpec) -> Result<Option<PathBuf>, NodeError> {
    let local = match host.engine.volumes().get(spec.name()).await {
        Err(EngineError::VolumeNotFound(_)) => None,
        volume => Some(volume?),
    };
    check_local_volume(host, spec, local.as_ref())?;
    Ok(local.map(|volume| volume.mountpoint))
}

async fn create_local_volume(host: &Host, spec: &CopySpec) -> Result<PathBuf, NodeError> {
    let labels = labels_in_cluster(&spec.migration_id, &spec.volume);
    let options = BTreeMap::new();
    let volume = host.engine.volumes().create(spec.name(), LOCAL_DRIVER, labels, options).await?;

    // Someone else may have created it in the meantime.
    check_local_volume(host, spec, Some(&volume))?;
    Ok(volume.mountpoint)
}

fn check_local_volume(
    host: &Host,
    spec: &CopySpec,
    local: Option<&LocalVolume>,
) -> Result<(), NodeError> {
    let assignments = host.assignments.borrow().clone();
    let Some(assignments) = assignments.filter(|latest| latest.session_id.is_some()) else {
        return Err(NodeError::transient("the node has not received its assignments yet"));
    };

    let volumes = assignments.volumes.values().filter_map(|assigned| assigned.volume.as_ref());
    let assigned = volumes.filter(|volume| volume.copy_name() == spec.name()).collect();
    Facts { node_id: &host.node_id, local, assigned }.check(spec)
}
