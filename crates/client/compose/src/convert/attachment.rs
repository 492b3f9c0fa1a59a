//! Conversion of service network attachments.

use std::cmp::Reverse;
use std::fmt::Display;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use swarm_api::{InterfaceConfig, NetworkAttachmentConfig, name};

use super::Converter;
use super::namespace::{is_service_reference, joins_network};
use super::network::DEFAULT_NETWORK;
use crate::diagnostic::Diagnostic;
use crate::node::Entry;
use crate::view::View;

impl<'a> Converter<'a> {
    /// Returns the service's network attachments, or the default network if none is listed. The
    /// order determines DNS lookup priority: after `priority`, stack networks precede external
    /// networks, and file order applies otherwise.
    pub fn attachments(
        &mut self,
        entry: &Entry,
        service: &View<'a>,
    ) -> Vec<NetworkAttachmentConfig> {
        let mut networks = self.report.map_entries(service, "networks");
        let container_name = self.report.parse_field(service, "container_name", View::string);
        let mut attachments = Vec::new();

        if joins_network(service) {
            return attachments;
        }

        if let Some(predefined) = self.predefined_network(service, networks.is_empty()) {
            attachments.push(NetworkAttachmentConfig { target: predefined, ..Default::default() });
        } else if networks.is_empty() {
            attachments.extend(self.attachment(entry, DEFAULT_NETWORK, service, None));
        }

        networks.sort_by_cached_key(|(network, view)| {
            // An invalid value is reported by `attachment`.
            let priority = view.get("priority").and_then(|view| view.integer::<i32>().ok());
            (Reverse(priority.unwrap_or(0)), self.is_external_network(&network.key))
        });
        for (network, view) in networks {
            attachments.extend(self.attachment(entry, &network.key, &view, Some(&view)));
        }

        // In Compose, the container name resolves like an alias.
        if let Some(name) = container_name.filter(|name| !name.is_empty()) {
            for attachment in &mut attachments {
                let has_aliases = !name::is_predefined_network(&attachment.target);
                if has_aliases && !attachment.aliases.contains(&name) {
                    attachment.aliases.push(name.clone());
                }
            }
        }

        self.apply_mac_address(service, attachments.first_mut());
        attachments
    }

    /// Applies the service-level `mac_address`, unless the first network has its own.
    fn apply_mac_address(
        &mut self,
        service: &View<'a>,
        first: Option<&mut NetworkAttachmentConfig>,
    ) {
        let Some(view) = service.get("mac_address") else { return };
        let Some(first) = first else { return };
        let mac = self.report.ok_or_record(parse_mac(&view)).unwrap_or_default();

        if name::is_predefined_network(&first.target) {
            let message = format!("ignored: network {} has no interface settings", first.target);
            self.report.warn(&view.node.position, &view.path, message);
            return;
        }

        let has_mac = first.interface.as_ref().is_some_and(|config| !config.mac_address.is_empty());
        if !mac.is_empty() && !has_mac {
            first.interface.get_or_insert_default().mac_address = mac;
        }
    }

    /// Returns the `host` or `none` network selected by `network_mode`, which replaces all other
    /// attachments.
    fn predefined_network(&mut self, service: &View<'a>, has_no_networks: bool) -> Option<String> {
        let mode = self.report.parse_field(service, "network_mode", View::string)?;
        let reason = match mode.as_str() {
            "host" | "none" if has_no_networks => return Some(mode),
            "" | "bridge" | "default" => return None,
            other if matches!(other, "host" | "none") || is_service_reference(other) => {
                "networks takes precedence"
            }
            _ => "declare the network as external and list it in networks",
        };

        let path = format!("{}.network_mode", service.path);
        let message = format!("{mode} is ignored: {reason}");
        self.report.warn(&service.node.position, &path, message);
        None
    }

    /// Attaches `service` to the network `key`. An undefined network is reported at `origin`.
    fn attachment(
        &mut self,
        service: &Entry,
        key: &str,
        origin: &View<'a>,
        options: Option<&View<'a>>,
    ) -> Option<NetworkAttachmentConfig> {
        let Some(target) = self.network_name(key) else {
            let message = format!(
                "undefined network \"{key}\": declare it in the top-level networks section"
            );
            self.report.errors.push(origin.error(message));
            return None;
        };

        self.used_networks.insert(key.to_owned());
        let mut attachment = NetworkAttachmentConfig { target, ..Default::default() };
        // As in Docker, other services reach this one by its key, without the stack prefix.
        if !name::is_predefined_network(&attachment.target) {
            attachment.aliases.push(service.key.clone());
        }

        if let Some(view) = options {
            self.report.ok_or_record(view.entries());
            let report = &mut *self.report;
            let aliases = report.field_or_default(view, "aliases", View::strings);
            attachment.aliases.extend(aliases.into_iter().filter(|alias| *alias != service.key));

            let ipv4 = report.parse_field(view, "ipv4_address", parse_address::<Ipv4Addr>);
            attachment.ipv4_address = ipv4.unwrap_or_default();
            let ipv6 = report.parse_field(view, "ipv6_address", parse_address::<Ipv6Addr>);
            attachment.ipv6_address = ipv6.unwrap_or_default();

            // Only validated here: `attachments` has already sorted by it.
            report.parse_field(view, "priority", View::integer::<i32>);
            let interface = InterfaceConfig {
                name: report.field_or_default(view, "interface_name", View::string),
                mac_address: report.field_or_default(view, "mac_address", parse_mac),
                gateway_priority: report.field_or_default(view, "gw_priority", View::integer),
            };
            report.ok_or_record(interface.check().map_err(|error| view.error(error)));
            if interface != InterfaceConfig::default() {
                attachment.interface = Some(interface);
            }
        }

        Some(attachment)
    }
}

/// Returns the canonical form of a static address. An empty value, as from an unset variable,
/// requests no address.
fn parse_address<A: FromStr + ToString>(view: &View<'_>) -> Result<String, Diagnostic>
where
    A::Err: Display,
{
    let text = view.str()?;
    if text.is_empty() {
        return Ok(String::new());
    }

    let address = text.parse::<A>().map_err(|error| view.error(format!("\"{text}\": {error}")))?;
    Ok(address.to_string())
}

/// Parses a MAC address, which can be empty.
fn parse_mac(view: &View<'_>) -> Result<String, Diagnostic> {
    if !view.str()?.is_empty() {
        view.parse_with(swarm_api::network::interface::parse_mac)?;
    }
    view.string()
}
