//! The service that runs Traefik itself. Its static configuration decides which services are
//! exposed, and how.

use swarm_api::object::Stored;
use swarm_api::{
    ContainerSpec, EndpointSpec, HttpSettings, PortConfig, Protocol, Service, ServiceSpec,
};

use super::entry_points::EntryPoints;
use super::labels::{Label, Options};

/// Label of the Traefik service whose value [`IGNORE`] states that no site depends on a restriction
/// in its configuration file.
pub const CONFIG_FILE_LABEL: &str = "swarm.traefik-config-file";
/// See [`CONFIG_FILE_LABEL`].
pub const IGNORE: &str = "ignore";

const STANDARD_PORTS: [u32; 2] = [80, 443];
/// Names of the file that Traefik prefers to its command line and environment.
const CONFIG_FILES: [&str; 3] = ["traefik.toml", "traefik.yaml", "traefik.yml"];

/// An admin's Traefik service that publishes the HTTP or HTTPS port.
pub struct Instance<'a> {
    pub service: &'a Service,
    /// `None` if the static configuration is in a file.
    pub entry_points: Option<EntryPoints>,
    /// Whether a service without `traefik.enable` is exposed.
    pub exposes_by_default: bool,
    /// Expression that selects the services by their labels.
    constraints: &'a str,
    /// The published ports that the ingress takes over.
    replaced_ports: Vec<u32>,
}

/// The reason that the Traefik service `instance` ignores the labels of a service.
#[derive(Debug, thiserror::Error)]
pub enum Exclusion {
    #[error("service {instance} requires the label {key}={value}")]
    MissingLabel { instance: String, key: String, value: String },
    #[error("the provider constraints of service {instance} are not a single Label")]
    UnsupportedConstraints { instance: String },
}

impl<'a> Instance<'a> {
    /// Returns the first instance by name.
    pub fn find(services: &[&'a Service], settings: &HttpSettings) -> Option<Self> {
        let instances = services.iter().filter_map(|service| Self::of(service, settings));
        instances.min_by_key(|instance| instance.service.spec_name())
    }

    /// Returns `None` if `service` is not an instance.
    pub fn of(service: &'a Service, settings: &HttpSettings) -> Option<Self> {
        // Operators cannot configure the routes of other services.
        if service.is_restricted() {
            return None;
        }
        let spec = service.spec.as_ref()?;

        // During a trial, the ingress uses other ports and Traefik keeps the standard ones.
        let ports = [STANDARD_PORTS, settings.ports()]
            .into_iter()
            .find(|pair| pair.iter().any(|&port| target_port(spec, port).is_some()))?;

        let container = spec.container()?;
        let mut options = read_options(container);
        let mut provider = options.take_group("providers.swarm");
        let docker = options.take_group("providers.docker");
        if provider.is_empty() {
            provider = docker;
        }
        if provider.is_empty() && !is_official_image(&container.image) {
            return None;
        }

        let is_config_known = !provider.is_empty()
            && options.text("configfile").is_none()
            && !has_config_file(container);
        let is_opt_in = provider.text("exposedbydefault").is_some_and(|value| value != "true");
        let targets = ports.map(|port| target_port(spec, port));
        let entry_points =
            is_config_known.then(|| EntryPoints::new(options.take_group("entrypoints"), targets));

        let replaced_ports = ports
            .into_iter()
            .filter(|port| target_port(spec, *port).is_some() && settings.ports().contains(port))
            .collect();
        Some(Self {
            service,
            entry_points,
            exposes_by_default: is_config_known && !is_opt_in,
            constraints: provider.text("constraints").unwrap_or_default(),
            replaced_ports,
        })
    }

    /// Returns why the instance ignores the labels of `service`, if it does.
    pub fn exclusion(&self, service: &Service) -> Option<Exclusion> {
        let instance = self.service.spec_name();
        let labels = &service.spec.as_ref()?.annotations.as_ref()?.labels;

        // The only supported constraint is Label(`key`, `value`).
        let parts: Vec<&str> = self.constraints.split(['`', '"']).map(str::trim).collect();
        match parts[..] {
            [""] => None,
            ["Label(", key, ",", value, ")"] => {
                if labels.get(key).is_some_and(|actual| actual == value) {
                    return None;
                }
                Some(Exclusion::MissingLabel {
                    instance: instance.to_owned(),
                    key: key.to_owned(),
                    value: value.to_owned(),
                })
            }
            _ => Some(Exclusion::UnsupportedConstraints { instance: instance.to_owned() }),
        }
    }

    /// Returns whether routes could be open to more clients without the instance.
    pub fn restricts_access(&self) -> bool {
        !self.constraints.is_empty() || self.entry_points.iter().any(EntryPoints::restricts_access)
    }

    /// Returns whether the static configuration is in a file that no admin has declared irrelevant.
    pub fn has_unread_config(&self) -> bool {
        let label = self.service.labels().and_then(|labels| labels.get(CONFIG_FILE_LABEL));
        self.entry_points.is_none() && label.is_none_or(|value| value != IGNORE)
    }

    /// Returns the endpoint spec without the ports that the ingress takes over, if there are any.
    pub fn remaining_endpoint(&self) -> Option<EndpointSpec> {
        let mut endpoint = self.service.spec.as_ref()?.endpoint.clone()?;
        endpoint
            .ports
            .retain(|port| !(is_tcp(port) && self.replaced_ports.contains(&port.published)));
        (!self.replaced_ports.is_empty()).then_some(endpoint)
    }

    /// Returns the warnings for the service of the instance.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if !self.replaced_ports.is_empty() {
            let ports: Vec<String> = self.replaced_ports.iter().map(u32::to_string).collect();
            let ports = ports.join(" and port ");
            warnings.push(format!("the HTTP ingress replaces Traefik on port {ports}"));
        }
        if self.has_unread_config() {
            let warning = "Traefik's configuration file is not read: middleware of entry points \
                           and provider constraints in it do not apply";
            warnings.push(warning.to_owned());
        }
        warnings
    }
}

/// Returns the container port behind a published TCP port.
fn target_port(spec: &ServiceSpec, published: u32) -> Option<u32> {
    let port = spec.ports().iter().find(|port| port.published == published && is_tcp(port))?;
    Some(port.target)
}

fn is_tcp(port: &PortConfig) -> bool {
    port.protocol() == Protocol::Tcp
}

fn is_official_image(image: &str) -> bool {
    let name = image.rsplit('/').next().unwrap_or(image);
    name.split([':', '@']).next() == Some("traefik")
}

fn has_config_file(container: &ContainerSpec) -> bool {
    let configs = container.configs.iter().filter_map(|config| config.file.as_ref());
    let secrets = container.secrets.iter().filter_map(|secret| secret.file.as_ref());
    let files = configs.chain(secrets).map(|file| file.name.as_str());
    let mounts = container.mounts.iter().map(|mount| mount.target.trim_end_matches('/'));

    files.chain(mounts).any(|path| {
        let name = path.strip_prefix("/etc/traefik/").or_else(|| path.strip_prefix('/'));
        path == "/etc/traefik" || CONFIG_FILES.contains(&name.unwrap_or(path))
    })
}

/// Reads the flags or, if there are none, the environment.
fn read_options(container: &ContainerSpec) -> Options<'_> {
    let mut words = container.command.iter().chain(&container.args).map(String::as_str).peekable();
    let mut options = Options::default();
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--") else { continue };
        // A flag has the form `--key=value`, `--key value` or `--key`.
        let (key, value) = match flag.split_once('=') {
            Some(pair) => pair,
            None => (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or("true")),
        };
        options.insert(key.to_ascii_lowercase(), Label { key, value });
    }

    if options.is_empty() {
        for (key, value) in container.env.iter().filter_map(|entry| entry.split_once('=')) {
            if let Some(option) = key.strip_prefix("TRAEFIK_") {
                options.insert(option.to_ascii_lowercase().replace('_', "."), Label { key, value });
            }
        }
    }
    options
}
