//! The result of reading compose files: the specs of one stack, to be created in the order networks, secrets, configs,
//! services.
//!
//! References are names (`shop_back`), which the managers resolve to ids.

use std::collections::BTreeMap;
use std::path::PathBuf;

use swarm_api::{ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec};

use crate::diagnostic::{Diagnostic, Position};

/// Label on everything that belongs to a stack; its value is the stack's name.
pub use swarm_api::stack::NAMESPACE_LABEL;
/// Label on a service: the image as the file names it.
pub const IMAGE_LABEL: &str = "com.docker.stack.image";

/// Where a compose file comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A file; the first one's folder is what relative paths are relative to.
    File(PathBuf),
    /// Text that was read from standard input; relative to the working directory.
    Stdin(String),
}

/// A stack, ready to be deployed.
#[derive(Debug, Clone, PartialEq)]
pub struct Stack {
    /// As given to `load`.
    pub name: String,
    /// The networks that services use, by key.
    pub networks: Vec<StackNetwork>,
    /// All of them, by key.
    pub secrets: Vec<StackSecret>,
    /// All of them, by key.
    pub configs: Vec<StackConfig>,
    /// The services, each after those that it depends on, otherwise by key.
    pub services: Vec<StackService>,
    /// Position of each object, by its path in the file: `services.web`.
    pub positions: BTreeMap<String, Position>,
    /// Warnings, one line each.
    pub warnings: Vec<String>,
}

impl Stack {
    /// A problem of the object at `path`, such as `services.web`, with its position if that is known.
    pub fn diagnostic(&self, path: String, message: String) -> Diagnostic {
        Diagnostic { position: self.positions.get(&path).cloned(), path, message }
    }
}

/// A network of the file.
#[derive(Debug, Clone, PartialEq)]
pub struct StackNetwork {
    /// Its key in the file.
    pub key: String,
    /// Its name in the cluster.
    pub name: String,
    /// It must exist already; then `spec` says no more than its name.
    pub external: bool,
    /// What is to be created.
    pub spec: NetworkSpec,
}

/// A secret of the file.
#[derive(Debug, Clone, PartialEq)]
pub struct StackSecret {
    /// Its key in the file.
    pub key: String,
    /// Its name in the cluster.
    pub name: String,
    /// It must exist already; then `spec` says no more than its name.
    pub external: bool,
    /// What is to be created, with its data (which `Debug` never shows).
    pub spec: SecretSpec,
}

/// A config of the file.
#[derive(Debug, Clone, PartialEq)]
pub struct StackConfig {
    /// Its key in the file.
    pub key: String,
    /// Its name in the cluster.
    pub name: String,
    /// It must exist already; then `spec` says no more than its name.
    pub external: bool,
    /// What is to be created, with its data.
    pub spec: ConfigSpec,
}

/// A service of the file.
#[derive(Debug, Clone, PartialEq)]
pub struct StackService {
    /// Its key in the file.
    pub key: String,
    /// What is to be created or updated; its name is `<stack>_<key>`.
    pub spec: ServiceSpec,
    /// Of what its image is to be built, if the files for that are there.
    pub build: Option<StackBuild>,
}

/// Of what an image is to be built, and how.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StackBuild {
    /// The folder, absolute.
    pub context: PathBuf,
    /// The Dockerfile, absolute.
    pub dockerfile: PathBuf,
    /// Its text, if that is in the compose file.
    pub dockerfile_inline: Option<String>,
    /// The stage; empty for the last one.
    pub target: String,
    pub args: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// Empty: that of the node that builds.
    pub platforms: Vec<String>,
    pub network: String,
    /// Privileges granted to the Dockerfile, such as `network.host`.
    pub entitlements: Vec<String>,
    /// Lines such as `name:address`.
    pub extra_hosts: Vec<String>,
    pub cache_from: Vec<String>,
    /// Further names of the image.
    pub tags: Vec<String>,
    pub no_cache: bool,
    /// Looks for newer base images.
    pub pull: bool,
}
