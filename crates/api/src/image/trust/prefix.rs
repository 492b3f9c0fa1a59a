//! Repository prefixes of rules. Equivalent names of a registry are normalized, so that another
//! spelling does not evade a rule.

use std::net::IpAddr;

use swarm_reference::{ImageRef, is_valid_host};

/// Prefix of the rule for all images.
pub const ANY_IMAGE: &str = "*";
const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_ALIASES: [&str; 3] =
    ["index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"];
const HTTPS_PORT: u16 = 443;

/// Error returned for an invalid prefix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid prefix \"{0}\": expected '*', a registry such as ghcr.io, or the start of a \
     repository name such as ghcr.io/team, without a scheme, tag or digest"
)]
pub struct PrefixError(pub String);

/// Converts a prefix to its stored form. A trailing `/` or `/*` is allowed. As in an image name,
/// `nginx` stands for `docker.io/library/nginx`, whereas `team/` and `docker.io/team` name a Docker
/// Hub namespace.
pub fn normalize_prefix(text: &str) -> Result<String, PrefixError> {
    if text == ANY_IMAGE {
        return Ok(text.to_owned());
    }

    let name = text.strip_suffix("/*").or_else(|| text.strip_suffix('/')).unwrap_or(text);
    // The prefix is parsed as the start of an image name. Two more components prevent the parser
    // from adding the default namespace, and make a tag or digest in the prefix invalid.
    let sample = ImageRef::parse(&format!("{name}/x/x")).map_err(|_| PrefixError(text.into()))?;
    let is_official = !sample.has_registry_host() && !text.contains(['/', '.']);
    let namespace = if is_official { "library/" } else { "" };
    let full = format!("{}/{namespace}{}", normalize_host(&sample.registry), sample.repository);
    Ok(full.strip_suffix("/x/x").unwrap_or(&full).to_owned())
}

/// Returns the normalized registry and repository of `image`, or `None` if it is an ID, a prefix of
/// one, or invalid.
pub(super) fn repository_name(image: &str, registry_hosts: &[String]) -> Option<String> {
    if image.starts_with("sha256:") {
        return None;
    }
    let ImageRef { registry, repository, .. } = ImageRef::parse(image).ok()?;
    let host = resolve_alias(&registry, registry_hosts);
    let namespace = if host == DOCKER_HUB && !repository.contains('/') { "library/" } else { "" };
    Some(format!("{host}/{namespace}{repository}"))
}

/// Returns the number of components of `prefix` if it matches the repository `name`.
pub(super) fn match_length(
    prefix: &str,
    name: Option<&str>,
    registry_hosts: &[String],
) -> Option<usize> {
    if prefix == ANY_IMAGE {
        return Some(0);
    }

    let mut expected = prefix.split('/');
    let mut actual = name?.split('/');
    let is_match = resolve_alias(expected.next()?, registry_hosts) == actual.next()?
        && expected.all(|component| actual.next() == Some(component));
    is_match.then(|| prefix.split('/').count())
}

/// Splits `prefix` into its registry, which is the same for all names of the cluster registry, and
/// its path.
pub(super) fn resolve_prefix<'a>(prefix: &'a str, registry_hosts: &[String]) -> (String, &'a str) {
    let (host, path) = prefix.split_once('/').unwrap_or((prefix, ""));
    (resolve_alias(host, registry_hosts), path)
}

/// Normalizes `host`, and replaces each name of the cluster registry with the first one.
fn resolve_alias(host: &str, registry_hosts: &[String]) -> String {
    let host = normalize_host(host);
    let is_cluster_registry = registry_hosts.iter().any(|alias| normalize_host(alias) == host);
    match registry_hosts.first() {
        Some(canonical) if is_cluster_registry => normalize_host(canonical),
        _ => host,
    }
}

/// Normalizes the case, the port, loopback addresses and the names of Docker Hub.
fn normalize_host(host: &str) -> String {
    let host = host.to_ascii_lowercase();
    let (name, port) = match host.rsplit_once(':') {
        Some((name, port)) if is_valid_host(&host) && !port.contains(']') => {
            (name, port.parse::<u16>().ok())
        }
        _ => (host.as_str(), None),
    };

    let name = match name.trim_matches(['[', ']']).parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(address) if address.is_loopback() || address.is_unspecified() => "localhost".to_owned(),
        Ok(IpAddr::V4(address)) => address.to_string(),
        Ok(IpAddr::V6(address)) => format!("[{address}]"),
        Err(_) if DOCKER_HUB_ALIASES.contains(&name) => DOCKER_HUB.to_owned(),
        Err(_) => name.to_owned(),
    };

    match port {
        Some(port) if port != HTTPS_PORT => format!("{name}:{port}"),
        _ => name,
    }
}
