//! The rule that keeps a clone from acting on the world. Pure.
//!
//! [`Isolation::apply`] removes from a spec what the clone may not have, and lists it. A deployment
//! stores the result, and any other write is rejected unless the list is empty, so both have one rule.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::container::userns;
use swarm_api::stack::policy::PermissionKind;
use swarm_api::stack::stack_clone::{Allowance, InvalidAllowance, Scrub};
use swarm_api::{ContainerSpec, HostAccess, NetworkRules, ServiceSpec, StackClone, TaskSpec};
use swarm_network_policy::{Rule, Selector};
use swarm_spec::{log_driver, permission};

use super::rename::is_scoped;
use super::{mounts, routes};

/// Maximum number of allowances, and of hostnames, of a clone.
const MAX_OPTIONS: usize = 64;
/// The rules of [`Allowance::Egress`]. Unlike `any`, they match no task on a shared network.
const ALL_ADDRESSES: [&str; 2] = ["cidr=0.0.0.0/0", "cidr=::/0"];
/// Capabilities beyond the default ones that affect only the container.
const CONTAINED_CAPABILITIES: [&str; 5] =
    ["IPC_LOCK", "NET_ADMIN", "SYS_NICE", "SYS_PTRACE", "SYS_RESOURCE"];
/// Prefixes of the labels with which a proxy would send the source's requests to the clone.
const PROXY_LABELS: [&str; 2] = ["traefik.", "caddy"];

/// A setting that a clone may not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removed {
    /// The setting, as a noun phrase.
    pub setting: String,
    pub remedy: Remedy,
}

/// The option that permits a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    None,
    Host,
    Allow(Allowance),
}

impl Removed {
    pub fn always(setting: impl Into<String>) -> Self {
        Self { setting: setting.into(), remedy: Remedy::None }
    }

    pub fn unless(setting: impl Into<String>, allowance: &Allowance) -> Self {
        Self { setting: setting.into(), remedy: Remedy::Allow(allowance.clone()) }
    }

    /// Returns whether a service may fail to start without the setting.
    pub fn affects_start(&self) -> bool {
        matches!(
            self.remedy,
            Remedy::None | Remedy::Allow(Allowance::Egress | Allowance::Network(_))
        )
    }
}

/// Returns a list of `settings` for a message, each with its remedy. `flag` takes an allowance.
pub fn describe(settings: &[Removed], flag: &str) -> String {
    let describe_one = |Removed { setting, remedy }: &Removed| match remedy {
        Remedy::None => setting.clone(),
        Remedy::Host => format!("{setting} (needs --host)"),
        Remedy::Allow(allowance) => format!("{setting} (needs {flag} {allowance})"),
    };
    let unique: BTreeSet<String> = settings.iter().map(describe_one).collect();
    Vec::from_iter(unique).join(", ")
}

/// The limits of one clone.
pub struct Isolation<'a> {
    /// Name of the clone.
    pub stack: &'a str,
    allowed: Vec<Allowance>,
    /// The egress rules that a service may have apart from those within the clone.
    egress: Vec<Rule>,
    pub hosts: BTreeSet<&'a str>,
    pub requires_sign_in: bool,
}

impl<'a> Isolation<'a> {
    /// Fails if an option of the clone is invalid.
    pub fn new(stack: &'a str, state: &'a StackClone) -> Result<Self, ApiError> {
        let Some(spec) = &state.spec else {
            return Err(ApiError::Internal(format!("clone {stack} has no spec")));
        };
        if spec.allow.len().max(spec.hosts.len()) > MAX_OPTIONS {
            return Err(ApiError::Invalid(format!(
                "a clone can have at most {MAX_OPTIONS} allowances and {MAX_OPTIONS} hostnames"
            )));
        }

        let parsed: Result<Vec<Allowance>, InvalidAllowance> =
            spec.allow.iter().map(|text| text.parse()).collect();
        let mut allowed = parsed.map_err(|error| ApiError::Invalid(error.to_string()))?;
        let mut egress = egress_rules(&allowed, &spec.source)?;
        let mut hosts: BTreeSet<&str> = spec.hosts.iter().map(|host| host.host.as_str()).collect();

        if state.scrub() == Scrub::Pending {
            allowed.retain(|allowance| !allowance.exposes_data());
            egress.clear();
            hosts.clear();
        }
        Ok(Self { stack, allowed, egress, hosts, requires_sign_in: spec.sign_in })
    }

    pub fn allows(&self, allowance: &Allowance) -> bool {
        self.allowed.contains(allowance)
    }

    /// Returns the error for a service whose spec cannot be changed to fit.
    pub fn rejection(&self, service: &str, reason: &str) -> ApiError {
        ApiError::Invalid(format!("service {service} of clone {}: {reason}", self.stack))
    }

    /// Removes what the clone may not have from `spec`, whose networks are given by name. Fails for a
    /// mount without which the service would miss data.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<Vec<Removed>, ApiError> {
        let mut removed = mounts::isolate(self, spec)?;
        removed.extend(routes::isolate(self, spec));
        removed.extend(remove_proxy_labels(spec));
        removed.extend(remove_capabilities(spec));

        if !spec.ports().is_empty() && !self.allows(&Allowance::Ports) {
            spec.endpoint.get_or_insert_default().ports.clear();
            removed.push(Removed::unless("published ports", &Allowance::Ports));
        }
        if !self.allows(&Allowance::Schedules) {
            if spec.schedule.take().is_some() {
                removed.push(Removed::unless("scheduled jobs", &Allowance::Schedules));
            }
            if spec.auto_update.take().is_some() {
                removed.push(Removed::unless("automatic updates", &Allowance::Schedules));
            }
        }
        // A priority would let the clone evict the tasks of its source.
        if spec.priority > 0 {
            spec.priority = 0;
            removed.push(Removed::always("priorities"));
        }

        let task = spec.task.get_or_insert_default();
        if task.log_driver.take_if(|driver| !log_driver::is_local(driver)).is_some() {
            removed.push(Removed::always("remote log drivers"));
        }
        removed.extend(self.isolate_networks(task));
        removed.extend(self.remove_host_access(task.container.get_or_insert_default()));
        removed.extend(self.restrict_egress(spec));
        Ok(removed)
    }

    fn isolate_networks(&self, task: &mut TaskSpec) -> Vec<Removed> {
        let mut removed = Vec::new();
        let mut is_shared = false;
        let mut has_names = false;

        task.networks.retain_mut(|attachment| {
            if is_scoped(&attachment.target, self.stack) {
                return true;
            }

            let allowance = Allowance::Network(attachment.target.clone());
            if attachment.target == "host" {
                removed.push(Removed::always("the host network"));
                return false;
            }
            if !self.allows(&allowance) {
                removed.push(Removed::unless(format!("network {}", attachment.target), &allowance));
                return false;
            }

            is_shared = true;
            has_names |= !std::mem::take(&mut attachment.aliases).is_empty();
            true
        });

        // Under the names of its original, the service would receive connections of the source.
        if is_shared && let Some(container) = &mut task.container {
            has_names |= !std::mem::take(&mut container.hostname).is_empty();
        }
        removed.extend(has_names.then(|| Removed::always("DNS names on shared networks")));
        removed
    }

    /// Keeps only GPUs, and the namespaces of the clone's other services.
    fn remove_host_access(&self, container: &mut ContainerSpec) -> Option<Removed> {
        let before = container.clone();
        let own = |name: &mut String| {
            if is_scoped(name, self.stack) { std::mem::take(name) } else { String::new() }
        };

        container.edit_host_access(|access| {
            *access = HostAccess {
                gpus: std::mem::take(&mut access.gpus),
                network_service: own(&mut access.network_service),
                pid_service: own(&mut access.pid_service),
                ipc_service: own(&mut access.ipc_service),
                ..HostAccess::default()
            };
        });
        for hook in container.post_start.iter_mut().chain(&mut container.pre_stop) {
            hook.privileged = false;
        }

        let had_access = container.host_access_options() != before.host_access_options();
        had_access.then(|| Removed::always("host access"))
    }

    fn restrict_egress(&self, spec: &mut ServiceSpec) -> Option<Removed> {
        // A task in the network namespace of another one is subject to the policy of that task.
        let access = spec.container().and_then(|container| container.host_access.as_ref());
        if access.is_some_and(|access| !access.network_service.is_empty()) {
            return None;
        }

        let mut permitted = self.egress.clone();
        permitted.push(Rule { peer: Selector::Stack(self.stack.to_owned()), ports: Vec::new() });
        let is_permitted = |text: &String| {
            text.parse::<Rule>().is_ok_and(|rule| match &rule.peer {
                Selector::Service(name) if is_scoped(name, self.stack) => true,
                _ => permitted.contains(&rule),
            })
        };
        if spec.egress_rules().is_some_and(|rules| rules.iter().all(is_permitted)) {
            return None;
        }

        let rules = permitted.iter().map(Rule::to_string).collect();
        spec.network_policy.get_or_insert_default().egress = Some(NetworkRules { rules });
        Some(if self.allows(&Allowance::Egress) {
            Removed::always("connections to the tasks of other stacks")
        } else {
            Removed::unless("outbound connections", &Allowance::Egress)
        })
    }
}

/// Returns the egress rules that `allowed` names. Fails for one that matches a task of `source`.
fn egress_rules(allowed: &[Allowance], source: &str) -> Result<Vec<Rule>, ApiError> {
    let mut texts: Vec<&str> = Vec::new();
    for allowance in allowed {
        match allowance {
            Allowance::Egress => texts.extend(ALL_ADDRESSES),
            Allowance::EgressRule(text) => texts.push(text),
            _ => {}
        }
    }

    let mut rules = Vec::new();
    for text in texts {
        let rule = text.parse::<Rule>().map_err(|error| ApiError::Invalid(error.to_string()))?;
        let reaches_source = match &rule.peer {
            Selector::Any => true,
            Selector::Stack(name) => name == source,
            Selector::Service(name) => is_scoped(name, source),
            Selector::Cidr(_) | Selector::Proxy => false,
        };
        if reaches_source {
            return Err(ApiError::Invalid(format!(
                "egress={text} would let the clone write to stack {source}: name a subnet, or a \
                 service of another stack"
            )));
        }
        rules.push(rule);
    }
    Ok(rules)
}

fn remove_proxy_labels(spec: &mut ServiceSpec) -> Option<Removed> {
    let of_service = spec.annotations.as_mut().map(|annotations| &mut annotations.labels);
    let container = spec.task.as_mut().and_then(|task| task.container.as_mut());

    let mut had_labels = false;
    for labels in of_service.into_iter().chain(container.map(|container| &mut container.labels)) {
        let count = labels.len();
        labels.retain(|key, _| !PROXY_LABELS.iter().any(|prefix| key.starts_with(prefix)));
        had_labels |= labels.len() != count;
    }
    had_labels.then(|| Removed::always("labels for Traefik and Caddy"))
}

/// Removes the capabilities with which a task could make a mount writable, or leave its container.
fn remove_capabilities(spec: &mut ServiceSpec) -> Option<Removed> {
    let mut dangerous = BTreeSet::new();
    for need in permission::service_needs(spec) {
        let name = need.permission.value;
        if need.permission.kind == PermissionKind::Capability
            && !CONTAINED_CAPABILITIES.contains(&name.as_str())
        {
            dangerous.insert(name);
        }
    }

    let container = spec.task.as_mut()?.container.as_mut()?;
    container.cap_add.retain(|name| !dangerous.contains(&userns::normalize_capability(name)));
    (!dangerous.is_empty()).then(|| Removed::always("capabilities that affect the host"))
}

#[cfg(test)]
mod tests;
