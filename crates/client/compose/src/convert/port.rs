//! Conversion of published ports.

use swarm_api::PortConfig;
use swarm_api::network::port;

use super::{Converter, network_policy};
use crate::diagnostic::{Diagnostic, Position, Report};
use crate::view::View;

/// Alias for the default `ingress` publish mode, used in some documentation.
const OVERLAY_MODE: &str = "overlay";

/// A previously converted port, retained for conflict detection.
pub struct PublishedPort {
    /// Path of the service, such as `services.web`.
    service_path: String,
    position: Position,
    port: PortConfig,
}

impl<'a> Converter<'a> {
    /// Returns the service's ports, sorted so that the spec does not depend on their order in the
    /// file.
    pub fn ports(&mut self, service: &View<'a>) -> Vec<PortConfig> {
        let mut ports = Vec::new();
        for item in self.report.list_items(service, "ports") {
            if let Some(mode) = item.get("mode").filter(|mode| mode.str() == Ok(OVERLAY_MODE)) {
                self.report.warn(
                    &mode.node.position,
                    &mode.path,
                    "\"overlay\" is treated as ingress",
                );
            }

            let parsed = parse_port(&item, self.report);
            for port in self.report.ok_or_record(parsed).unwrap_or_default() {
                self.check_conflict(service, &item, &port);
                ports.push(port);
            }
        }

        ports.sort_by_key(|port| (port.target, port.published, port.protocol, port.mode));
        ports
    }

    /// Reports an error if `port` conflicts with a port published by any service in the file.
    fn check_conflict(&mut self, service: &View<'a>, item: &View<'a>, port: &PortConfig) {
        if port.published == 0 {
            return;
        }

        let position = &item.node.position;
        let same_number = self.published_ports.entry((port.published, port.protocol)).or_default();
        let conflict = same_number.iter().find(|other| {
            let conflicts = if other.service_path == service.path {
                port::conflicts_on_host
            } else {
                port::conflicts_in_cluster
            };
            conflicts(&other.port, port)
        });

        // A range expands to many ports; report only its first conflict.
        let already_reported =
            self.report.errors.last().is_some_and(|last| last.position.as_ref() == Some(position));
        if let Some(other) = conflict
            && !already_reported
        {
            let number = port.published;
            let protocol = port::protocol_name(port.protocol());
            self.report.errors.push(item.error(format!(
                "port {number}/{protocol} is already published by {} ({}): choose a different port",
                other.service_path, other.position
            )));
        }

        same_number.push(PublishedPort {
            service_path: service.path.clone(),
            position: position.clone(),
            port: port.clone(),
        });
    }
}

/// Parses a long-syntax port. A published range yields one entry per port number.
fn parse_port(item: &View<'_>, report: &mut Report) -> Result<Vec<PortConfig>, Diagnostic> {
    item.entries()?;

    // Translate the map to the long syntax of `--publish`, whose parser validates the values.
    let mut fields = Vec::new();
    for key in ["target", "published", "protocol", "mode", "host_ip", "x-proxy"] {
        let Some(view) = item.get(key) else { continue };
        let value = view.str()?;
        // Skip port 0, which the cluster allocates, and ranges, which are expanded below.
        if key == "published" && (value == "0" || value.contains('-')) {
            continue;
        }
        if key == "mode" && value == OVERLAY_MODE {
            continue;
        }
        if value.contains(',') {
            return Err(view.error(format!("invalid value \"{value}\"")));
        }
        fields.push(format!("{}={value}", key.trim_start_matches("x-")));
    }

    if item.get("target").is_none() {
        return Err(item.error("target is required"));
    }

    // Docker accepts target port 0 in a stack file, but not in the syntax of `--publish`.
    let zero_target = fields.iter_mut().find(|field| field.as_str() == "target=0");
    let has_zero_target = zero_target.is_some();
    if let Some(field) = zero_target {
        "target=1".clone_into(field);
    }
    let mut port = port::parse_long(&fields.join(",")).map_err(|error| item.error(error))?;
    if has_zero_target {
        port.target = 0;
    }

    port.name = item.parse_or_default("name", View::string)?;
    port.allow = network_policy::allowed_clients(item)?;
    let range = item.get("published").filter(|view| view.str().is_ok_and(|s| s.contains('-')));
    let Some(range) = range else { return Ok(vec![port]) };
    let numbers = range.parse_with(port::parse_published)?;
    report.count_ports(numbers.len()).map_err(|error| range.error(error))?;
    Ok(numbers.map(|number| PortConfig { published: number.into(), ..port.clone() }).collect())
}
