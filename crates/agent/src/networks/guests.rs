//! What guests need of the node's networks: that they are up, and their names in the guests' own resolver.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use swarm_api::NetworkAssignment;
use swarm_dns::Change;

use super::names::zone::{NetworkNames, ZoneUpdate};
use super::{LastApplied, Networks, NetworksError};
use crate::assignment::Assignments;

impl Networks {
    /// Waits until a network is up here, with a guest's address in it.
    pub(crate) async fn enter(&self, id: &str, address: Ipv4Addr) -> Result<(), NetworksError> {
        // The guests' resolver may not have its names.
        self.shared.reapply.notify_one();
        self.shared.standing.ready(&[(id.to_owned(), address)]).await
    }

    /// Gives the guests' resolver the names of a network while there are guests in it: all of them at first, then `update`.
    pub(super) async fn name_for_guests(
        &self,
        set: &Assignments,
        network: &Arc<NetworkAssignment>,
        update: &ZoneUpdate,
        last: &mut LastApplied,
    ) {
        let (id, guests) = (&network.id, &self.shared.guests);
        if !guests.are_in(id) {
            return self.unname_for_guests(id, last).await;
        }
        let Some(resolver) = guests.resolver() else { return };
        let is_new = last.of_guests.insert(id.clone());
        let told = match update {
            _ if is_new => {
                let (_, zone) = NetworkNames::new(set, network, &self.shared.node_id);
                resolver.set_zone(id, zone).await
            }
            ZoneUpdate::Full(zone) => resolver.set_zone(id, zone.clone()).await,
            ZoneUpdate::Change(change) if *change == Change::default() => Ok(()),
            ZoneUpdate::Change(change) => resolver.change_zone(id, change.clone()).await,
        };
        match told {
            Ok(()) => guests.note_names(id, true),
            Err(error) => {
                // Next time it gets all of them.
                last.of_guests.remove(id);
                warn(id, &error);
            }
        }
    }

    /// Takes the names of a network from the guests' resolver.
    pub(super) async fn unname_for_guests(&self, id: &str, last: &mut LastApplied) {
        let guests = &self.shared.guests;
        if !last.of_guests.remove(id) {
            return;
        }
        guests.note_names(id, false);
        if let Some(resolver) = guests.resolver()
            && let Err(error) = resolver.remove_zone(id).await
        {
            warn(id, &error);
        }
    }
}

fn warn(network: &str, error: &io::Error) {
    tracing::warn!(network, %error, "could not update the names of a network for guests");
}

#[cfg(test)]
mod tests {
    use swarm_api::{Backend, EndpointAssignment};

    use super::*;
    use crate::networks::plan::tests::fixture;

    #[test]
    fn a_guest_has_its_names_unless_a_service_has_them() {
        let (mut set, network) = fixture();
        let guest = Backend {
            task_name: "db".into(),
            address: "10.0.1.9".into(),
            names: vec!["db".into(), "web".into(), "c0ffeec0ffee".into()],
            ready: true,
            ..Backend::default()
        };
        let (id, network_id) = (format!("n2/{}", network.id), network.id.clone());
        let backends = vec![guest];
        let endpoint = EndpointAssignment { network_id, backends, ..Default::default() };
        set.endpoints.insert(id, endpoint.into());
        let (_, zone) = NetworkNames::new(&set, &Arc::new(network), "n1");
        let address = "10.0.1.9".parse().unwrap();
        for name in ["db", "c0ffeec0ffee"] {
            assert_eq!(zone.attached(name).unwrap().addresses, [address], "{name}");
        }
        assert!(!zone.addresses("web").unwrap().contains(&address));
        assert_eq!(zone.name_of(address), Some("db"));
    }
}
