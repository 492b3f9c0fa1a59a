//! Converts the domains of a template to `x-http`.

use serde_json::{Value, json};

use crate::Settings;
use crate::definition::{Definition, Domain};
use crate::error::RenderError;
use crate::tree::{self, Object};
use crate::variables::Variables;

/// A domain of the template, with its hostname.
pub struct Route<'a> {
    domain: &'a Domain,
    host: String,
    /// The template's name for the site, if it is a neighbor of the user's hostname.
    replaced: Option<String>,
}

/// Expands the hostnames. One that the user has not chosen, such as `mqtt.example.com`, is moved below
/// the user's hostname. So is `api-HOST`, which for the host `example.com` belongs to someone else.
pub fn resolve<'a>(
    definition: &'a Definition,
    settings: &Settings,
    variables: &mut Variables<'_>,
) -> Result<Vec<Route<'a>>, RenderError> {
    let mut routes = Vec::new();
    for domain in &definition.domains {
        let chosen = settings.host.as_deref().ok_or(RenderError::MissingHost)?;
        let written = variables.expand(&domain.host, "host")?.to_ascii_lowercase();

        let prefix = written.strip_suffix(chosen);
        let is_chosen = prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
            || settings.variables.values().any(|value| value.eq_ignore_ascii_case(&written));
        let neighbor = prefix.and_then(|prefix| prefix.strip_suffix('-')).filter(|_| !is_chosen);
        let first_label = written.split('.').next().unwrap_or_default();
        let label = tree::slug(neighbor.unwrap_or(first_label), "-");
        let replaced = neighbor.map(|_| written.clone());
        let host = if written.is_empty() {
            chosen.to_owned()
        } else if is_chosen {
            written
        } else {
            format!("{label}.{chosen}")
        };
        routes.push(Route { domain, host, replaced });
    }
    Ok(routes)
}

/// Adds the routes to their services, and returns the hostnames.
pub fn apply(root: &mut Object, routes: &[Route<'_>]) -> Result<Vec<String>, RenderError> {
    let mut hosts = Vec::new();
    for route in routes {
        let name = &route.domain.service;
        let service = root.get_mut("services").and_then(|services| services.get_mut(name));
        let Some(service) = service.and_then(Value::as_object_mut) else {
            return Err(RenderError::Definition(format!(
                "a domain names the missing service {name}"
            )));
        };

        let mut items = tree::take_items(service, "x-http");
        items.push(route.to_value());
        tree::put_items(service, "x-http", items);
        if !hosts.contains(&route.host) {
            hosts.push(route.host.clone());
        }
    }

    for text in tree::strings_mut(root) {
        for route in routes {
            if let Some(replaced) = &route.replaced {
                *text = text.replace(replaced, &route.host);
            }
        }
        for host in &hosts {
            *text = use_tls(text, host);
        }
    }
    Ok(hosts)
}

impl Route<'_> {
    fn to_value(&self) -> Value {
        let Domain { port, path, strips_path, .. } = self.domain;
        match (path.as_str(), *strips_path) {
            ("" | "/", _) => json!({"host": self.host, "port": port}),
            (_, false) => json!({"host": self.host, "port": port, "path": path}),
            (_, true) => {
                json!({"host": self.host, "port": port, "path": path, "strip_prefix": path})
            }
        }
    }
}

/// Changes the URLs of `host` that have no port to HTTPS. Dokploy's routes start without TLS, whereas
/// ours redirect to it, and a browser blocks the plain requests of a secure page.
fn use_tls(text: &str, host: &str) -> String {
    let mut result = text.to_owned();
    for scheme in ["http", "ws"] {
        let url = format!("{scheme}://{host}");
        let mut parts = result.split(&url);
        let mut changed = parts.next().unwrap_or_default().to_owned();
        for rest in parts {
            let continues = rest.starts_with(|c: char| c.is_alphanumeric() || ".-:".contains(c));
            let suffix = if continues { "" } else { "s" };
            changed.push_str(&format!("{scheme}{suffix}://{host}{rest}"));
        }
        result = changed;
    }
    result
}
