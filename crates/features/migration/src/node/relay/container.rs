//! Finds the gateways and placeholders of both engines, and opens their network namespaces.
//!
//! A container in either role gets a path into the other cluster, so its labels do not suffice. An
//! image can have any labels, and so can the tasks of operators.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::Deserialize;
use swarm_agent::RESTRICTED_LABEL;
use swarm_docker_source::{Docker, DockerError};
use swarm_engine::{Engine, Phase};
use swarm_overlay_net::kernel::netns::NetNs;

use crate::placeholder::{
    GATEWAY_ROLE, GATEWAY_SERVICE, IMAGE, PLACEHOLDER_ROLE, ROLE_LABEL, TARGET_LABEL,
};

/// Set by both engines on the containers of tasks.
const SERVICE_LABEL: &str = "com.docker.swarm.service.name";

type Labels = BTreeMap<String, String>;

/// A running container of a migration.
#[derive(Clone, Debug)]
pub(super) struct Container {
    pub id: String,
    pub role: Role,
    pid: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Gateway,
    /// `target` is the name of the service in the other cluster.
    Placeholder {
        target: String,
    },
}

impl Role {
    fn of(image: &str, labels: &Labels) -> Option<Self> {
        let name = image.split_once('@').map_or(image, |(name, _digest)| name);
        if name != IMAGE || labels.contains_key(RESTRICTED_LABEL) {
            return None;
        }

        let service = labels.get(SERVICE_LABEL)?;
        match labels.get(ROLE_LABEL)?.as_str() {
            GATEWAY_ROLE if service == GATEWAY_SERVICE => Some(Self::Gateway),
            PLACEHOLDER_ROLE => {
                Some(Self::Placeholder { target: labels.get(TARGET_LABEL)?.clone() })
            }
            _ => None,
        }
    }
}

impl Container {
    /// Opens the network namespace. Fails if the container has exited, or uses the host's network.
    pub fn open_namespace(&self) -> io::Result<NetNs> {
        // The open directory keeps referring to one process, even if its PID is reused.
        let process = File::open(format!("/proc/{}", self.pid))?;
        let dir = format!("/proc/self/fd/{}", process.as_raw_fd());
        if !fs::read_to_string(format!("{dir}/cgroup"))?.contains(&self.id) {
            return Err(io::Error::other(format!("process {} is not in the container", self.pid)));
        }

        let path = format!("{dir}/ns/net");
        if fs::metadata(&path)?.ino() == fs::metadata("/proc/self/ns/net")?.ino() {
            return Err(io::Error::other("the container uses the host's network"));
        }
        NetNs::open(Path::new(&path)).map_err(io::Error::other)
    }
}

/// Lists the containers in our engine, newest first.
pub(super) fn list_local(engine: &Engine) -> Vec<Container> {
    let mut states = engine.list();
    states.sort_by_key(|state| std::cmp::Reverse(state.created_at));

    let mut containers = Vec::new();
    for state in &states {
        // The engine announces a start just before the phase changes.
        if state.started_at.is_some()
            && !matches!(state.phase, Phase::Exited(_))
            && let Some(labels) = state.task_labels()
            && let Some(role) = Role::of(&state.spec().image, labels)
            && let Some(pid) = state.pid
        {
            containers.push(Container { id: state.id.clone(), role, pid });
        }
    }
    containers
}

/// Lists Docker's containers, newest first. Those in `known` are not inspected again, because Docker
/// never restarts the container of a task.
pub(super) async fn list_on_docker(
    docker: &Docker,
    known: &[Container],
) -> Result<Vec<Container>, DockerError> {
    let mut containers = Vec::new();
    for running in docker.running_containers(&[("label", ROLE_LABEL)]).await? {
        match known.iter().find(|container| container.id == running.id) {
            Some(container) => containers.push(container.clone()),
            None => containers.extend(inspect(docker, running.id).await?),
        }
    }
    Ok(containers)
}

async fn inspect(docker: &Docker, id: String) -> Result<Option<Container>, DockerError> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Details {
        config: Config,
        state: State,
    }
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Config {
        image: String,
        labels: Labels,
    }
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct State {
        /// Zero if the container does not run.
        pid: i32,
    }

    let Details { config, state } = match docker.get(format!("/containers/{id}/json")).await {
        Err(error) if error.is_not_found() => return Ok(None),
        other => other?,
    };
    let role = Role::of(&config.image, &config.labels).filter(|_| state.pid != 0);
    Ok(role.map(|role| Container { id, role, pid: state.pid }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role(image: &str, labels: &[(&str, &str)]) -> Option<Role> {
        let labels = labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned()));
        Role::of(image, &labels.collect())
    }

    #[test]
    fn labels_alone_grant_no_role() {
        let gateway = [(ROLE_LABEL, GATEWAY_ROLE), (SERVICE_LABEL, GATEWAY_SERVICE)];
        assert_eq!(role(IMAGE, &gateway), Some(Role::Gateway));
        assert_eq!(role("nginx", &gateway), None);
        assert_eq!(role(IMAGE, &[gateway[0], (SERVICE_LABEL, "web")]), None);
        assert_eq!(role(IMAGE, &[gateway[0], gateway[1], (RESTRICTED_LABEL, "true")]), None);

        let mut placeholder = vec![(ROLE_LABEL, PLACEHOLDER_ROLE), (TARGET_LABEL, "db")];
        assert_eq!(role(IMAGE, &placeholder), None);
        placeholder.push((SERVICE_LABEL, "db"));
        assert_eq!(role(IMAGE, &placeholder), Some(Role::Placeholder { target: "db".to_owned() }));
        placeholder.push((RESTRICTED_LABEL, "true"));
        assert_eq!(role(IMAGE, &placeholder), None);
    }

    #[test]
    fn rejects_reused_pid_and_host_network() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let error = |id: &str| {
            let container = Container { id: id.to_owned(), role: Role::Gateway, pid };
            container.open_namespace().unwrap_err().to_string()
        };
        assert!(error("another-container").contains("is not in the container"));
        // Every cgroup path contains this ID.
        assert!(error("/").contains("host's network"));
    }
}
