//! The ports that nodes report as used by host processes, standalone containers and the HTTP proxy.
//! Such an owner keeps its traffic when a service publishes the same port.

use std::collections::HashMap;

use crate::generated::{Node, PortConfig, PortOwner, Protocol};
use crate::network::port::{addresses_overlap, format_host, host_addresses, protocol_name};
use crate::text::sanitize::{escape_single_line, truncate_middle};
use crate::text::warning::{Code, Warning};

const PORT_IN_USE: Code = Code("port-in-use");

/// Maximum number of owners per node and protocol.
const MAX_OWNERS: usize = 256;
/// Maximum length of an owner's name, in bytes.
const MAX_NAME_LEN: usize = 48;
/// Maximum number of warnings per service.
const MAX_WARNINGS: usize = 5;

impl Node {
    /// Returns the owners that the node has reported.
    pub fn port_owners(&self) -> &[PortOwner] {
        self.description.as_ref().map_or(&[], |description| &description.port_owners)
    }
}

impl PortOwner {
    /// Returns whether the owner has the port on any of the addresses that `port` is published on.
    fn overlaps(&self, port: &PortConfig) -> bool {
        (self.port, self.protocol) == (port.published, port.protocol)
            && addresses_overlap(&self.host_ip, &port.host_ip)
    }
}

/// Limits a node's report and removes invalid entries.
pub fn sanitize(owners: &mut Vec<PortOwner>) {
    let mut counts: HashMap<Protocol, usize> = HashMap::new();
    owners.retain(|owner| {
        let count = counts.entry(owner.protocol()).or_default();
        *count += 1;
        *count <= MAX_OWNERS && host_addresses(&owner.host_ip).is_some()
    });

    for owner in owners {
        owner.name = escape_single_line(&owner.name).into_owned();
        truncate_middle(&mut owner.name, MAX_NAME_LEN);
    }
}

/// Returns a warning for each of a service's ingress ports that has another owner on a node.
pub fn warnings(service: &str, ports: &[PortConfig], nodes: &[&Node]) -> Vec<Warning> {
    let mut owners: HashMap<u32, Vec<(&Node, &PortOwner)>> = HashMap::new();
    for &node in nodes.iter().filter(|node| !node.is_down()) {
        for owner in node.port_owners() {
            owners.entry(owner.port).or_default().push((node, owner));
        }
    }

    let mut warnings = Vec::new();
    for port in ports.iter().filter(|port| port.is_ingress()) {
        let candidates = owners.get(&port.published).into_iter().flatten();
        let mut conflicts = candidates.filter(|(_, owner)| owner.overlaps(port));
        let Some((node, owner)) = conflicts.next() else { continue };

        let others = match conflicts.count() {
            0 => String::new(),
            count => format!(" ({count} more in 'swarmctl doctor')"),
        };
        let text = format!(
            "{}:{}/{} on node {} is already used by {}{others}, which keeps its traffic: stop it or \
             publish another port",
            format_host(&owner.host_ip),
            owner.port,
            protocol_name(owner.protocol()),
            node.trusted_name(),
            owner.name,
        );
        warnings.push(Warning::new(PORT_IN_USE, text).of_service(service));
    }
    warnings.truncate(MAX_WARNINGS);
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::NodeDescription;
    use crate::network::port::parse_short;

    #[test]
    fn warns_only_about_overlapping_addresses() {
        let owner = PortOwner {
            port: 80,
            host_ip: "192.0.2.1".into(),
            name: "process nginx".into(),
            ..PortOwner::default()
        };
        let description = NodeDescription { port_owners: vec![owner], ..Default::default() };
        let node = Node { id: "n1".into(), description: Some(description), ..Node::default() };
        let warn = |text| {
            crate::text::warning::lines(&warnings("web", &parse_short(text).unwrap(), &[&node]))
                .concat()
        };

        for text in ["80:80", "192.0.2.1:80:80", "192.0.2.0/24:80:80"] {
            let expected = "192.0.2.1:80/tcp on node n1 is already used by process nginx";
            assert!(warn(text).contains(expected), "{text}");
        }
        for text in ["81:80", "80:80/udp", "127.0.0.1:80:80", "[::]:80:80"] {
            assert_eq!(warn(text), "", "{text}");
        }
    }
}
