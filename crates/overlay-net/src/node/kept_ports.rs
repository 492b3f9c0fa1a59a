//! The published ports that the host's input rules do not apply to, because they were already open:
//! under a release that ignored those rules, or under Docker before a migration.
//!
//! A port is kept for its publisher, so that it survives restarts of a task, and so that another
//! service does not inherit it.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{NodeNet, State};
use crate::error::Result;
use crate::port_owner::PortClaim;
use crate::record::KEPT_PORTS_FILE;
use crate::table::HostPort;

/// Ports that stay open for one publisher.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum KeptPort {
    /// `publisher` is the service's name for the routing mesh, its ID for a host port, or else the
    /// sandbox's ID.
    Fixed { publisher: String, claim: PortClaim },
    /// A host port of a service that gets another number with each task. The claim has the port 0.
    Dynamic { service_id: String, claim: PortClaim, target: u16 },
    /// All ports of a standalone container, which cannot change.
    Container { sandbox_id: String },
}

/// The containers and tasks of the earlier release. The data plane itself has no record of those that
/// are stopped, and none at all after a reboot.
#[derive(Clone, Debug)]
pub struct EarlierWorkload {
    pub ports: Vec<KeptPort>,
}

/// A port that is published on this node.
struct Publication {
    port: KeptPort,
    /// The other entry that would keep a host port.
    alias: Option<KeptPort>,
    claim: PortClaim,
    is_served: bool,
    has_handover: bool,
}

impl KeptPort {
    /// Returns the entry for a host port that the spec of a service requests.
    pub fn of_service(service_id: &str, port: HostPort) -> Self {
        let claim = port.claim();
        match port.published {
            0 => Self::Dynamic { service_id: service_id.to_owned(), claim, target: port.target },
            _ => Self::Fixed { publisher: service_id.to_owned(), claim },
        }
    }
}

impl EarlierWorkload {
    /// Returns whether the data plane has already recorded what it keeps. Blocking.
    pub fn is_recorded(host_state_dir: &Path) -> bool {
        host_state_dir.join(KEPT_PORTS_FILE).exists()
    }
}

impl NodeNet {
    /// Loads the kept ports. If no daemon has recorded them yet, they are the restored ports and those
    /// of `earlier`. `has_firewall` is false if nothing would close them, and a later firewall then
    /// applies.
    pub(super) async fn restore_kept_ports(
        &self,
        state: &mut State,
        earlier: Option<EarlierWorkload>,
        has_firewall: bool,
    ) -> Result<()> {
        if let Some(kept) = self.inner.records.load_kept_ports().await {
            state.kept_ports = kept;
            return Ok(());
        }

        if has_firewall {
            state.kept_ports = state.publications().map(|published| published.port).collect();
            state.kept_ports.extend(earlier.into_iter().flat_map(|workload| workload.ports));
        }
        self.inner.records.update_kept_ports(&state.kept_ports).await
    }

    /// Keeps the ports that are taken over from Docker.
    pub(super) async fn keep_handover_ports(&self, state: &mut State) -> Result<()> {
        if state.input_rules.is_empty() {
            return Ok(());
        }

        let taken_over = state.publications().filter(|published| published.has_handover);
        let ports: BTreeSet<KeptPort> = taken_over.map(|published| published.port).collect();
        if ports.is_subset(&state.kept_ports) {
            return Ok(());
        }
        state.kept_ports.extend(ports);
        self.inner.records.update_kept_ports(&state.kept_ports).await
    }
}

impl State {
    /// Returns the ports that the host's input rules apply to. An IPv6 port is a socket, which the
    /// firewall protects itself.
    pub(super) fn firewalled_ports(&self) -> Vec<PortClaim> {
        if self.input_rules.is_empty() {
            return Vec::new();
        }

        let is_kept = |published: &Publication| {
            published
                .alias
                .iter()
                .chain([&published.port])
                .any(|port| self.kept_ports.contains(port))
        };
        let new =
            self.publications().filter(|published| published.is_served && !is_kept(published));
        new.map(|published| published.claim).filter(|claim| !claim.is_ipv6()).collect()
    }

    fn publications(&self) -> impl Iterator<Item = Publication> {
        let mesh = self.ingress_ports.iter().map(|port| Publication {
            port: KeptPort::Fixed { publisher: port.service.clone(), claim: port.claim() },
            alias: None,
            claim: port.claim(),
            is_served: self.is_served(port),
            has_handover: port.handover.is_some(),
        });

        let host = self.sandboxes.values().map(|sandbox| &sandbox.record).flat_map(|record| {
            record.ports.iter().map(move |bound| {
                let claim = bound.port.claim();
                let (publisher, alias) = match &record.member {
                    Some(member) => {
                        let dynamic = HostPort { published: 0, ..bound.port };
                        (&member.service_id, KeptPort::of_service(&member.service_id, dynamic))
                    }
                    None => (&record.id, KeptPort::Container { sandbox_id: record.id.clone() }),
                };
                Publication {
                    port: KeptPort::Fixed { publisher: publisher.clone(), claim },
                    alias: Some(alias),
                    claim,
                    is_served: true,
                    has_handover: record.handover.is_some(),
                }
            })
        });
        mesh.chain(host)
    }
}
