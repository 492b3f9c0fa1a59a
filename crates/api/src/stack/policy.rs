//! Stack policies: the permissions that an admin gives a stack, and the questions that they answer.
//!
//! A stack is *restricted* if it has a policy without [`PermissionKind::HostAccess`]. Operators and
//! repositories write only such stacks, and every service in them must comply with the policy. The
//! managers enforce this; see `docs/design/access.md`.

mod dns;
mod permission;

use std::net::IpAddr;
use std::time::Duration;

use self::permission::parse_port_range;
pub use self::permission::{InvalidPermission, Permission, PermissionKind};
use crate::stack::quota::{Resource, UNLIMITED};
use crate::{PolicyTransition, Service, StackPolicy, StackQuota, Task, time};

/// Minimum age of the backups that are deleted in a stack that has had operators.
pub const DEFAULT_MIN_BACKUP_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);
/// The value of a `domain` or `network` permission that matches more than one name.
pub const ANY: &str = "*";

/// The kinds that are checked outside of API calls, and are therefore copied to each service.
const RUNTIME_KINDS: [PermissionKind; 5] = [
    PermissionKind::Domain,
    PermissionKind::CatchAllRoutes,
    PermissionKind::AuthTarget,
    PermissionKind::Alias,
    PermissionKind::NodeNetwork,
];

/// Returns the command with which an admin adds `permissions` to the policy of `stack`.
pub fn grant_command(stack: &str, permissions: &[Permission]) -> String {
    let list = permissions.iter().map(Permission::to_string).collect::<Vec<_>>().join(",");
    let quote = if list.contains('*') { "\"" } else { "" };
    format!("swarmctl stack policy set --allow {quote}{list}{quote} {stack}")
}

impl StackPolicy {
    /// Returns whether the stack is trusted like an admin. This is its trust level, and implies all
    /// other permissions.
    pub fn has_host_access(&self) -> bool {
        self.values(PermissionKind::HostAccess).next().is_some()
    }

    /// Returns whether operators may do more than scale and restart the stack's services.
    pub fn admits_operators(&self) -> bool {
        !self.has_host_access() && self.transition() == PolicyTransition::None
    }

    /// Returns whether an admin has confirmed a change that has yet to take effect.
    pub fn is_confirmed(&self) -> bool {
        matches!(self.transition(), PolicyTransition::HostAccess | PolicyTransition::Removal)
    }

    /// Returns whether `task`, which belongs to the stack, must stop before a confirmed change takes
    /// effect, because it may contain processes of operators.
    pub fn awaits_stop_of(&self, task: &Task) -> bool {
        let is_older = task.meta.is_some_and(|meta| meta.created_index <= self.confirmed_index);
        self.is_confirmed() && is_older && !task.is_terminal()
    }

    /// Returns whether the policy has a permission that takes no value.
    pub fn allows(&self, kind: PermissionKind) -> bool {
        self.permits(&kind.into())
    }

    /// Returns whether one of the policy's permissions covers `needed`.
    pub fn permits(&self, needed: &Permission) -> bool {
        let Permission { kind, value } = needed;
        if self.has_host_access() {
            return true;
        }

        let is_listed = |kind| self.values(kind).any(|granted| granted == value);
        match kind {
            PermissionKind::Port => self.values(*kind).any(|range| covers_ports(range, value)),
            PermissionKind::Domain => self.values(*kind).any(|domain| covers_host(domain, value)),
            // A stack that may read a secret may also give it to the proxy.
            PermissionKind::RouteSecret => is_listed(*kind) || is_listed(PermissionKind::Secret),
            _ => is_listed(*kind),
        }
    }

    /// Returns the values of the permissions of one kind. A kind without a value yields `""`.
    pub fn values(&self, kind: PermissionKind) -> impl Iterator<Item = &str> {
        self.permissions.iter().filter_map(move |text| {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            (name == kind.as_str()).then_some(value)
        })
    }

    /// Adds a permission, unless the policy has it.
    pub fn add(&mut self, permission: &Permission) {
        let text = permission.to_string();
        if let Err(index) = self.permissions.binary_search(&text) {
            self.permissions.insert(index, text);
        }
    }

    /// Returns the configured or the default limit of the quota.
    pub fn limit(&self, resource: Resource) -> u64 {
        self.quota.and_then(|quota| quota.get(resource)).unwrap_or(resource.default_limit())
    }

    /// Returns whether an admin has set a finite limit for `resource`.
    pub fn has_configured_limit(&self, resource: Resource) -> bool {
        self.quota.and_then(|quota| quota.get(resource)).is_some_and(|limit| limit != UNLIMITED)
    }

    /// Returns the age below which backups are never deleted.
    pub fn backup_retention(&self) -> Duration {
        match &self.min_backup_retention {
            Some(retention) => time::to_std(retention),
            None if self.had_operators => DEFAULT_MIN_BACKUP_RETENTION,
            None => Duration::ZERO,
        }
    }

    /// Returns the value of [`Service::restrictions`] for the services of the stack.
    pub fn restrictions(&self) -> Option<Self> {
        if self.has_host_access() {
            return None;
        }

        let min_backup_retention = Some(time::to_proto(self.backup_retention()));
        let quota = self.has_configured_limit(Resource::Memory).then(|| StackQuota {
            memory_bytes: Some(self.limit(Resource::Memory)),
            ..StackQuota::default()
        });

        let mut restrictions = Self { min_backup_retention, quota, ..Self::default() };
        for kind in RUNTIME_KINDS {
            for value in self.values(kind) {
                restrictions.add(&Permission::new(kind, value));
            }
        }
        Some(restrictions)
    }
}

impl FromIterator<Permission> for StackPolicy {
    fn from_iter<I: IntoIterator<Item = Permission>>(permissions: I) -> Self {
        let mut policy = Self::default();
        for permission in permissions {
            policy.add(&permission);
        }
        policy
    }
}

impl Service {
    /// Returns whether the service is in a restricted stack, so that an operator or a repository
    /// may control it.
    pub fn is_restricted(&self) -> bool {
        self.restrictions.is_some()
    }

    /// Returns the value of [`Task::has_memory_quota`] for a new task.
    pub fn has_memory_quota(&self) -> bool {
        let restrictions = self.restrictions.as_ref();
        restrictions.is_some_and(|policy| policy.has_configured_limit(Resource::Memory))
    }

    /// Returns whether the service's tasks may connect to cloud metadata addresses and to the
    /// services of their node.
    pub fn may_reach_node_network(&self) -> bool {
        self.restrictions.as_ref().is_none_or(|policy| policy.allows(PermissionKind::NodeNetwork))
    }
}

fn covers_ports(granted: &str, needed: &str) -> bool {
    let Some((granted, needed)) = parse_port_range(granted).zip(parse_port_range(needed)) else {
        return false;
    };
    granted.contains(needed.start()) && granted.contains(needed.end())
}

/// Returns whether a `domain` permission covers the canonical host of a route.
fn covers_host(domain: &str, host: &str) -> bool {
    match domain.strip_prefix('*') {
        Some("") => !is_wide_host(host),
        // The suffix starts with a dot, so `*.example.com` does not cover `badexample.com`.
        Some(suffix) => host.ends_with(suffix),
        None => domain == host,
    }
}

/// Returns whether a host is an IP address or a wildcard. Other stacks depend on these, so `domain=*`
/// does not cover them: `*.co.uk` would reserve every host below a public suffix.
fn is_wide_host(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok() || host.starts_with("*.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(permissions: &str) -> StackPolicy {
        permissions.split_whitespace().map(|text| text.parse::<Permission>().unwrap()).collect()
    }

    #[test]
    fn permission_covers_only_its_values() {
        for (granted, needed, expected) in [
            ("", "builds", false),
            ("builds", "builds", true),
            ("host-access", "port=22", true),
            ("port=8000-8099", "port=8099", true),
            ("port=8000-8099", "port=8100", false),
            ("domain=shop.test", "domain=www.shop.test", false),
            ("domain=*.shop.test", "domain=a.b.shop.test", true),
            ("domain=*.shop.test", "domain=*.shop.test", true),
            ("domain=*.shop.test", "domain=shop.test", false),
            ("domain=*.shop.test", "domain=myshop.test", false),
            ("domain=*.shop.test", "domain=*.test", false),
            ("domain=*", "domain=shop.test", true),
            ("domain=*", "domain=*.co.uk", false),
            ("domain=*", "domain=192.0.2.1", false),
            ("secret=key", "route-secret=key", true),
            ("route-secret=key", "secret=key", false),
            ("config=key", "secret=key", false),
        ] {
            let is_permitted = policy(granted).permits(&needed.parse().unwrap());
            assert_eq!(is_permitted, expected, "{granted} {needed}");
        }
    }

    #[test]
    fn restrictions_omit_what_only_api_calls_check() {
        let policy = StackPolicy { had_operators: true, ..policy("node-network port=80 builds") };
        let restrictions = policy.restrictions().unwrap();
        assert_eq!(restrictions.permissions, ["node-network"]);
        assert_eq!(restrictions.backup_retention(), DEFAULT_MIN_BACKUP_RETENTION);
    }
}
