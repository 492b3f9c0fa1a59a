//! Conversion of namespace modes: `pid`, `ipc`, `uts`, `cgroup` and the forms of `network_mode`
//! that name a service.

use swarm_api::{ContainerSpec, HostAccess, IpcMode};

use super::{Converter, service_name};
use crate::diagnostic::Diagnostic;
use crate::view::View;

/// Keys that configure a service's own network namespace.
const NETWORK_KEYS: [&str; 7] =
    ["ports", "hostname", "dns", "dns_opt", "dns_search", "extra_hosts", "mac_address"];

/// The value of `pid` or `ipc`.
#[derive(Clone, Default, PartialEq)]
enum Mode {
    #[default]
    Private,
    Host,
    /// A private namespace without `/dev/shm`.
    None,
    /// The namespace of the service with this name.
    Service(String),
}

impl Mode {
    /// Returns the name of the joined service, or an empty string if there is none.
    fn into_service(self) -> String {
        match self {
            Self::Service(name) => name,
            _ => String::new(),
        }
    }
}

impl<'a> Converter<'a> {
    /// Sets the namespace modes of `container`.
    pub fn apply_namespaces(&mut self, service: &View<'a>, container: &mut ContainerSpec) {
        let pid = self.namespace_mode(service, "pid", &[]);
        // A namespace is made shareable only if another service joins it, because that rules out a
        // user namespace.
        let ipc_modes = [("shareable", Mode::Private), ("none", Mode::None)];
        let ipc = self.namespace_mode(service, "ipc", &ipc_modes);
        let network_service = self.joined_network(service).unwrap_or_default();

        let report = &mut *self.report;
        let uts = report.field_or_default(service, "uts", parse_is_host);
        let cgroupns = report.field_or_default(service, "cgroup", parse_is_host);
        let cgroup_parent = report.parse_field(service, "cgroup_parent", View::string);

        // Both names belong to the UTS namespace, so setting them would rename the node.
        for key in ["hostname", "domainname"] {
            if uts
                && let Some(view) = service.get(key)
                && view.str() != Ok("")
            {
                report.errors.push(view.error("conflicts with uts: host: remove one of them"));
            }
        }

        if ipc == Mode::None {
            container.set_ipc_mode(IpcMode::None);
        }
        container.edit_host_access(|access| {
            *access = HostAccess {
                uts,
                cgroupns,
                cgroup_parent: cgroup_parent.unwrap_or_default(),
                network_service,
                pid: pid == Mode::Host,
                ipc: ipc == Mode::Host,
                pid_service: pid.into_service(),
                ipc_service: ipc.into_service(),
                ..std::mem::take(access)
            };
        });
    }

    /// Parses the mode `key`. `extra` lists the modes that only this kind of namespace has.
    fn namespace_mode(&mut self, service: &View<'a>, key: &str, extra: &[(&str, Mode)]) -> Mode {
        let Some(view) = service.get(key) else { return Mode::Private };
        let mode = self.parse_mode(&view, extra);
        self.report.ok_or_record(mode).unwrap_or_default()
    }

    fn parse_mode(&self, view: &View<'a>, extra: &[(&str, Mode)]) -> Result<Mode, Diagnostic> {
        let text = view.str()?;
        match text {
            "" | "private" => return Ok(Mode::Private),
            "host" => return Ok(Mode::Host),
            _ => {}
        }
        if is_service_reference(text) {
            let key = self.referenced_service(view, text)?;
            return Ok(Mode::Service(service_name(self.stack, key)));
        }
        if let Some((_, mode)) = extra.iter().find(|(name, _)| *name == text) {
            return Ok(mode.clone());
        }

        let names: String = extra.iter().flat_map(|(name, _)| [*name, ", "]).collect();
        Err(view
            .error(format!("must be one of host, private, {names}service:NAME, not \"{text}\"")))
    }

    /// Returns the name of the service whose network namespace `service` joins.
    fn joined_network(&mut self, service: &View<'a>) -> Option<String> {
        if !joins_network(service) {
            return None;
        }
        let view = service.get("network_mode")?;
        let key = self.referenced_service(&view, view.str().ok()?);
        let key = self.report.ok_or_record(key)?;

        // Only the owner of a network namespace can configure it.
        for name in NETWORK_KEYS {
            let Some(setting) = service.get(name) else { continue };
            let is_empty_list = setting.items().is_ok_and(|items| items.is_empty());
            if !is_empty_list {
                let message = format!("conflicts with network_mode: move the key to service {key}");
                self.report.errors.push(setting.error(message));
            }
        }

        Some(service_name(self.stack, key))
    }

    /// Returns the key of the service that `service:KEY`, `container:CONTAINER_NAME` or a bare key
    /// refers to.
    pub fn referenced_service(&self, view: &View<'a>, text: &str) -> Result<&'a str, Diagnostic> {
        let Some(container) = text.strip_prefix("container:") else {
            let key = text.strip_prefix("service:").unwrap_or(text);
            let entry = self.service_keys.get_key_value(key).map(|(key, _)| *key);
            return entry.ok_or_else(|| {
                view.error(format!("service \"{key}\" is not defined in this stack"))
            });
        };

        let entry = self.service_keys.iter().find(|(_, name)| **name == Some(container));
        entry.map(|(key, _)| *key).ok_or_else(|| {
            view.error(format!(
                "no service has the container_name \"{container}\", and tasks cannot depend on a \
                 container of one node: define it as a service in this stack"
            ))
        })
    }
}

/// Returns whether the service uses the network namespace of another service. `networks` takes
/// precedence.
pub(super) fn joins_network(service: &View<'_>) -> bool {
    let names_service =
        service.get("network_mode").is_some_and(|view| view.str().is_ok_and(is_service_reference));
    let networks = service.parse_or_default("networks", View::entries).unwrap_or_default();
    names_service && networks.is_empty()
}

pub(super) fn is_service_reference(mode: &str) -> bool {
    mode.starts_with("service:") || mode.starts_with("container:")
}

fn parse_is_host(view: &View<'_>) -> Result<bool, Diagnostic> {
    if view.str()?.is_empty() {
        Ok(false)
    } else {
        view.choice(&[("host", true), ("private", false)])
    }
}
