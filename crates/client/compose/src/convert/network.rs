//! Conversion of the top-level `networks` and `volumes` sections.

use std::collections::BTreeMap;

use swarm_api::{Annotations, Driver, IpamConfig, NetworkSpec, name};
use swarm_spec::mount;
use swarm_template as template;

use super::{Converter, ExternalConflict};
use crate::diagnostic::Diagnostic;
use crate::node::Entry;
use crate::stack::StackNetwork;
use crate::view::View;

/// Key of the network used by services that do not list any networks.
pub const DEFAULT_NETWORK: &str = "default";
/// Supported overlay driver options. As in Docker, any other option is ignored.
const OVERLAY_OPTIONS: [&str; 3] = ["encrypted", "mtu", "com.docker.network.driver.mtu"];

impl<'a> Converter<'a> {
    /// Returns the networks used by services, sorted by key. Must be called after `services`.
    pub fn networks(&mut self) -> Vec<StackNetwork> {
        let mut networks = Vec::new();
        for (entry, view) in self.report.map_entries(&self.root.clone(), "networks") {
            let network = self.convert_network(entry, &view);
            if self.used_networks.remove(&entry.key) {
                networks.push(network);
            }
        }

        // The default network is implicit unless the loop above found a definition.
        if self.used_networks.remove(DEFAULT_NETWORK) {
            networks.push(self.default_network());
        }

        networks.sort_by(|a, b| a.key.cmp(&b.key));
        networks
    }

    /// Returns the cluster name of the network `key`, or `None` if it is undefined.
    pub fn network_name(&mut self, key: &str) -> Option<String> {
        let Some(view) = self.top_level_object("networks", key) else {
            return (key == DEFAULT_NETWORK).then(|| super::scoped_name(self.stack, key, None));
        };
        // Errors in the network definition are reported by `networks`.
        let explicit_name = view.get("name").and_then(|name| name.string().ok());
        if self.is_external_network(key) {
            Some(explicit_name.unwrap_or_else(|| key.to_owned()))
        } else {
            Some(super::scoped_name(self.stack, key, explicit_name.as_deref()))
        }
    }

    /// Returns whether the network `key` is external.
    pub fn is_external_network(&self, key: &str) -> bool {
        let external = self.top_level_object("networks", key).and_then(|view| view.get("external"));
        external.is_some_and(|external| external.boolean() == Ok(true))
    }

    fn convert_network(&mut self, entry: &'a Entry, view: &View<'a>) -> StackNetwork {
        let creation_only_keys =
            ["driver", "driver_opts", "ipam", "internal", "attachable", "enable_ipv6", "labels"];
        let meta = self.object_meta(entry, view, &creation_only_keys, ExternalConflict::Ignore);
        self.check_name(entry, view, &meta, name::validate_network);

        if !meta.external && name::is_predefined_network(&meta.name) {
            let name = &meta.name;
            let message = format!("network \"{name}\" is predefined: set external: true");
            self.report_error(entry, view, message);
        }

        if meta.external {
            let annotations = Some(meta.annotations());
            let spec = NetworkSpec { annotations, ..NetworkSpec::default() };
            return StackNetwork { key: entry.key.clone(), name: meta.name, external: true, spec };
        }

        let report = &mut *self.report;
        let driver = report.parse_field(view, "driver", network_driver).unwrap_or(Driver::Overlay);
        if let Some(driver) =
            view.get("driver").filter(|value| value.str() == Ok(Driver::Bridge.name()))
        {
            let message = "treated as overlay so that services can communicate across nodes";
            report.warn(&driver.node.position, &driver.path, message);
        }

        report.parse_field(view, "enable_ipv4", |value| value.require_boolean(true));
        let mut options = report.field_or_default(view, "driver_opts", driver_options);
        // The managers validate the options of other drivers.
        if driver == Driver::Overlay
            && let Some(view) = view.get("driver_opts")
        {
            for key in options.keys().filter(|key| !OVERLAY_OPTIONS.contains(&key.as_str())) {
                let message = format!("{key} is ignored: expected encrypted or mtu");
                report.warn(&view.node.position, &view.path, message);
            }
            options.retain(|key, _| OVERLAY_OPTIONS.contains(&key.as_str()));
        }

        let spec = NetworkSpec {
            annotations: Some(meta.annotations()),
            driver: driver.name().to_owned(),
            driver_opts: options,
            internal: report.field_or_default(view, "internal", View::boolean),
            attachable: report.field_or_default(view, "attachable", View::boolean),
            ingress: false,
            ipv6: report.field_or_default(view, "enable_ipv6", View::boolean),
            ipam: self.ipam(view),
            ..NetworkSpec::default()
        };
        StackNetwork { key: entry.key.clone(), name: meta.name, external: false, spec }
    }

    fn ipam(&mut self, network: &View<'a>) -> Vec<IpamConfig> {
        let Some(view) = network.get("ipam") else { return Vec::new() };
        self.report.ok_or_record(view.entries());
        self.report.parse_field(&view, "driver", |value| value.choice(&[("default", ())]));
        let mut configs = Vec::new();
        for item in self.report.list_items(&view, "config") {
            self.report.ok_or_record(item.entries());
            configs.push(IpamConfig {
                subnet: self.report.field_or_default(&item, "subnet", View::string),
                ip_range: self.report.field_or_default(&item, "ip_range", View::string),
                gateway: self.report.field_or_default(&item, "gateway", View::string),
                reserved: self.report.field_or_default(&item, "aux_addresses", View::string_map),
            });
        }
        configs
    }

    fn default_network(&self) -> StackNetwork {
        let labels = [(crate::NAMESPACE_LABEL.to_owned(), self.stack.to_owned())].into();
        let name = super::scoped_name(self.stack, DEFAULT_NETWORK, None);
        let spec = NetworkSpec {
            annotations: Some(Annotations { name: name.clone(), labels }),
            driver: "overlay".into(),
            ..NetworkSpec::default()
        };
        StackNetwork { key: DEFAULT_NETWORK.into(), name, external: false, spec }
    }

    /// Validates the `volumes` section. Each volume is created later by the node that first mounts
    /// it.
    pub fn check_volumes(&mut self) {
        for (entry, view) in self.report.map_entries(&self.root.clone(), "volumes") {
            let creation_only_keys = ["driver", "driver_opts", "labels"];
            let meta =
                self.object_meta(entry, &view, &creation_only_keys, ExternalConflict::Reject);

            // The node expands template placeholders in the name for each task.
            match template::mask_placeholders(&meta.name) {
                Ok(masked) => {
                    if let Err(error) = name::validate_volume(&masked) {
                        self.report_error(entry, &view, error);
                    }
                }
                Err(error) => self.report_error(entry, &view, error),
            }

            let driver = self.report.field_or_default(&view, "driver", View::string);
            self.report.parse_field(&view, "driver_opts", |v| check_volume_options(&driver, v));
        }
    }
}

fn network_driver(view: &View<'_>) -> Result<Driver, Diagnostic> {
    let name = view.str()?;
    match Driver::parse(name) {
        Some(Driver::Bridge) => Ok(Driver::Overlay),
        Some(driver) => Ok(driver),
        None => Err(view.error(format!(
            "unsupported network driver \"{name}\": expected overlay, macvlan or ipvlan"
        ))),
    }
}

/// Parses the driver options. `encrypted` accepts any boolean spelling.
fn driver_options(view: &View<'_>) -> Result<BTreeMap<String, String>, Diagnostic> {
    let mut options = view.string_map()?;
    if let (Some(raw_value), Some(value)) = (view.get("encrypted"), options.get_mut("encrypted"))
        && !value.is_empty()
    {
        *value = raw_value.boolean()?.to_string();
    }
    Ok(options)
}

fn check_volume_options(driver: &str, view: &View<'_>) -> Result<(), Diagnostic> {
    let options = view.string_map()?;
    for value in options.values() {
        template::check_value(value).map_err(|error| view.error(error))?;
    }
    mount::check_volume_options(driver, &options).map_err(|error| view.error(error))
}
