//! The text form of permissions, `KIND` or `KIND=VALUE`, which is also their stored form.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::ANY;
use crate::container::userns;
use crate::image::image_access;
use crate::name;
use crate::text::sanitize;

/// Maximum length of a permission, in bytes.
const MAX_LEN: usize = 300;

/// A class of settings or resources that a restricted stack may use only if an admin allows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PermissionKind {
    /// Settings that give control of a node. This is the trust level of the stack.
    HostAccess,
    /// Building and pushing images.
    Builds,
    /// Publishing a port or a range of ports, with any protocol.
    Port,
    /// Routes for a host, for all hosts below `*.DOMAIN`, or for any single host with `*`.
    Domain,
    /// Routes without a host, which compete with those of all other stacks.
    CatchAllRoutes,
    /// Forward authentication to a service of another stack.
    AuthTarget,
    /// Attaching to a network. `*` stands for all overlay networks outside of stacks.
    Network,
    /// MAC addresses, and static IP addresses on shared networks.
    Addresses,
    /// A DNS name without the stack's prefix that other stacks can resolve.
    Alias,
    /// Connections to cloud metadata addresses and to the services of the node.
    NodeNetwork,
    /// Using a secret of another stack or of none, without changing it.
    Secret,
    /// Like `Secret`, but only in routes, so that the stack cannot read the data.
    RouteSecret,
    /// Using a config of another stack or of none, without changing it.
    Config,
    /// Mounting a volume that the stack does not own, or that another stack uses.
    Volume,
    /// The images of a repository, or of those with a prefix that is followed by `*`.
    Image,
    /// Adding a Linux capability in a private user namespace.
    Capability,
    /// Replacing or disabling the seccomp or AppArmor profile.
    SecurityProfiles,
    /// A scheduling priority, CPU shares or an I/O weight above the default.
    Priority,
    /// Resource usage that no quota counts, such as swap, processes and routes.
    Limits,
    /// Log drivers that make the node open a socket or a file.
    LogDrivers,
    /// Copying the data, secrets and variables of a stack into a clone.
    Clone,
}

impl PermissionKind {
    /// All kinds, in the order of the documentation.
    pub const ALL: [Self; 21] = [
        Self::HostAccess,
        Self::Builds,
        Self::Port,
        Self::Domain,
        Self::CatchAllRoutes,
        Self::AuthTarget,
        Self::Network,
        Self::Addresses,
        Self::Alias,
        Self::NodeNetwork,
        Self::Secret,
        Self::RouteSecret,
        Self::Config,
        Self::Volume,
        Self::Image,
        Self::Capability,
        Self::SecurityProfiles,
        Self::Priority,
        Self::Limits,
        Self::LogDrivers,
        Self::Clone,
    ];

    /// Returns the user-facing name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::HostAccess => "host-access",
            Self::Builds => "builds",
            Self::Port => "port",
            Self::Domain => "domain",
            Self::CatchAllRoutes => "catch-all-routes",
            Self::AuthTarget => "auth-target",
            Self::Network => "network",
            Self::Addresses => "addresses",
            Self::Alias => "alias",
            Self::NodeNetwork => "node-network",
            Self::Secret => "secret",
            Self::RouteSecret => "route-secret",
            Self::Config => "config",
            Self::Volume => "volume",
            Self::Image => "image",
            Self::Capability => "capability",
            Self::SecurityProfiles => "security-profiles",
            Self::Priority => "priority",
            Self::Limits => "limits",
            Self::LogDrivers => "log-drivers",
            Self::Clone => "clone",
        }
    }

    /// Returns the syntax of the value, or `None` if the kind has no value.
    fn value_syntax(self) -> Option<&'static str> {
        match self {
            Self::Port => Some("PORT or FIRST-LAST"),
            Self::Domain => Some("HOST, *.DOMAIN or *"),
            Self::Network => Some("NAME or *"),
            Self::Image => Some("REPOSITORY or PREFIX*, without a tag"),
            Self::AuthTarget => Some("SERVICE"),
            Self::Clone => Some("STACK"),
            Self::Alias
            | Self::Secret
            | Self::RouteSecret
            | Self::Config
            | Self::Volume
            | Self::Capability => Some("NAME"),
            Self::HostAccess
            | Self::Builds
            | Self::CatchAllRoutes
            | Self::Addresses
            | Self::NodeNetwork
            | Self::SecurityProfiles
            | Self::Priority
            | Self::Limits
            | Self::LogDrivers => None,
        }
    }

    /// Returns the stored form of a value, or `None` if it is invalid for this kind.
    fn canonical_value(self, value: &str) -> Option<String> {
        let is_valid = match self {
            Self::Port => return canonical_ports(value),
            Self::Domain => return canonical_domain(value),
            Self::Alias => return canonical_dns_name(value),
            Self::Capability => return canonical_capability(value),
            Self::Network => value == ANY || name::validate_network(value).is_ok(),
            Self::Image => image_access::is_valid_pattern(value),
            Self::AuthTarget | Self::Clone => name::validate_service(value).is_ok(),
            Self::Secret | Self::RouteSecret | Self::Config => {
                name::validate_secret_or_config(value).is_ok()
            }
            Self::Volume => name::validate_volume(value).is_ok(),
            _ => false,
        };
        is_valid.then(|| value.to_owned())
    }
}

/// One entry of a policy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    /// The class of settings.
    pub kind: PermissionKind,
    /// The canonical value. Empty if the kind has none.
    pub value: String,
}

impl Permission {
    /// Creates a permission from a value that is already canonical.
    pub fn new(kind: PermissionKind, value: impl Into<String>) -> Self {
        Self { kind, value: value.into() }
    }
}

impl From<PermissionKind> for Permission {
    fn from(kind: PermissionKind) -> Self {
        Self::new(kind, "")
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.as_str())?;
        if self.value.is_empty() { Ok(()) } else { write!(f, "={}", self.value) }
    }
}

/// Error for text that is not a permission.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid permission \"{text}\": expected {expected}")]
pub struct InvalidPermission {
    text: String,
    expected: String,
}

impl InvalidPermission {
    fn new(text: &str, expected: String) -> Self {
        let mut text = sanitize::escape_single_line(text).into_owned();
        sanitize::truncate_middle(&mut text, MAX_LEN);
        Self { text, expected }
    }
}

impl FromStr for Permission {
    type Err = InvalidPermission;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        let Some(kind) = PermissionKind::ALL.into_iter().find(|kind| kind.as_str() == name) else {
            let names = PermissionKind::ALL.map(PermissionKind::as_str).join(", ");
            return Err(InvalidPermission::new(text, format!("one of {names}")));
        };

        let Some(syntax) = kind.value_syntax() else {
            if text != name {
                return Err(InvalidPermission::new(text, format!("{name} without a value")));
            }
            return Ok(kind.into());
        };
        match kind.canonical_value(value) {
            Some(value) if text.len() <= MAX_LEN => Ok(Self::new(kind, value)),
            _ => Err(InvalidPermission::new(text, format!("{name}={syntax}"))),
        }
    }
}

/// Parses `PORT` or `FIRST-LAST`.
pub(super) fn parse_port_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range: RangeInclusive<u16> = first.parse().ok()?..=last.parse().ok()?;
    (*range.start() > 0 && !range.is_empty()).then_some(range)
}

fn canonical_ports(text: &str) -> Option<String> {
    let (first, last) = parse_port_range(text)?.into_inner();
    Some(if first == last { first.to_string() } else { format!("{first}-{last}") })
}

fn canonical_domain(text: &str) -> Option<String> {
    if text == ANY {
        return Some(text.to_owned());
    }
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(address.to_string());
    }

    match text.strip_prefix("*.") {
        Some(domain) => Some(format!("*.{}", canonical_dns_name(domain)?)),
        None => canonical_dns_name(text),
    }
}

fn canonical_dns_name(text: &str) -> Option<String> {
    let text = text.trim_end_matches('.');
    name::validate_container_hostname(text).is_ok().then(|| text.to_ascii_lowercase())
}

fn canonical_capability(text: &str) -> Option<String> {
    let name = userns::normalize_capability(text);
    let is_name = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    (is_name && !name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_to_the_canonical_form() {
        for (text, expected) in [
            ("builds", "builds"),
            ("port=080-80", "port=80"),
            ("domain=*.Shop.Test.", "domain=*.shop.test"),
            ("capability=cap_net_admin", "capability=NET_ADMIN"),
            ("image=base/*", "image=base/*"),
        ] {
            assert_eq!(text.parse::<Permission>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn rejects_invalid_permissions() {
        let invalid = "ports builds=false host-access= port port=0 port=9-8 port=65536 domain= \
                       domain=a.*.test secret=* volume={{.Node.ID}} image=nginx:1 capability=";
        for text in invalid.split(' ') {
            assert!(text.parse::<Permission>().is_err(), "{text}");
        }
    }
}
