//! Derives the host namespace rules from the node's networks and published ports, and commits them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::IpNet;

use super::{NodeNet, RelayedPort, State};
use crate::change::Changes;
use crate::error::Result;
use crate::kernel::sysctl::Family;
use crate::link_options::Egress;
use crate::netfilter::conntrack::Flow;
use crate::netfilter::nftables::TableState;
use crate::network::{Host, assign_uplink_ports};
use crate::policy::host::ServedPort;
use crate::port_owner::PortClaim;
use crate::record::{BoundPort, NetworkRecord, SandboxRecord};
use crate::rules::host::{DataPath, HostRules};
use crate::table::{NODE_LOCAL_PREFIX, Protocol};
use crate::tunnel::encrypted_port;
use crate::uplink;

/// Published UDP ports, each paired with an address and port on an uplink.
type UdpPorts = BTreeSet<(u16, (Ipv4Addr, u16))>;

impl NodeNet {
    /// Commits the host rules unless they are up to date.
    pub(super) async fn set_host_rules(
        &self,
        state: &mut State,
        changes: &mut Changes,
    ) -> Result<()> {
        // The fast path bypasses these rules, so it must not keep a peer that they remove.
        self.update_fast_path(state).await;
        self.update_forwarding(state).await?;
        self.keep_handover_ports(state).await?;

        let relays = state.relayed_ports();
        state.occupied_relays.retain(|claim| relays.iter().any(|relay| relay.claim == *claim));

        // A relay must not listen before the rules restrict its clients.
        self.commit_host_rules(state, changes).await?;
        if *self.inner.relays.borrow() != relays {
            self.inner.relays.send_replace(relays);
        }
        Ok(())
    }

    async fn commit_host_rules(&self, state: &mut State, changes: &mut Changes) -> Result<()> {
        let data_path = state.data_path(&self.inner.host);
        let desired = HostRules { data_path, ..state.host_rules() };
        let table_state = state.nftables.check_table().await?;
        let is_committed = state.committed_rules.as_ref() == Some(&desired);
        if is_committed && table_state == TableState::Unchanged {
            return Ok(());
        }

        let old = state.committed_rules.take().unwrap_or_default();
        let (batch, filters) = (desired.replacement_batch(), desired.filter_batch());
        state.nftables.replace(batch, filters, || "set host rules".to_owned()).await?;
        changes.record_rules(table_state);

        if old.ports != desired.ports {
            self.inner.port_owners_changed.notify_one();
        }

        let changed: UdpPorts =
            udp_ports(&old).symmetric_difference(&udp_ports(&desired)).copied().collect();
        state.committed_rules = Some(desired);
        if !changed.is_empty() {
            // An active UDP flow keeps the destination of its first packet, so delete stale flows.
            state.conntrack.delete_ipv4(move |flow| is_stale(flow, &changed)).await?;
        }
        Ok(())
    }
}

fn udp_ports(rules: &HostRules) -> UdpPorts {
    let mut ports = UdpPorts::new();
    for (&(_, protocol, published), &target) in &rules.ports {
        if protocol == Protocol::Udp {
            ports.insert((published, target));
        }
    }
    ports
}

/// Returns whether a flow predates the publication of a UDP port, in which case another program may
/// have translated it, or is forwarded to the port's previous target.
fn is_stale(flow: &Flow, changed: &UdpPorts) -> bool {
    if flow.original.protocol != Protocol::Udp.number() {
        return false;
    }

    // The set is ordered by port, so the lowest and the highest target enclose all entries for the
    // flow's port.
    let published = flow.original.destination_port;
    let first = (published, (Ipv4Addr::UNSPECIFIED, 0));
    let last = (published, (Ipv4Addr::BROADCAST, u16::MAX));

    let is_untranslated = flow.reply.source == flow.original.destination;
    let is_foreign = is_untranslated || !uplink::ADDRESS_RANGE.contains(&flow.reply.source);
    let server = (flow.reply.source, flow.reply.source_port);
    changed.range(first..=last).any(|(_, target)| is_foreign || *target == server)
}

fn gateway_alias(record: &NetworkRecord) -> (Ipv4Addr, Ipv4Addr) {
    (record.gateway, uplink::host_end(record.slot))
}

impl State {
    /// Maps the gateways of node-local networks to the host address that they stand for.
    pub(super) fn gateway_aliases(&self) -> BTreeMap<Ipv4Addr, Ipv4Addr> {
        self.aliased_networks().map(gateway_alias).collect()
    }

    /// Like [`State::gateway_aliases`], but omits the networks that overlap a host route, whose
    /// gateway addresses may belong to other machines.
    fn reachable_gateway_aliases(&self) -> BTreeMap<Ipv4Addr, Ipv4Addr> {
        self.aliased_networks().filter(|record| record.reachable).map(gateway_alias).collect()
    }

    /// Returns the networks whose gateway address stands for the host.
    fn aliased_networks(&self) -> impl Iterator<Item = &NetworkRecord> {
        let records = self.networks.values().map(|network| &network.record);
        records.filter(|record| record.id.starts_with(NODE_LOCAL_PREFIX) && !record.internal)
    }

    /// Returns the data-path configuration, or `None` until the other nodes have been received.
    fn data_path(&self, host: &Host) -> Option<DataPath> {
        let unencrypted = self
            .networks
            .values()
            .map(|network| &network.record)
            .filter(|record| record.vni != 0 && !record.encrypted);
        let endpoint = host.endpoint();
        Some(DataPath {
            address: endpoint.ipv4(),
            nodes: self.peer_addresses.clone()?,
            unconfirmed: self.unconfirmed_addresses(),
            unencrypted_port: endpoint.vxlan_port,
            encrypted_port: encrypted_port(endpoint.vxlan_port),
            unencrypted_vnis: unencrypted.map(|record| record.vni).collect(),
        })
    }

    fn host_rules(&self) -> HostRules {
        let has_networks = !self.networks.is_empty();
        let mut rules = HostRules {
            has_networks,
            has_ipv6_egress: self.forwarded_families().contains(&Family::Ipv6),
            restricted: self.forwarding.restricted(),
            lan_bridges: self.forwarding.lan_bridges(),
            rejected_ipv6_ports: self.occupied_relays.clone(),
            gateways: self.reachable_gateway_aliases(),
            has_host_alias: self.networks.values().any(|network| network.record.has_host_alias),
            ..HostRules::default()
        };

        for record in self.networks.values().map(|network| &network.record) {
            if let Egress::Snat(address) = record.uplink.egress {
                rules.source_addresses.insert(uplink::network_end(record.slot), address);
                rules.source_addresses.insert(uplink::confined_end(record.slot), address);
            }
        }

        let ports = self.served_ports();
        rules.policy = self.host_policy_rules(&ports, rules.has_ipv6_egress);
        self.input_rules.add_checks(&mut rules.policy.ipv4, &self.firewalled_ports());

        for ServedPort { claim, target, .. } in ports {
            if let IpNet::V4(addresses) = claim.addresses {
                rules.ports.insert((addresses, claim.protocol, claim.port), target);
            }
        }
        for claim in self.earlier_claims() {
            if let IpNet::V4(addresses) = claim.addresses
                && addresses.prefix_len() == addresses.max_prefix_len()
            {
                rules.exempt_ports.insert((addresses, claim.protocol, claim.port));
            }
        }

        rules
    }

    fn relayed_ports(&self) -> BTreeSet<RelayedPort> {
        let mut relays = BTreeSet::new();
        for ServedPort { claim, target: (address, port), .. } in self.served_ports() {
            if claim.is_ipv6() {
                relays.insert(RelayedPort { claim, target: SocketAddrV4::new(address, port) });
            }
        }
        relays
    }

    /// Returns the ports that receive traffic.
    pub(super) fn served_ports(&self) -> Vec<ServedPort> {
        let mut ports = Vec::new();

        let ingress = self.networks.values().find(|network| network.record.ingress);
        if let Some(network) = ingress {
            let to = uplink::network_end(network.record.slot);
            for (port, uplink_port) in assign_uplink_ports(&self.ingress_ports) {
                if self.is_served(port) {
                    ports.push(ServedPort {
                        claim: port.claim(),
                        target: (to, uplink_port),
                        is_mesh: true,
                        clients: port.clients.clone(),
                    });
                }
            }
        }

        for sandbox in self.sandboxes.values() {
            for (position, bound) in sandbox.record.ports.iter().enumerate() {
                let Some(served) = self.served_host_port(&sandbox.record, position, bound) else {
                    continue;
                };
                let alias = bound.gateway_alias.map(|alias| ServedPort {
                    claim: PortClaim { addresses: IpNet::V4(alias.into()), ..served.claim },
                    ..served.clone()
                });
                ports.push(served);
                ports.extend(alias);
            }
        }
        ports
    }

    /// Returns `None` if the port is withheld, or if its network no longer exists.
    fn served_host_port(
        &self,
        sandbox: &SandboxRecord,
        position: usize,
        bound: &BoundPort,
    ) -> Option<ServedPort> {
        let network = self.networks.get(&bound.network_id)?;
        let port = &bound.port;
        if sandbox.handover.is_some_and(|handover| !handover.serves(port.claim())) {
            return None;
        }

        let member = sandbox.member.as_ref();
        let allow = member.map_or(&[][..], |member| member.allow_list(position, port));

        Some(ServedPort {
            claim: port.claim(),
            target: (uplink::network_end(network.record.slot), bound.inner),
            is_mesh: false,
            clients: port.protocol.published_clients(
                port.target,
                allow,
                self.policy.policy_of(sandbox),
            ),
        })
    }
}
