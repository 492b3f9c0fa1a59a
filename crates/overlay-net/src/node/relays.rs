//! Published ports on IPv6 addresses. Many applications listen only on IPv4, so such a port is not
//! translated. The caller runs a relay for it, which connects to the same port on the uplink that
//! the rules use for IPv4 clients.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;

use nix::sys::socket::{Backlog, listen};
use tokio::sync::watch;

use super::NodeNet;
use super::port_reservation::{AddressCheck, bind_socket};
use crate::change::Changes;
use crate::error::{Context, NetError, Result};
use crate::port_owner::PortClaim;
use crate::table::Protocol;

/// A published IPv6 port, and the IPv4 address at which the host reaches its containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RelayedPort {
    pub claim: PortClaim,
    pub target: SocketAddrV4,
}

impl NodeNet {
    /// Subscribes to the ports that need a relay.
    pub fn relayed_ports(&self) -> watch::Receiver<BTreeSet<RelayedPort>> {
        self.inner.relays.subscribe()
    }

    /// Returns the socket on which a relay receives its clients, and the host's namespace, in which
    /// it connects to the target.
    ///
    /// If another program has bound the port since it was published, for example after a reboot, the
    /// host rejects the port's traffic until a call succeeds.
    pub async fn open_relay_fds(&self, claim: PortClaim) -> Result<[OwnedFd; 2]> {
        let open = move || -> io::Result<[OwnedFd; 2]> {
            let socket = bind_socket(claim.socket_addr(), claim.protocol, AddressCheck::None)?;
            if claim.protocol == Protocol::Tcp {
                listen(&socket, Backlog::MAXCONN)?;
            }
            Ok([socket, File::open("/proc/thread-self/ns/net")?.into()])
        };
        let opened = self.inner.host.links.ns().run(open).await?;
        let opened = opened.context(|| format!("bind host port {claim}"));

        let mut state = self.inner.state.lock().await;
        let is_changed = if opened.as_ref().is_err_and(NetError::is_address_in_use) {
            state.occupied_relays.insert(claim)
        } else {
            opened.is_ok() && state.occupied_relays.remove(&claim)
        };
        if is_changed {
            self.set_host_rules(&mut state, &mut Changes::default()).await?;
        }
        opened
    }
}
