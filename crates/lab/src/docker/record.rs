//! Persistent configuration of a Docker lab, and the objects that follow from it. The state of the
//! hosts is not stored and is always read from Docker.

use std::path::Path;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::LABEL;
use super::engine::Engine;
use super::port::{PUBLISHED_ADDRESS, PublishedPort};
use crate::error::LabError;
use crate::record::{self, HostRecord, Role, new_host, validate_count, validate_name};

/// Port on which each daemon serves remote clients.
pub(super) const API_PORT: u16 = 2376;

/// Options for creating a Docker lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DockerOptions {
    /// Lab name: 1 to 32 lowercase letters, digits and dashes.
    pub name: String,
    /// Number of managers, named `m1`, `m2`, … (maximum 90).
    pub managers: u8,
    /// Number of workers, named `w1`, `w2`, … (maximum 153).
    pub workers: u8,
    /// The daemon's image, which the engine must already have.
    pub image: String,
    /// Ports that lead to the first host.
    pub ports: Vec<PublishedPort>,
}

impl DockerOptions {
    /// Returns the name under which `docker load` stores the image of a release.
    pub fn default_image(version: &str) -> String {
        format!("swarmd:{}", version.replace(['+', '~'], "_"))
    }

    pub(super) fn validate(&self) -> Result<(), LabError> {
        validate_name(&self.name)?;
        validate_count(Role::Manager, self.managers)?;
        validate_count(Role::Worker, self.workers)?;

        for (index, port) in self.ports.iter().enumerate() {
            if let Some(other) = self.ports[..index].iter().find(|other| other.conflicts_with(port))
            {
                let message = format!("cannot publish both {other} and {port} on one local port");
                return Err(LabError::Invalid(message));
            }
        }
        Ok(())
    }
}

/// Configuration of a lab.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct DockerRecord {
    pub options: DockerOptions,
    pub engine: Engine,
    pub subnet: Ipv4Net,
}

/// Returns the label of a lab's objects, as `KEY=VALUE`.
pub(super) fn label(lab: &str) -> String {
    format!("{LABEL}={lab}")
}

pub(super) fn network_name(lab: &str) -> String {
    format!("swarm-lab-{lab}")
}

impl DockerRecord {
    pub(super) fn load(dir: &Path) -> Result<Self, LabError> {
        record::load(dir)
    }

    pub(super) fn save(&self, dir: &Path) -> Result<(), LabError> {
        record::save(self, dir)
    }

    /// Returns the managers, followed by the workers.
    pub(super) fn hosts(&self) -> Vec<HostRecord> {
        let mut hosts = Vec::new();
        for (role, count) in
            [(Role::Manager, self.options.managers), (Role::Worker, self.options.workers)]
        {
            hosts.extend((0..count).map(|index| new_host(&self.subnet, role, index)));
        }
        hosts
    }

    pub(super) fn container_name(&self, host: &str) -> String {
        format!("{}-{host}", network_name(&self.options.name))
    }

    /// Fails if one of the engine's networks or containers has a name that the lab needs.
    pub(super) fn check_names(
        &self,
        networks: &[String],
        containers: &[String],
    ) -> Result<(), LabError> {
        let lab = &self.options.name;
        let network = network_name(lab);
        if networks.contains(&network) {
            return Err(LabError::Invalid(format!(
                "Docker already has the network {network}: select another --name, or remove that \
                 lab with 'swarmctl lab down --driver docker --name {lab}'"
            )));
        }

        for host in self.hosts() {
            let container = self.container_name(&host.name);
            if containers.contains(&container) {
                return Err(LabError::Invalid(format!(
                    "Docker already has the container {container}: remove it, or select another \
                     --name"
                )));
            }
        }
        Ok(())
    }

    /// Returns the options of `docker container create` for a host.
    pub(super) fn container_options(&self, host: &HostRecord) -> Vec<String> {
        let label = label(&self.options.name);
        let mut options = vec![
            format!("--name={}", self.container_name(&host.name)),
            format!("--label={label}"),
            format!("--hostname={}", host.name),
            format!("--network={}", network_name(&self.options.name)),
            format!("--network-alias={}", host.name),
            // Docker would otherwise assign the addresses in the order in which the hosts start.
            format!("--ip={}", host.address),
            // Docker would reuse a named volume that exists already, with any data in it.
            format!("--mount=type=volume,target=/var/lib/swarmd,volume-label={label}"),
            format!("--publish={PUBLISHED_ADDRESS}::{API_PORT}"),
        ];
        let fixed = ["--pull=never", "--privileged", "--cgroupns=private", "--tmpfs=/run:exec"];
        options.extend(fixed.map(str::to_owned));

        if self.hosts().first() == Some(host) {
            for port in &self.options.ports {
                options.push(format!("--publish={PUBLISHED_ADDRESS}:{port}"));
            }
        }
        options
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(ports: &[&str]) -> DockerRecord {
        let options = DockerOptions {
            name: "demo".into(),
            managers: 1,
            workers: 1,
            image: DockerOptions::default_image("0.1.0"),
            ports: ports.iter().map(|port| port.parse().unwrap()).collect(),
        };
        DockerRecord {
            options,
            engine: Engine::default(),
            subnet: "198.18.4.0/24".parse().unwrap(),
        }
    }

    fn published(record: &DockerRecord, host: usize) -> Vec<String> {
        let options = record.container_options(&record.hosts()[host]);
        options
            .iter()
            .filter_map(|option| Some(option.strip_prefix("--publish=")?.into()))
            .collect()
    }

    #[test]
    fn publishes_on_loopback_and_selected_ports_only_from_the_first_host() {
        let record = record(&["8080:80"]);
        assert_eq!(published(&record, 0), ["127.0.0.1::2376", "127.0.0.1:8080:80/tcp"]);
        assert_eq!(published(&record, 1), ["127.0.0.1::2376"]);
    }

    #[test]
    fn rejects_repeated_local_port_and_too_many_hosts() {
        record(&["53", "53/udp", "5353:53"]).options.validate().unwrap();
        assert!(record(&["80", "80:81"]).options.validate().is_err());
        assert!(DockerOptions { workers: 154, ..record(&[]).options }.validate().is_err());
    }

    #[test]
    fn rejects_names_in_use() {
        let record = record(&[]);
        let check = |network: &str, container: &str| {
            record.check_names(&[network.into()], &[container.into()])
        };

        check("swarm-lab-demo-2", "swarm-lab-demo-2-m1").unwrap();
        assert!(check("swarm-lab-demo", "other").is_err());
        assert!(check("bridge", "swarm-lab-demo-w1").is_err());
    }

    #[test]
    fn default_image_has_a_valid_tag() {
        assert_eq!(DockerOptions::default_image("1.2.0-rc.1+x"), "swarmd:1.2.0-rc.1_x");
    }
}
