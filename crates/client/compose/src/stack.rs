//! The specs of a stack loaded from Compose files.
//!
//! Specs reference objects by name (`shop_back`); the managers resolve names to IDs.

use std::collections::BTreeMap;
use std::path::PathBuf;

use swarm_api::{
    ComposeFile, ConfigDeclaration, ConfigSpec, NetworkDeclaration, NetworkSpec, SecretDeclaration,
    SecretSpec, ServiceDeclaration, ServiceSpec, StackInputs, StackSpec,
};

use crate::diagnostic::{Diagnostic, Position};

/// Service label that records the image as specified in the Compose file.
pub use swarm_api::stack::IMAGE_LABEL;
/// Label set on every object in a stack. The value is the stack name.
pub use swarm_api::stack::NAMESPACE_LABEL;

/// Source of a Compose file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A file that is read through the [`FileAccess`](crate::FileAccess) of the options.
    File(PathBuf),
    /// Contents read from standard input. Relative paths are resolved against the working
    /// directory.
    Stdin(String),
}

/// A stack, ready to be deployed.
#[derive(Debug, Clone, PartialEq)]
pub struct Stack {
    /// Stack name.
    pub name: String,
    /// Networks used by services, sorted by key.
    pub networks: Vec<StackNetwork>,
    /// All secrets, sorted by key.
    pub secrets: Vec<StackSecret>,
    /// All configs, sorted by key.
    pub configs: Vec<StackConfig>,
    /// Services, sorted by dependency order and then by key.
    pub services: Vec<StackService>,
    /// Source position of each object, keyed by a path such as `services.web`.
    pub positions: BTreeMap<String, Position>,
    /// Warnings, one line each.
    pub warnings: Vec<String>,
    /// The identity of each of `warnings`. Unlike its position, it survives other edits.
    pub warning_causes: Vec<String>,
    /// Every Compose file that was read, before interpolation: the top-level files in order, and
    /// then those they reference.
    pub sources: Vec<ComposeFile>,
    /// The enabled profiles, sorted.
    pub profiles: Vec<String>,
    /// The variables and the other files that were read.
    pub inputs: StackInputs,
    /// The value of `x-snapshots`, or 0.
    pub update_snapshots: u32,
}

impl Stack {
    /// Creates a diagnostic for the object at `path`, such as `services.web`, including its
    /// position if available.
    pub fn diagnostic(&self, path: String, message: String) -> Diagnostic {
        Diagnostic { position: self.positions.get(&path).cloned(), path, message }
    }

    /// Returns the spec to send to the managers. Its services are in the order of `self.services`.
    pub fn to_spec(&self) -> StackSpec {
        macro_rules! declarations {
            ($section:ident, $declaration:ident $(, $field:ident)?) => {
                self.$section.iter().map(|object| $declaration {
                    spec: Some(object.spec.clone()),
                    external: object.external,
                    location: self.location(stringify!($section), &object.key),
                    $($field: Vec::new(),)?
                })
            };
        }

        let services = self.services.iter().map(|service| ServiceDeclaration {
            spec: Some(service.spec.clone()),
            registry_auth: None,
            location: self.location("services", &service.key),
        });
        StackSpec {
            name: self.name.clone(),
            services: services.collect(),
            networks: declarations!(networks, NetworkDeclaration).collect(),
            secrets: declarations!(secrets, SecretDeclaration, sha256).collect(),
            configs: declarations!(configs, ConfigDeclaration, sha256).collect(),
            sources: self.sources.clone(),
            profiles: self.profiles.clone(),
            inputs: Some(self.inputs.clone()),
            update_snapshots: self.update_snapshots,
        }
    }

    /// Returns the position and path of an object, such as `compose.yaml:3:3: services.web`.
    fn location(&self, section: &str, key: &str) -> String {
        let path = format!("{section}.{key}");
        match self.positions.get(&path) {
            Some(position) => format!("{position}: {path}"),
            None => path,
        }
    }
}

/// A network defined in a Compose file.
#[derive(Debug, Clone, PartialEq)]
pub struct StackNetwork {
    /// Key in the `networks` section.
    pub key: String,
    /// Network name in the cluster.
    pub name: String,
    /// Whether the network must already exist. If so, `spec` only contains the name.
    pub external: bool,
    /// Spec of the network to create.
    pub spec: NetworkSpec,
}

/// A secret defined in a Compose file.
#[derive(Debug, Clone, PartialEq)]
pub struct StackSecret {
    /// Key in the `secrets` section.
    pub key: String,
    /// Secret name in the cluster.
    pub name: String,
    /// Whether the secret must already exist. If so, `spec` only contains the name.
    pub external: bool,
    /// Spec of the secret to create, including its data, which `Debug` redacts.
    pub spec: SecretSpec,
}

/// A config defined in a Compose file.
#[derive(Debug, Clone, PartialEq)]
pub struct StackConfig {
    /// Key in the `configs` section.
    pub key: String,
    /// Config name in the cluster.
    pub name: String,
    /// Whether the config must already exist. If so, `spec` only contains the name.
    pub external: bool,
    /// Spec of the config to create, including its data.
    pub spec: ConfigSpec,
}

/// A service defined in a Compose file.
#[derive(Debug, Clone, PartialEq)]
pub struct StackService {
    /// Key in the `services` section.
    pub key: String,
    /// Spec of the service to create or update, named `<stack>_<key>`.
    pub spec: ServiceSpec,
    /// Build configuration, if specified and the build files exist.
    pub build: Option<StackBuild>,
    /// Whether the service has a `build` section whose files do not exist.
    pub lacks_build_files: bool,
}

/// Build configuration for a service image.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StackBuild {
    /// Absolute path of the build context, or the URL of a Git repository or archive.
    pub context: PathBuf,
    /// Absolute path of the Dockerfile, or its path in a remote context.
    pub dockerfile: PathBuf,
    /// Dockerfile contents, if specified inline.
    pub dockerfile_inline: Option<String>,
    /// Target stage. Empty selects the last stage.
    pub target: String,
    pub args: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// Target platforms. Defaults to the platform of the building node if empty.
    pub platforms: Vec<String>,
    /// Network mode for `RUN` instructions.
    pub network: String,
    /// Privileges granted to the Dockerfile, such as `network.host`.
    pub entitlements: Vec<String>,
    /// Additional host mappings, such as `name:address`.
    pub extra_hosts: Vec<String>,
    pub cache_from: Vec<String>,
    /// Additional image tags.
    pub tags: Vec<String>,
    pub no_cache: bool,
    /// Whether to check for newer base images.
    pub pull: bool,
    /// Stages that do not use the cache.
    pub no_cache_filter: Vec<String>,
    /// Named contexts, such as `base` and `docker-image://alpine`.
    pub additional_contexts: BTreeMap<String, String>,
    /// Size of `/dev/shm` in bytes, or 0 for the default.
    pub shm_size: i64,
    pub ulimits: Vec<swarm_api::Ulimit>,
    /// Secrets for `RUN --mount=type=secret`, by ID. `Debug` redacts their data.
    pub secrets: BTreeMap<String, SecretSpec>,
}
