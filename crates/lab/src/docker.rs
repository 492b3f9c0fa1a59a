//! The Docker driver: each host is a privileged container of the daemon's image.
//!
//! The driver only runs the `docker` CLI. It needs no root, no Linux API and no route to the
//! containers, which Docker Desktop does not provide. Ports are published on 127.0.0.1.
//!
//! A lab consists of a network, and a container with a volume for each host. All have the label
//! [`LABEL`], and only objects with that label are removed. A directory of the user has the lab's
//! record and credentials, so Docker is not contacted to find out whether a lab exists.
//!
//! - `engine`: the `docker` CLI.
//! - `lab`: the hosts of one lab, and their daemons.
//! - `port`: published ports.
//! - `record`: the persistent configuration, and the names that follow from it.

mod engine;
mod lab;
mod port;
mod record;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::error::LabError;
use crate::progress::{ProgressCallback, ProgressEvent};
use crate::record::{lab_names, validate_name};
use crate::subnet;
use engine::Engine;
pub use lab::DockerLab;
pub use port::PublishedPort;
pub use record::DockerOptions;
use record::DockerRecord;

/// Label of all objects of a lab. Its value is the lab's name.
const LABEL: &str = "swarm.lab";

/// The Docker labs of one user. Each has a directory under a common root.
#[derive(Debug, Clone)]
pub struct DockerLabs {
    root: PathBuf,
}

impl DockerLabs {
    /// Uses `swarm-lab` in `$XDG_STATE_HOME`, or in `~/.local/state` if that is unset.
    pub fn for_user() -> Result<Self, LabError> {
        let configured = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
        let state_dir = match configured.filter(|dir| dir.is_absolute()) {
            Some(dir) => dir,
            None => std::env::home_dir().ok_or(LabError::NoHome)?.join(".local").join("state"),
        };
        Ok(Self::with_root(&state_dir.join("swarm-lab")))
    }

    /// Uses `root` as the root directory.
    pub fn with_root(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// Returns whether a lab exists, even an incomplete one.
    pub fn contains(&self, name: &str) -> bool {
        validate_name(name).is_ok() && self.root.join(name).is_dir()
    }

    /// Returns the names of all labs, including incomplete ones.
    pub fn list(&self) -> Result<Vec<String>, LabError> {
        lab_names(&self.root)
    }

    /// Opens an existing lab. It uses the Docker engine on which it was created.
    pub fn open(&self, name: &str) -> Result<DockerLab, LabError> {
        validate_name(name)?;
        if !self.contains(name) {
            return Err(LabError::NoSuchLab(name.to_owned()));
        }

        let dir = self.root.join(name);
        let record = DockerRecord::load(&dir)?;
        Ok(DockerLab::new(dir, record))
    }

    /// Creates a lab whose hosts are down, on the engine that the environment selects. Fails if the
    /// name is in use, and leaves nothing behind on failure.
    pub fn create(
        &self,
        options: &DockerOptions,
        progress: ProgressCallback<'_>,
    ) -> Result<DockerLab, LabError> {
        options.validate()?;
        let record = plan(Engine::current()?, options)?;

        let dir = self.claim_dir(&options.name)?;
        let lab = DockerLab::new(dir.clone(), record.clone());

        // Docker creates only one network of a name. If this fails, the objects with the lab's
        // label may therefore be those of a concurrent command of another user.
        if let Err(error) = record.save(&dir).and_then(|()| lab.create_network()) {
            return Err(error.with_cleanup(self.remove_dir(&options.name)));
        }
        if let Err(error) = lab.create_containers() {
            return Err(error.with_cleanup(self.remove(&options.name, &|_| ())));
        }

        let machine = subnet::machine_address(&record.subnet).to_string();
        progress(ProgressEvent::NetworkUp { subnet: record.subnet.to_string(), machine });
        Ok(lab)
    }

    /// Removes a lab's containers, volumes, network and directory. Without a readable record, it
    /// looks for them on the engine that the environment selects.
    pub fn remove(&self, name: &str, progress: ProgressCallback<'_>) -> Result<(), LabError> {
        validate_name(name)?;
        let engine = match self.open(name) {
            Ok(lab) => lab.engine().clone(),
            Err(_) => Engine::current()?,
        };

        let removed = engine.remove_labeled(&record::label(name))?;
        if self.contains(name) {
            self.remove_dir(name)?;
        } else if removed == 0 {
            return Err(LabError::NoSuchLab(name.to_owned()));
        }

        progress(ProgressEvent::Removed { lab: name.to_owned() });
        Ok(())
    }

    /// Creates the directory of a new lab. Only one of several concurrent commands succeeds.
    fn claim_dir(&self, name: &str) -> Result<PathBuf, LabError> {
        fs::create_dir_all(&self.root).map_err(LabError::with_path("create", &self.root))?;

        let dir = self.root.join(name);
        match fs::create_dir(&dir) {
            Ok(()) => Ok(dir),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                Err(LabError::Invalid(format!("lab {name:?} already exists")))
            }
            Err(error) => Err(LabError::with_path("create", &dir)(error)),
        }
    }

    fn remove_dir(&self, name: &str) -> Result<(), LabError> {
        let dir = self.root.join(name);
        fs::remove_dir_all(&dir).map_err(LabError::with_path("remove", &dir))?;

        // Remove the root directory if this was the last lab; fails otherwise.
        let _ = fs::remove_dir(&self.root);
        Ok(())
    }
}

/// Checks that `engine` can run a new lab, and selects its subnet. Changes nothing.
fn plan(engine: Engine, options: &DockerOptions) -> Result<DockerRecord, LabError> {
    engine.check_support()?;
    engine.check_image(&options.image)?;

    let networks = engine.networks()?;
    let used: Vec<_> = networks.iter().flat_map(engine::Network::subnets).collect();
    let seed = subnet::stable_hash(&record::network_name(&options.name));
    let subnet = subnet::choose(seed, &used).ok_or_else(subnet::exhausted)?;

    let record = DockerRecord { options: options.clone(), engine, subnet };
    let network_names: Vec<_> = networks.into_iter().map(|network| network.name).collect();
    record.check_names(&network_names, &record.engine.container_names()?)?;

    for port in &options.ports {
        port.check_available()?;
    }
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_command_claims_a_name() {
        let state_dir = tempfile::tempdir().unwrap();
        let labs = DockerLabs::with_root(&state_dir.path().join("labs"));
        assert!(matches!(labs.open("demo"), Err(LabError::NoSuchLab(_))));

        labs.claim_dir("demo").unwrap();
        assert!(labs.claim_dir("demo").is_err());
        assert_eq!(labs.list().unwrap(), ["demo"]);
        assert!(matches!(labs.open("demo"), Err(LabError::Record { .. })));
        assert!(!labs.contains(".."));

        labs.remove_dir("demo").unwrap();
        assert_eq!(fs::read_dir(state_dir.path()).unwrap().count(), 0);
    }
}
