//! Validates the cluster's floating addresses, and reports those without exactly one holder.

use swarm_access::error::ApiError;
use swarm_api::network::floating_address::{self, MAX_ADDRESSES, NODE_LABEL};
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, FloatingAddressStatus, Node};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

const UNASSIGNED: Kind =
    Kind::new("floating-address-unassigned", Severity::Error, "No node holds a floating address.");
const DUPLICATED: Kind = Kind::new(
    "floating-address-duplicated",
    Severity::Error,
    "Several nodes hold the same floating address.",
);

/// Returns the addresses in canonical form, without duplicates.
pub(super) fn canonicalize(view: &View, requested: &[String]) -> Result<Vec<String>, ApiError> {
    if requested.len() > MAX_ADDRESSES {
        let message = format!("a cluster can have at most {MAX_ADDRESSES} floating addresses");
        return Err(ApiError::Invalid(message));
    }

    let stored = view.cluster().map(Cluster::floating_addresses).unwrap_or_default();
    let mut addresses = Vec::new();
    for text in requested {
        let address =
            floating_address::parse(text).map_err(|error| ApiError::Invalid(error.to_string()))?;
        let canonical = address.to_string();

        // A node can report any address, which must not block later changes of other settings.
        if !stored.contains(&canonical)
            && let Some(node) = view.all::<Node>().find(|node| node.has_address(address))
        {
            return Err(ApiError::Conflict(format!(
                "floating address {address} is the address of node {}: choose an unused address",
                node.trusted_name()
            )));
        }
        if !addresses.contains(&canonical) {
            addresses.push(canonical);
        }
    }
    Ok(addresses)
}

/// Checks that each floating address has one holder.
pub struct FloatingAddresses;

impl Check<View> for FloatingAddresses {
    fn kinds(&self) -> &'static [Kind] {
        &[UNASSIGNED, DUPLICATED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for address in view.cluster().map(Cluster::floating_addresses).unwrap_or_default() {
            let candidates = candidates(view, address);
            let holders = candidates.iter().filter(|(_, status)| status.held);
            let holders: Vec<&str> = holders.map(|(node, _)| node.trusted_name()).collect();

            let object = Object::named("floating address", address);
            if holders.is_empty() {
                let (cause, remedy) = explain_absence(&candidates);
                report.add(&UNASSIGNED, object, cause, remedy);
            } else if holders.len() > 1 {
                let cause =
                    format!("nodes {} hold it and do not see each other", holders.join(", "));
                let remedy = format!(
                    "let ARP and neighbor discovery pass between them, or label the nodes of other \
                     sites {NODE_LABEL}=false"
                );
                report.add(&DUPLICATED, object, cause, remedy);
            }
        }
    }
}

/// Returns the eligible nodes that have an interface in the subnet of `address`.
fn candidates<'v>(view: &'v View, address: &str) -> Vec<(&'v Node, &'v FloatingAddressStatus)> {
    let mut candidates = Vec::new();
    for node in view.all::<Node>().filter(|node| node.may_hold_floating_addresses()) {
        let status = node.floating_addresses().iter().find(|status| status.address == address);
        candidates.extend(status.map(|status| (node, status)));
    }
    candidates
}

/// Returns the reason why none of `candidates` holds the address, and the remedy.
fn explain_absence(candidates: &[(&Node, &FloatingAddressStatus)]) -> (String, &'static str) {
    if candidates.is_empty() {
        let cause = "no eligible node has an interface in its subnet".to_owned();
        return (cause, "activate a node in that subnet, or change --floating-address");
    }

    match candidates.iter().find(|(_, status)| !status.error.is_empty()) {
        Some((node, status)) => {
            let cause = format!("node {} cannot hold it: {}", node.trusted_name(), status.error);
            (cause, "fix that node, or change --floating-address")
        }
        None => {
            let cause = "another machine responds for it, or it is moving".to_owned();
            (cause, "remove the address from that machine, or change --floating-address")
        }
    }
}
