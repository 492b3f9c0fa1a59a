//! The gate of routes whose tasks speak HTTPS.

use crate::cluster::feature_gate::{Gate, service_specs_of};
use crate::cluster::version::MinorVersion;
use crate::generated::{BackendProtocol, Object};

/// An older node would send plain HTTP to the tasks. A route from Traefik's labels does not count,
/// because its gate would block the service, and an older leader disables that route.
pub const GATE: Gate = Gate {
    name: "the route protocol https",
    since: MinorVersion::FIRST.next(),
    fields: &[],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    let routes = service_specs_of(stored).into_iter().flat_map(|spec| &spec.routes);
    routes.filter(|route| route.protocol() == BackendProtocol::Https).count()
}
