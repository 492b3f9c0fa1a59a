//! The service that runs Traefik itself. Its static configuration decides which services are exposed, and how.

use swarm_api::{ContainerSpec, EndpointSpec, HttpSettings, PortConfig, Protocol, Service};

use super::entry_points::EntryPoints;
use super::labels::{Label, Options};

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

impl<'a> Instance<'a> {
    /// Returns the first instance by name.
    pub fn find(services: &[&'a Service], settings: &HttpSettings) -> Option<Self> {
        let instances = services.iter().filter_map(|service| Self::of(service, settings));
        instances.min_by_key(|instance| instance.service.spec_name())
    }

    /// Returns `None` if `service` is not an instance.
    pub fn of(service: &'a Service, settings: &HttpSettings) -> Option<Self> {
        let spec = service.spec.as_ref().filter(|_| service.dns_scope.is_none())?;
        let target = |published: u32| {
            let is_match = |p: &&PortConfig| p.published == published && is_tcp(p);
            spec.ports().iter().find(is_match).map(|port| port.target)
        };
        // During a trial, the ingress uses other ports and Traefik keeps the standard ones.
        let mut pairs = [STANDARD_PORTS, settings.ports()].into_iter();
        let ports = pairs.find(|pair| pair.iter().any(|port| target(*port).is_some()))?;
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
        let is_known = !provider.is_empty()
            && options.text("configfile").is_none()
            && !has_config_file(container);
        let is_opt_in = provider.text("exposedbydefault").is_some_and(|value| value != "true");
        let is_replaced = |port: &u32| target(*port).is_some() && settings.ports().contains(port);
        Some(Self {
            service,
            entry_points: is_known
                .then(|| EntryPoints::new(options.take_group("entrypoints"), ports.map(target))),
            exposes_by_default: is_known && !is_opt_in,
            constraints: provider.text("constraints").unwrap_or_default(),
            replaced_ports: ports.into_iter().filter(is_replaced).collect(),
        })
    }

    /// Returns why the instance ignores the labels of `service`, if it does.
    pub fn exclusion(&self, service: &Service) -> Option<String> {
        let name = self.service.spec_name();
        let labels = &service.spec.as_ref()?.annotations.as_ref()?.labels;
        let parts: Vec<&str> = self.constraints.split(['`', '"']).map(str::trim).collect();
        match parts[..] {
            [""] => None,
            ["Label(", key, ",", value, ")"] => {
                let is_selected = labels.get(key).is_some_and(|actual| actual == value);
                (!is_selected).then(|| format!("service {name} requires the label {key}={value}"))
            }
            _ => Some(format!("the provider constraints of service {name} are not a single Label")),
        }
    }

    /// Returns whether routes could be open to more clients without the instance.
    pub fn restricts_access(&self) -> bool {
        !self.constraints.is_empty() || self.entry_points.iter().any(EntryPoints::restricts_access)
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
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let ports: Vec<String> = self.replaced_ports.iter().map(u32::to_string).collect();
        let replaced = (!ports.is_empty()).then(|| {
            format!("the HTTP ingress replaces Traefik on port {}", ports.join(" and port "))
        });
        let unknown = self.entry_points.is_none().then(|| {
            "Traefik's configuration file is not read: middleware of entry points and provider \
             constraints in it do not apply"
                .to_owned()
        });
        replaced.into_iter().chain(unknown)
    }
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
    let files = configs.chain(container.secrets.iter().filter_map(|secret| secret.file.as_ref()));
    let mounts = container.mounts.iter().map(|mount| mount.target.trim_end_matches('/'));
    files.map(|file| file.name.as_str()).chain(mounts).any(|path| {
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
        let (key, value) = flag.split_once('=').unwrap_or_else(|| {
            (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or("true"))
        });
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
