//! Where the containers of this host's users and the node's agent meet: in networks of the cluster.

use std::net::Ipv4Addr;

use futures::future::BoxFuture;
use swarm_agent::guests::{GuestError, Guests, Place};
use swarm_api::{Guest as Stored, NetworkAssignment};
use swarm_containers::Containers;
use swarm_containers::cluster::{ClusterNetwork, ClusterNetworks, Guest, JoinError};
use swarm_dns::supervisor::Supervisor;
use tonic::Code;

/// Networks of the cluster for the containers of users.
pub struct Visits(pub Guests);

impl ClusterNetworks for Visits {
    fn join(
        &self,
        guest: Guest,
        names: Supervisor,
    ) -> BoxFuture<'static, Result<(ClusterNetwork, Ipv4Addr), JoinError>> {
        let guests = self.0.clone();
        Box::pin(async move {
            let place = guests.join(stored(guest), names).await.map_err(refusal)?;
            let unreadable = || JoinError::Refused(format!("address {}", place.address));
            known(&place).ok_or_else(unreadable)
        })
    }

    fn leave(&self, container: &str, network: Option<&str>) {
        self.0.leave(container, network);
    }

    fn rename(&self, container: &str, name: &str) {
        self.0.rename(container, name);
    }

    fn is_member(&self) -> bool {
        self.0.is_member()
    }

    fn resume(&self, guests: Vec<Guest>, names: Option<Supervisor>) {
        self.0.resume(guests.into_iter().map(stored).collect(), names);
    }
}

fn stored(guest: Guest) -> Stored {
    Stored {
        container_id: guest.container,
        network_id: guest.network,
        address: guest.address.map(|address| address.to_string()).unwrap_or_default(),
        name: guest.name,
        aliases: guest.aliases,
        ..Stored::default()
    }
}

fn refusal(error: GuestError) -> JoinError {
    match error {
        GuestError::NoCluster | GuestError::Refused { code: Code::NotFound, .. } => {
            JoinError::NotFound
        }
        GuestError::NoAnswer => JoinError::NoAnswer(error.to_string()),
        GuestError::Refused { reason, .. } => JoinError::Refused(reason),
    }
}

/// The network as containers know it, with the address there.
fn known(place: &Place) -> Option<(ClusterNetwork, Ipv4Addr)> {
    let (network, address) = (&place.network, place.address.parse().ok()?);
    let NetworkAssignment { subnet, more_subnets, spec, .. } = &**network;
    let mut subnets = std::iter::once(subnet).chain(more_subnets);
    let found = ClusterNetwork {
        id: network.id.clone(),
        name: network.name.clone(),
        subnet: subnets.find_map(|text| {
            text.parse::<ipnet::Ipv4Net>().ok().filter(|subnet| subnet.contains(&address))
        })?,
        gateway: network.gateway.parse().ok()?,
        subnet6: network.subnet6.parse().ok(),
        gateway6: network.gateway6.parse().ok(),
        is_internal: spec.as_ref().is_some_and(|spec| spec.internal),
    };
    Some((found, address))
}

/// Takes containers out of networks of the cluster that have lost their place there. Never ends.
pub async fn follow_losses(guests: Guests, containers: Containers) {
    loop {
        for (guest, why) in guests.lost().await {
            let Stored { container_id, network_id, name, .. } = guest;
            tracing::warn!(
                container = %name, network = %network_id, why,
                "a container leaves a network of the cluster"
            );
            if let Err(error) = containers.expel(&container_id, &network_id).await {
                tracing::warn!(container = %name, %error, "could not take a container out");
                // It has gone meanwhile.
                guests.leave(&container_id, Some(&network_id));
            }
        }
    }
}
