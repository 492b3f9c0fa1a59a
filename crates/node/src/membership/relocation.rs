//! Relocates the node when the host's address changes at runtime. The membership is stopped and
//! resumed at the new address, as on a restart. Containers keep running.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use swarm_ca::Identity;

use crate::address::node::NodeAddresses;
use crate::address::{InterfaceAddr, interface_addrs};
use crate::membership::{Member, Membership};
use crate::state::settings::{RequestedAddresses, Settings};

/// Interval between checks of the host's addresses.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Number of consecutive checks that must agree before the node is relocated. An address can
/// disappear briefly, for example during a DHCP renewal.
const REQUIRED_CHECKS: u32 = 3;

impl Membership {
    /// Monitors the host's addresses until the daemon stops.
    pub async fn watch_host_addresses(&self) {
        let flags = RequestedAddresses::from_args(&self.host.args);
        let mut watcher = AddressWatcher::default();
        loop {
            tokio::select! {
                () = self.host.cancel.cancelled() => return,
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }

            let Some(member) = self.member().await else { continue };
            let saved = member.settings().await;
            let Some(next) = watcher.check(&saved, &flags, &interface_addrs()) else { continue };

            if let Err(error) = self.relocate(&next).await {
                let reason =
                    format!("failed to relocate this node to {}: {error:#}", next.advertise);
                self.host.fatal_error.send_replace(Some(reason));
                return;
            }
        }
    }

    async fn relocate(&self, addresses: &NodeAddresses) -> Result<()> {
        let mut current_member = self.member.lock().await;
        // The node may have left the cluster since the check.
        let Some(member) = current_member.take() else { return Ok(()) };

        tracing::info!(to = %addresses.advertise, "host address changed; relocating node");
        member.stop().await;
        let identity = Identity::clone(&member.identity());
        let mut settings = member.settings().await;

        // Save the addresses before resuming. On a host with several interfaces, autodetection
        // would fail and keep the old address.
        addresses.write_to(&mut settings);
        self.host.state_dir.save_settings(&settings).context("failed to save node addresses")?;
        *current_member = Some(Member::resume(&self.host, identity, settings).await?);
        Ok(())
    }
}

/// Detects a stable change of the host's address.
#[derive(Default)]
struct AddressWatcher {
    /// The node's address and the interface on which it was last observed. An address that was
    /// never on this host is assumed to be forwarded to the host, for example by NAT, and is kept.
    last_seen: Option<InterfaceAddr>,
    /// Candidate addresses and the number of consecutive checks that found them.
    candidate: Option<(NodeAddresses, u32)>,
}

impl AddressWatcher {
    /// Returns the new addresses once enough checks confirm that the old address was replaced.
    fn check(
        &mut self,
        saved: &Settings,
        flags: &RequestedAddresses,
        interfaces: &[InterfaceAddr],
    ) -> Option<NodeAddresses> {
        let advertised = saved.advertise_addr.parse::<SocketAddr>().ok()?.ip();
        // Any check that returns early resets the count.
        let previous = self.candidate.take();

        if let Some(interface) = interfaces.iter().find(|(_, address)| *address == advertised) {
            self.last_seen = Some(interface.clone());
            return None;
        }

        let (interface_name, last_address) = self.last_seen.as_ref()?;
        if *last_address != advertised {
            return None;
        }

        // Only consider the same interface. While its link is down, the addresses of other
        // interfaces are unreachable from other nodes.
        let candidates: Vec<InterfaceAddr> =
            interfaces.iter().filter(|(name, _)| name == interface_name).cloned().collect();
        let next = NodeAddresses::current(saved, flags, &candidates).ok()?;
        if next.matches(saved) {
            return None;
        }

        let count = match previous {
            Some((candidate, count)) if candidate == next => count + 1,
            _ => 1,
        };
        if count >= REQUIRED_CHECKS {
            return Some(next);
        }
        self.candidate = Some((next, count));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::node::refresh_settings;

    #[test]
    fn relocates_after_stable_address_change() {
        let link = |name: &str, address: &str| {
            (name.to_owned(), address.parse::<std::net::IpAddr>().unwrap())
        };
        let bridge = link("docker0", "172.17.0.1");
        let host = |address: &str| match address {
            "" => vec![bridge.clone()],
            address => vec![bridge.clone(), link("eth0", address)],
        };
        let saved = Settings {
            listen_addr: "0.0.0.0:2377".into(),
            advertise_addr: "192.0.2.1:2377".into(),
            data_path_addr: "192.0.2.1".into(),
            data_path_port: 4789,
            managers: Vec::new(),
            requested: RequestedAddresses { listen: "0.0.0.0:2377".into(), ..Default::default() },
            flags: RequestedAddresses::default(),
        };
        let (mut watcher, flags) = (AddressWatcher::default(), RequestedAddresses::default());
        let mut check = |address: &str| watcher.check(&saved, &flags, &host(address));
        let mut poll = |address: &str| (0..REQUIRED_CHECKS).find_map(|_| check(address));
        assert_eq!(poll("198.51.100.1"), None, "address that was never local should be kept");
        assert_eq!(poll("192.0.2.1"), None);
        assert_eq!(poll(""), None, "link down should not relocate the node");
        let next = poll("198.51.100.1").unwrap();
        assert_eq!(next.advertise, "198.51.100.1:2377".parse().unwrap());
        let mut moved = saved.clone();
        next.write_to(&mut moved);
        let resumed = refresh_settings(&moved, &flags, &host("198.51.100.1"));
        assert_eq!(resumed, moved, "new address should be kept despite the other interface");
    }
}
