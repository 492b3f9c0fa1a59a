//! Converts the merged tree to the specs of a stack. Reads exactly the keys that the schema marks
//! as supported.

mod attachment;
mod auto_update;
mod build;
mod canary;
mod cgroup;
mod container;
mod dependency;
mod deploy;
mod device;
mod environment;
mod extension;
mod file;
mod file_mode;
mod health;
mod hook;
mod link;
mod mount;
mod namespace;
mod network;
mod network_policy;
mod port;
mod repository_file;
mod resources;
mod route;
mod service;
mod sops;
mod start_order;
mod task_check;
mod variable_file;
mod volume_policy;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::Display;

use swarm_api::stack::snapshots::MAX_SNAPSHOTS;
use swarm_api::{Annotations, name};

pub use container::effective_capabilities;
pub use file::COMMAND_KEY;
pub use route::route_secret_keys;

use self::port::PublishedPort;
use self::volume_policy::VolumePolicy;
use crate::diagnostic::{Diagnostic, Position, Report};
use crate::files::LoadContext;
use crate::node::{Entry, Node};
use crate::stack::{NAMESPACE_LABEL, Stack};
use crate::view::View;

/// The only top-level extension key that is converted.
pub const SNAPSHOTS_KEY: &str = "x-snapshots";

/// Converts `root` to a stack named `stack`, recording errors in `report`. `disabled_services` has
/// the keys of the services that profiles have removed from `root`.
pub fn convert(
    root: &Node,
    stack: &str,
    disabled_services: &HashSet<String>,
    context: &LoadContext,
    report: &mut Report,
) -> Stack {
    let mut converter = Converter::new(root, stack, context, report);
    converter.disabled_services.clone_from(disabled_services);

    // Services refer to volume policies and secrets, so those come first. Networks come last,
    // because converting the services determines which of them are used.
    converter.parse_volume_policies();
    converter.loaded_secrets = converter.secrets();
    let mut configs = converter.configs();
    let services = converter.services();
    let mut secrets = std::mem::take(&mut converter.loaded_secrets);
    let networks = converter.networks();
    converter.check_volumes();
    converter.warn_unused_backups();

    // Encrypted env files are deployed as secrets, although no top-level entry declares them.
    let mut positions = object_positions(&converter.root);
    for (secret, position) in std::mem::take(&mut converter.env_file_secrets) {
        positions.entry(format!("secrets.{}", secret.key)).or_insert(position);
        secrets.push(secret);
    }
    secrets.sort_by(|a, b| a.key.cmp(&b.key));

    for (config, position) in std::mem::take(&mut converter.repository_files) {
        positions.entry(format!("configs.{}", config.key)).or_insert(position);
        configs.push(config);
    }
    configs.sort_by(|a, b| a.key.cmp(&b.key));

    let update_snapshots =
        converter.report.field_or_default(&converter.root, SNAPSHOTS_KEY, |count| {
            count.integer_in(0..=MAX_SNAPSHOTS)
        });

    let stack = Stack {
        update_snapshots,
        name: stack.to_owned(),
        networks,
        secrets,
        configs,
        services,
        positions,
        warnings: Vec::new(),
        warning_causes: Vec::new(),
        sources: Vec::new(),
        profiles: Vec::new(),
        inputs: swarm_api::StackInputs::default(),
    };
    check_unique_names(&stack, converter.report);
    stack
}

/// Reports objects whose names collide. External objects are not created, so several keys may
/// refer to the same one.
fn check_unique_names(stack: &Stack, report: &mut Report) {
    let names = stack.services.iter().map(|service| (&*service.key, service.spec.name()));
    check_duplicate_names("services", names, &stack.positions, report);

    let networks = stack.networks.iter().filter(|network| !network.external);
    let names = networks.map(|network| (&*network.key, &*network.name));
    check_duplicate_names("networks", names, &stack.positions, report);

    let secrets = stack.secrets.iter().filter(|secret| !secret.external);
    let names = secrets.map(|secret| (&*secret.key, &*secret.name));
    check_duplicate_names("secrets", names, &stack.positions, report);

    let configs = stack.configs.iter().filter(|config| !config.external);
    let names = configs.map(|config| (&*config.key, &*config.name));
    check_duplicate_names("configs", names, &stack.positions, report);
}

/// Validates the mode of each service and the extension keys that depend on it, without reading any
/// file.
pub fn check_extensions(root: &Node, stack: &str, context: &LoadContext, report: &mut Report) {
    Converter::new(root, stack, context, report).check_service_extensions();
}

/// Reports objects in a section that would be created with the same name. `names` contains pairs of
/// key and cluster name.
fn check_duplicate_names<'a>(
    section: &str,
    names: impl Iterator<Item = (&'a str, &'a str)>,
    positions: &BTreeMap<String, Position>,
    report: &mut Report,
) {
    let mut by_name = BTreeMap::new();
    for (key, name) in names {
        let path = format!("{section}.{key}");
        let position = positions.get(&path).cloned();
        let previous = by_name.insert(name, (path.clone(), position.clone()));
        let Some((other_path, other_position)) = previous else { continue };

        let other = match other_position {
            Some(other_position) => format!("{other_path} ({other_position})"),
            None => other_path,
        };
        let message =
            format!("name \"{name}\" is already used by {other}: choose a different name");
        report.errors.push(Diagnostic { position, path, message });
    }
}

/// Returns the source position of each top-level object, keyed by path.
fn object_positions(root: &View<'_>) -> BTreeMap<String, Position> {
    let mut positions = BTreeMap::new();
    for name in ["networks", "secrets", "configs", "services"] {
        let Some(section) = root.get(name) else { continue };
        for (entry, view) in section.entries().unwrap_or_default() {
            positions.insert(view.path, entry.position.clone());
        }
    }
    positions
}

/// Returns the cluster name of a stack's network, secret, config or volume: the explicit name if
/// set, otherwise `<stack>_<key>`.
pub fn scoped_name(stack: &str, key: &str, explicit_name: Option<&str>) -> String {
    explicit_name.map_or_else(|| format!("{stack}_{key}"), str::to_owned)
}

/// Returns the cluster name of a stack's service. A key such as `laravel.test` is not a DNS label,
/// so its dots are replaced; the key remains a network alias.
pub fn service_name(stack: &str, key: &str) -> String {
    scoped_name(stack, &key.replace('.', "-"), None)
}

struct Converter<'a> {
    root: View<'a>,
    stack: &'a str,
    context: &'a LoadContext,
    report: &'a mut Report,
    /// The top-level secrets, while the services are converted.
    loaded_secrets: Vec<crate::stack::StackSecret>,
    /// Keys of the services, each with its `container_name`.
    service_keys: BTreeMap<&'a str, Option<&'a str>>,
    /// Keys of the services whose profiles are not enabled.
    disabled_services: HashSet<String>,
    /// Keys of the networks that services are attached to.
    used_networks: BTreeSet<String>,
    /// Keys of the services that are listed in `depends_on` with `service_completed_successfully`.
    must_complete_services: BTreeSet<String>,
    /// Published ports, keyed by port number and protocol.
    published_ports: BTreeMap<(u32, i32), Vec<PublishedPort>>,
    /// Whether the Docker socket mount warning was already emitted.
    warned_docker_socket: bool,
    /// Policies of the top-level volumes, by key.
    volume_policies: BTreeMap<String, VolumePolicy>,
    /// Secrets that hold the encrypted env files of the services.
    env_file_secrets: Vec<sops::EnvFileSecret>,
    /// The missing Dockerfile or context that prevents a build of the current service.
    missing_build_file: Option<std::path::PathBuf>,
    /// Configs that hold the files of a repository that services mount.
    repository_files: Vec<repository_file::RepositoryFile>,
}

/// Handling of creation options that are set on an external object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExternalConflict {
    /// Ignore the option with a warning.
    Ignore,
    /// Reject the option, as Docker does for volumes.
    Reject,
}

/// Fields common to networks, secrets, configs and volumes.
struct ObjectMeta {
    name: String,
    external: bool,
    labels: BTreeMap<String, String>,
}

impl ObjectMeta {
    fn annotations(&self) -> Annotations {
        Annotations { name: self.name.clone(), labels: self.labels.clone() }
    }
}

impl<'a> Converter<'a> {
    fn new(
        root: &'a Node,
        stack: &'a str,
        context: &'a LoadContext,
        report: &'a mut Report,
    ) -> Self {
        Self {
            root: View::new(root, ""),
            stack,
            context,
            report,
            used_networks: BTreeSet::new(),
            service_keys: BTreeMap::new(),
            disabled_services: HashSet::new(),
            loaded_secrets: Vec::new(),
            must_complete_services: BTreeSet::new(),
            published_ports: BTreeMap::new(),
            warned_docker_socket: false,
            volume_policies: BTreeMap::new(),
            missing_build_file: None,
            repository_files: Vec::new(),
            env_file_secrets: Vec::new(),
        }
    }

    /// Parses the common fields of the object at `view`. `creation_only_keys` lists the keys that
    /// do not apply to external objects.
    fn object_meta(
        &mut self,
        entry: &Entry,
        view: &View<'a>,
        creation_only_keys: &[&str],
        on_conflict: ExternalConflict,
    ) -> ObjectMeta {
        if !view.node.is_null() {
            self.report.ok_or_record(view.entries());
        }

        let explicit_name = self.report.parse_field(view, "name", View::string);
        let external = match view.get("external") {
            // Treat an invalid value as external to avoid follow-on errors.
            Some(flag) => self.report.ok_or_record(flag.boolean()).unwrap_or(true),
            None => false,
        };
        let mut labels = self.report.field_or_default(view, "labels", View::string_map);

        if external {
            for key in creation_only_keys {
                let Some(other) = view.get(key) else { continue };
                if on_conflict == ExternalConflict::Ignore {
                    let message = "ignored: external objects are not modified";
                    self.report.warn(&other.node.position, &other.path, message);
                    continue;
                }

                let message = format!(
                    "conflicting parameters \"external\" and \"{key}\" specified: remove one of \
                     them"
                );
                self.report_error(entry, view, message);
            }

            // The stack does not own an external object, so its name has no stack prefix.
            let name = explicit_name.unwrap_or_else(|| entry.key.clone());
            return ObjectMeta { name, external, labels: BTreeMap::new() };
        }

        labels.insert(NAMESPACE_LABEL.to_owned(), self.stack.to_owned());
        let name = scoped_name(self.stack, &entry.key, explicit_name.as_deref());
        ObjectMeta { name, external, labels }
    }

    /// Validates the cluster name of an object.
    fn check_name(
        &mut self,
        entry: &Entry,
        view: &View<'_>,
        meta: &ObjectMeta,
        check: fn(&str) -> Result<(), name::NameError>,
    ) {
        if let Err(error) = check(&meta.name) {
            self.report_error(entry, view, error);
        }
    }

    /// Records an error at the position of `entry`.
    fn report_error(&mut self, entry: &Entry, view: &View<'_>, message: impl Display) {
        self.report.errors.push(Diagnostic {
            position: Some(entry.position.clone()),
            path: view.path.clone(),
            message: message.to_string(),
        });
    }

    /// Returns the object `key` in the top-level section `section`.
    fn top_level_object(&self, section: &str, key: &str) -> Option<View<'a>> {
        let section = self.root.get(section)?;
        let node = section.node.get(key)?;
        Some(section.child(key, node))
    }
}
