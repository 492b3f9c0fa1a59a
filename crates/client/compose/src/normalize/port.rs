//! Normalizes short port syntax such as `8080:80/udp`. A range expands to one item per port.

use swarm_api::network::port;

use super::{Normalizer, build_map, expand_strings};
use crate::diagnostic::Diagnostic;
use crate::node::{Node, Value};
use crate::view::View;

/// Converts the short-syntax items of a `ports` list to long syntax.
pub fn normalize(
    view: &View<'_>,
    normalizer: &mut Normalizer<'_>,
) -> Result<Option<Value>, Diagnostic> {
    // Limit the total as well: each range is bounded, but a file can contain many ranges.
    let mut count = 0;
    expand_strings(view, normalizer, |item, text, report| {
        // Parsing a range expands it, so the limit is checked first too.
        report.count_ports(0).map_err(|error| item.error(error))?;
        let ports = port::parse_short(text).map_err(|error| item.error(error))?;
        report.count_ports(ports.len()).map_err(|error| item.error(error))?;
        count += ports.len();
        if count > port::MAX_PORTS_PER_SERVICE {
            return Err(item.error(port::PortError::TooMany(text.to_owned())));
        }
        Ok(ports.iter().map(|port| to_long_syntax(item.node, port)).collect())
    })
}

fn to_long_syntax(item: &Node, port: &swarm_api::PortConfig) -> Node {
    let position = &item.position;
    let host_ip = (!port.host_ip.is_empty()).then(|| Node::quoted(&port.host_ip, position));
    let published = (port.published > 0).then(|| Node::unquoted(port.published, position));
    build_map(
        item,
        [
            ("target", Some(Node::unquoted(port.target, position))),
            ("published", published),
            ("protocol", Some(Node::quoted(port::protocol_name(port.protocol()), position))),
            ("mode", Some(Node::quoted("ingress", position))),
            ("host_ip", host_ip),
        ],
    )
}
