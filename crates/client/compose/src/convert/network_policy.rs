//! Conversion of `x-allow`, which is the network policy on a service and a list of subnets on a
//! port.
//!
//! Other keys treat a null value as absent. Here that would lift a restriction when its last entry
//! is commented out, so it is an error.

use swarm_api::network::port;
use swarm_api::{NetworkPolicy, NetworkRules};
use swarm_network_policy::{Direction, Selector};

use super::{Converter, service_name};
use crate::diagnostic::Diagnostic;
use crate::view::View;

const KEY: &str = "x-allow";

impl<'a> Converter<'a> {
    /// Returns the policy of a service, and records an error for each invalid rule.
    pub fn network_policy(&mut self, service: &View<'a>) -> Option<NetworkPolicy> {
        // Other extensions of a service are in `deploy`, where this one would be ignored.
        if let Some(misplaced) = service.get("deploy").and_then(|deploy| find(&deploy, KEY)) {
            self.report.errors.push(misplaced.error("must be a key of the service, not of deploy"));
        }

        let view = find(service, KEY)?;
        self.report.ok_or_record(view.entries())?;

        let ingress = self.network_rules(&view, Direction::Ingress);
        let egress = self.network_rules(&view, Direction::Egress);
        if ingress.is_none() && egress.is_none() {
            let message = "must have ingress or egress: remove the key to allow all connections";
            self.report.errors.push(view.error(message));
        }
        Some(NetworkPolicy { ingress, egress })
    }

    fn network_rules(&mut self, policy: &View<'a>, direction: Direction) -> Option<NetworkRules> {
        let view = find(policy, direction.name())?;
        if view.node.is_null() {
            let message = "must be a list: use [] to deny all connections, or remove the key";
            self.report.errors.push(view.error(message));
        }

        let mut rules = Vec::new();
        for item in self.report.ok_or_record(view.items()).unwrap_or_default() {
            let parsed = item.parse_with(|text| direction.parse_rule(text));
            let Some(mut rule) = self.report.ok_or_record(parsed) else { continue };

            // Any other name is the full name of a service outside this file. The meaning of a name
            // must not depend on which profiles are enabled.
            if let Selector::Service(name) = &mut rule.peer
                && (self.service_keys.contains_key(name.as_str())
                    || self.disabled_services.contains(name.as_str()))
            {
                *name = service_name(self.stack, name);
            }
            rules.push(rule.to_string());
        }

        if let Err(error) = direction.parse_rules(&rules) {
            self.report.errors.push(view.error(error));
        }
        Some(NetworkRules { rules })
    }
}

/// Returns the subnets that may connect to a port in long syntax, or none if all may.
pub(super) fn allowed_clients(port: &View<'_>) -> Result<Vec<String>, Diagnostic> {
    let Some(view) = find(port, KEY) else { return Ok(Vec::new()) };

    let mut subnets = Vec::new();
    for item in view.items()? {
        subnets.push(item.parse_with(port::parse_allow)?.to_string());
    }
    if subnets.is_empty() {
        return Err(view.error("must not be empty: remove the key to allow all clients"));
    }
    Ok(subnets)
}

/// Like [`View::get`], but also returns a null value.
fn find<'a>(view: &View<'a>, key: &str) -> Option<View<'a>> {
    view.node.get(key).map(|node| view.child(key, node))
}
