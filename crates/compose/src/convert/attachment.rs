//! Conversion of service network attachments.

use std::fmt::Display;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use swarm_api::{NetworkAttachmentConfig, name};

use super::Converter;
use super::network::DEFAULT_NETWORK;
use crate::diagnostic::Diagnostic;
use crate::node::Entry;
use crate::view::View;

impl<'a> Converter<'a> {
    /// Returns the service's network attachments, or the default network if none is listed. The order determines DNS
    /// lookup priority: stack networks precede external networks, and file order applies otherwise.
    pub fn attachments(
        &mut self,
        entry: &Entry,
        service: &View<'a>,
    ) -> Vec<NetworkAttachmentConfig> {
        let networks = self.report.map_entries(service, "networks");
        let mut attachments = Vec::new();
        if let Some(predefined) = self.predefined_network(service, networks.is_empty()) {
            return vec![NetworkAttachmentConfig { target: predefined, ..Default::default() }];
        }
        if networks.is_empty() {
            attachments.extend(self.attachment(entry, DEFAULT_NETWORK, service, None));
        }
        let (external, stack_networks): (Vec<_>, Vec<_>) =
            networks.into_iter().partition(|(network, _)| self.is_external_network(&network.key));
        for (network, view) in stack_networks.into_iter().chain(external) {
            attachments.extend(self.attachment(entry, &network.key, &view, Some(&view)));
        }
        attachments
    }

    /// Returns the `host` or `none` network selected by `network_mode`, which replaces all other attachments.
    fn predefined_network(&mut self, service: &View<'a>, has_no_networks: bool) -> Option<String> {
        let mode = self.report.parse_field(service, "network_mode", View::string)?;
        let reason = match mode.as_str() {
            "host" | "none" if has_no_networks => return Some(mode),
            "host" | "none" => "networks takes precedence",
            "bridge" => return None,
            _ => "only host and none are supported in a cluster",
        };
        let (path, message) =
            (format!("{}.network_mode", service.path), format!("{mode} is ignored: {reason}"));
        self.report.warn(&service.node.position, &path, message);
        None
    }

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
        if !name::is_predefined_network(&attachment.target) {
            attachment.aliases.push(service.key.clone());
        }
        if let Some(view) = options {
            self.report.ok_or_record(view.entries());
            let report = &mut *self.report;
            let aliases = report.parse_field(view, "aliases", View::strings).unwrap_or_default();
            attachment.aliases.extend(aliases.into_iter().filter(|alias| *alias != service.key));
            let ipv4 = report.parse_field(view, "ipv4_address", parse_address::<Ipv4Addr>);
            attachment.ipv4_address = ipv4.unwrap_or_default();
            let ipv6 = report.parse_field(view, "ipv6_address", parse_address::<Ipv6Addr>);
            attachment.ipv6_address = ipv6.unwrap_or_default();
        }
        Some(attachment)
    }
}

/// Returns the canonical form of a static address. An empty value, as from an unset variable, requests no address.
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
