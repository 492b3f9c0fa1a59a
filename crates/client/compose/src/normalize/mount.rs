//! Normalizes short volume syntax such as `data:/data:ro`.

use swarm_api::container::mount::Type;

use super::{Normalizer, build_map, expand_strings};
use crate::diagnostic::Diagnostic;
use crate::node::{Node, Value};
use crate::view::View;
use crate::volume::{ShortVolume, parse_short};

/// Converts the short-syntax items of a `volumes` list to long syntax.
pub fn normalize(
    view: &View<'_>,
    normalizer: &mut Normalizer<'_>,
) -> Result<Option<Value>, Diagnostic> {
    expand_strings(view, normalizer, |item, text, report| {
        let volume = parse_short(text).map_err(|error| item.error(error))?;
        for option in &volume.unknown_options {
            match option.as_str() {
                // Consistency options of Docker Desktop; mounts are always consistent here.
                "cached" | "delegated" | "consistent" => {}
                "z" | "Z" => {
                    let message = "z and Z are ignored: SELinux labeling is not supported";
                    report.warn(&item.node.position, &item.path, message);
                }
                _ => {
                    return Err(item.error(format!(
                        "\"{text}\": unknown option \"{option}\": expected ro, rw, nocopy or \
                         [r]slave"
                    )));
                }
            }
        }
        Ok(vec![to_long_syntax(item.node, &volume)])
    })
}

fn to_long_syntax(item: &Node, volume: &ShortVolume) -> Node {
    let position = &item.position;
    let kind = if volume.kind == Type::Bind { "bind" } else { "volume" };
    let propagation = volume.propagation.as_ref().map(|mode| Node::quoted(mode, position));
    let nocopy = volume.nocopy.then(|| Node::unquoted(true, position));
    let source = (!volume.source.is_empty()).then(|| Node::quoted(&volume.source, position));

    build_map(
        item,
        [
            ("type", Some(Node::quoted(kind, position))),
            ("source", source),
            ("target", Some(Node::quoted(&volume.target, position))),
            ("read_only", volume.read_only.then(|| Node::unquoted(true, position))),
            ("bind", propagation.map(|p| build_map(item, [("propagation", Some(p))]))),
            ("volume", nocopy.map(|n| build_map(item, [("nocopy", Some(n))]))),
        ],
    )
}
