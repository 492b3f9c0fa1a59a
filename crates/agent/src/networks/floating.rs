//! Takes part in the elections for the cluster's floating addresses, and reports the results.
//!
//! The addresses stay in place when the agent stops, so that a restart does not move them. The
//! kernel removes them unless the next daemon renews them in time.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarm_api::{FloatingAddressStatus, FloatingAssignment};
use swarm_overlay_net::floating::{Eligibility, FloatingAddress, Rules, STEP_INTERVAL};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Networks;
use crate::assignment::Assignments;

/// The input of the elections.
#[derive(Clone, Debug, Default)]
pub(super) struct FloatingConfig {
    assignment: FloatingAssignment,
    /// Whether the node can forward published ports. After a reboot, it cannot until a manager has
    /// sent the keys of the ingress network.
    is_ready: bool,
}

type Elections = BTreeMap<IpAddr, FloatingAddress>;

impl Networks {
    /// Passes new assignments to the elections, after their networks have been applied.
    pub(super) fn configure_floating_addresses(&self, assignments: &Assignments) {
        let assignment = assignments.floating.clone().unwrap_or_default();
        let is_ready = assignments.ingress().is_none_or(|ingress| {
            matches!(self.shared.ref_counts.outcomes().get(ingress.id()), Some(Ok(_)))
        });
        self.shared.floating.send_replace(FloatingConfig { assignment, is_ready });
    }

    /// Runs the elections until the future is dropped.
    pub(super) async fn run_floating_addresses(&self) {
        let mut configs = self.shared.floating.subscribe();
        let mut elections = Elections::new();

        loop {
            if elections.is_empty() {
                // The sender is a field of `self`, so it cannot be dropped.
                let _ = configs.wait_for(|config| !config.assignment.addresses.is_empty()).await;
            }

            let config = configs.borrow().clone();
            // After a panic, new elections adopt the addresses that are assigned.
            elections = spawn_blocking(move || step(elections, &config)).await.unwrap_or_default();

            let statuses: Vec<_> = elections.iter().filter_map(to_status).collect();
            self.shared.host_network.send_if_modified(|host| {
                let differs = host.floating_addresses != statuses;
                host.floating_addresses = statuses;
                differs
            });
            sleep(STEP_INTERVAL).await;
        }
    }
}

/// Advances the election of each configured address, and releases all others. Blocks.
fn step(mut previous: Elections, config: &FloatingConfig) -> Elections {
    let FloatingConfig { assignment, is_ready } = config;
    let eligibility = match (assignment.eligible, *is_ready) {
        (false, _) => Eligibility::None,
        (true, false) => Eligibility::Keep,
        (true, true) => Eligibility::Acquire,
    };
    let macs = assignment.ineligible_macs.iter().filter_map(|mac| mac.as_slice().try_into().ok());
    let rules = Rules { eligibility, ineligible: macs.collect() };

    let mut elections = Elections::new();
    for address in assignment.addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok()) {
        let mut election =
            previous.remove(&address).unwrap_or_else(|| FloatingAddress::new(address));
        election.step(&rules);
        elections.insert(address, election);
    }

    for (address, removed) in previous {
        if let Err(error) = removed.release() {
            tracing::warn!(%address, %error, "failed to remove floating address");
        }
    }
    elections
}

fn to_status((address, election): (&IpAddr, &FloatingAddress)) -> Option<FloatingAddressStatus> {
    let status = election.status()?;
    Some(FloatingAddressStatus {
        address: address.to_string(),
        mac: status.mac.to_vec(),
        held: status.is_held,
        error: status.error.unwrap_or_default(),
    })
}
