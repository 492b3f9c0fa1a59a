//! Mapping of Traefik's entry points to the HTTP and HTTPS ports.

use std::collections::BTreeMap;

use super::labels::{Label, Options};
use super::merge::Ports;

/// Conventional names of the entry points on ports 80 and 443, without `-` and `_`. Any other entry
/// point may be private.
const HTTP_NAMES: [&str; 5] = ["web", "http", "insecure", "webinsecure", "webhttp"];
const HTTPS_NAMES: [&str; 8] =
    ["websecure", "https", "secure", "websecured", "webhttps", "ssl", "webssl", "tls"];

/// The entry points of the static configuration, by lowercase name.
pub struct EntryPoints(BTreeMap<String, EntryPoint>);

struct EntryPoint {
    /// The port on which it listens, if it is one of the two.
    ports: Ports,
    is_default: bool,
    has_tls: bool,
    /// Whether it redirects every request to another entry point.
    redirects: bool,
    middlewares: Vec<String>,
    /// Whether it has named TLS options, which may require client certificates.
    has_tls_options: bool,
}

/// The options of a router that select its ports.
#[derive(Clone, Default)]
pub struct Selection {
    /// Empty for the default entry points.
    pub names: Vec<String>,
    pub has_tls: bool,
}

/// Ports on which a router is served with the same settings.
#[derive(Clone, Copy)]
pub struct Binding<'a> {
    pub ports: Ports,
    /// Ports on which Traefik may also serve the router, depending on a configuration that is
    /// unknown.
    pub possible_ports: Ports,
    /// Middleware that precedes that of the router.
    pub middlewares: &'a [String],
    pub has_tls_options: bool,
}

impl EntryPoints {
    /// Reads the options below `entrypoints`. `targets` are the container ports of HTTP and HTTPS.
    pub fn new(mut options: Options<'_>, targets: [Option<u32>; 2]) -> Self {
        let mut entry_points = BTreeMap::new();
        while let Some((name, _)) = options.kind() {
            let mut options = options.take_group(&name);
            let address = options.text("address").unwrap_or_default().trim_end_matches("/tcp");
            let port = address.rsplit(':').next().and_then(|port| port.parse::<u32>().ok());
            let [http, https] = targets.map(|target| target.is_some() && target == port);

            let mut tls = options.take_group("http.tls");
            let entry_point = EntryPoint {
                ports: Ports { http, https },
                is_default: options.flag("asdefault").unwrap_or(false),
                has_tls: tls.is_enabled().unwrap_or(true),
                redirects: !options.take_group("http.redirections").is_empty(),
                middlewares: options.list("http.middlewares"),
                has_tls_options: tls.text("options").is_some_and(|name| name != "default"),
            };
            entry_points.insert(name, entry_point);
        }

        // Without entry points, Traefik listens on port 80.
        if entry_points.is_empty() {
            let mut default = Options::default();
            default.insert("http.address".into(), Label { key: "", value: ":80" });
            return Self::new(default, targets);
        }
        Self(entry_points)
    }

    /// Returns whether an entry point may restrict access to its routers.
    pub fn restricts_access(&self) -> bool {
        self.0.values().any(|point| !point.middlewares.is_empty() || point.has_tls_options)
    }

    /// Returns where Traefik serves a router.
    pub fn bind(&self, selection: &Selection, warnings: &mut Vec<String>) -> Vec<Binding<'_>> {
        let mut selected: Vec<&EntryPoint> = Vec::new();
        if selection.names.is_empty() {
            // Unless some entry points are marked as defaults, all of them are.
            let has_defaults = self.0.values().any(|point| point.is_default);
            selected.extend(self.0.values().filter(|point| point.is_default || !has_defaults));
        }
        for name in &selection.names {
            match self.0.get(&name.to_ascii_lowercase()).filter(|point| point.ports != Ports::NONE)
            {
                Some(point) => selected.push(point),
                None => warnings.push(format!("entry point {name} is not on port 80 or 443")),
            }
        }

        // Entry points with the same settings share a binding.
        let mut bindings: Vec<Binding<'_>> = Vec::new();
        for point in selected.into_iter().filter(|point| !point.redirects) {
            let has_tls = selection.has_tls || point.has_tls;
            let ports =
                Ports { http: point.ports.http && !has_tls, https: point.ports.https && has_tls };
            let same_settings = bindings.iter_mut().find(|other| {
                other.middlewares == point.middlewares
                    && other.has_tls_options == point.has_tls_options
            });

            if let Some(other) = same_settings {
                other.ports = other.ports.union(ports);
            } else if ports != Ports::NONE {
                bindings.push(Binding {
                    ports,
                    possible_ports: Ports::NONE,
                    middlewares: &point.middlewares,
                    has_tls_options: point.has_tls_options,
                });
            }
        }
        bindings
    }
}

/// Returns where Traefik serves a router if the entry points have conventional names.
pub fn bind_by_name(selection: &Selection, warnings: &mut Vec<String>) -> Binding<'static> {
    let mut named = if selection.names.is_empty() { Ports::BOTH } else { Ports::NONE };
    for name in &selection.names {
        let key = name.to_ascii_lowercase().replace(['-', '_'], "");
        let http = HTTP_NAMES.contains(&key.as_str());
        let https = HTTPS_NAMES.contains(&key.as_str());
        named = named.union(Ports { http, https });
        if !http && !https {
            let expected = "expected web, websecure, http or https";
            warnings.push(format!("entry point {name} is not supported: {expected}"));
        }
    }

    let http = named.http && !selection.has_tls;
    let ports = Ports { http, https: named.https && !http };
    // An entry point may enable TLS for all its routers, and one with another name may be public.
    let possible_ports = match ports {
        Ports::NONE => Ports::BOTH,
        _ => Ports { http: false, https: named.https },
    };
    Binding { ports, possible_ports, middlewares: &[], has_tls_options: false }
}
