//! Floating addresses, which are assigned to one node of a LAN at a time.
//!
//! The nodes elect the holder with ARP or neighbor discovery alone: a node takes the address when
//! nothing responds for it. The holder's kernel responds even while its daemon restarts, and no
//! manager is involved. All calls block, and apply to the calling thread's namespace.
//!
//! - `election`: the decisions, without I/O.
//! - `interface`: the host's interface and the address on it.
//! - `neighbors`: the packets.

mod election;
mod interface;
mod neighbors;

use std::net::IpAddr;
use std::time::{Duration, Instant};

use self::election::{Action, Election};
pub use self::election::{Eligibility, Rules, STEP_INTERVAL};
use self::interface::{Assignment, Interface};
use self::neighbors::NeighborSocket;
use crate::error::{Context, NetError, Result};
use crate::netlink::link::Mac;

/// Interval at which the host's interfaces are read.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which the holder renews the lifetime of the address.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a failure is reported. It exceeds the time until the operation is repeated.
const ERROR_LIFETIME: Duration = Duration::from_secs(10);

/// This node's part in serving one floating address.
#[derive(Debug)]
pub struct FloatingAddress {
    address: IpAddr,
    /// `None` while the host has no interface in the subnet of the address.
    interface: Option<Interface>,
    /// `None` while the interface is unusable.
    participant: Option<Participant>,
    refreshed_at: Option<Instant>,
    /// The last failure and its time.
    error: Option<(String, Instant)>,
}

#[derive(Debug)]
struct Participant {
    socket: NeighborSocket,
    election: Election,
    /// Time at which this daemon last assigned the address.
    renewed_at: Option<Instant>,
}

/// The state of a floating address on a node that has an interface in its subnet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// MAC address of that interface.
    pub mac: Mac,
    pub is_held: bool,
    /// The reason why the node cannot hold the address.
    pub error: Option<String>,
}

impl FloatingAddress {
    /// The first step adopts the address if a previous daemon has left it assigned.
    pub fn new(address: IpAddr) -> Self {
        Self { address, interface: None, participant: None, refreshed_at: None, error: None }
    }

    /// Advances the election. Must be called every [`STEP_INTERVAL`]. A failure is reported by
    /// [`FloatingAddress::status`] and retried.
    pub fn step(&mut self, rules: &Rules) {
        let now = Instant::now();
        self.error.take_if(|(_, failed_at)| now - *failed_at >= ERROR_LIFETIME);

        let mut result = Ok(());
        if self.refreshed_at.is_none_or(|time| now - time >= REFRESH_INTERVAL) {
            self.refreshed_at = Some(now);
            result = self.refresh(now);
        }

        if let Err(error) = result.and(self.advance(rules, now)) {
            let previous = self.error.replace((error.to_string(), now));
            if previous.is_none() {
                tracing::warn!(address = %self.address, %error, "cannot serve floating address");
            }
        }
    }

    /// Returns `None` if the host has no interface in the subnet of the address.
    pub fn status(&self) -> Option<Status> {
        let mac = self.interface.as_ref()?.mac;
        let election = self.participant.as_ref().map(|participant| &participant.election);
        let is_held = election.is_some_and(Election::is_holder);
        let error = self.error.as_ref().map(|(message, _)| message.clone());
        Some(Status { mac, is_held, error })
    }

    /// Removes the address from the host if it is assigned.
    pub fn release(self) -> Result<()> {
        interface::remove_matching(|address| address == self.address)
    }

    /// Reads the interface, and restarts the election unless it agrees with the kernel's state.
    fn refresh(&mut self, now: Instant) -> Result<()> {
        let address = self.address;
        let found = Interface::find(address)?;
        let previous = std::mem::replace(&mut self.interface, found);
        let participant = self.participant.take();

        // A node that has lost its link is replaced. It must not return as a second holder.
        let Some(interface) = self.interface.as_ref().filter(|interface| interface.is_running)
        else {
            return interface::remove_matching(|assigned| assigned == address);
        };
        if interface.assignment == Assignment::Static {
            return Err(NetError::Invalid(format!("{address} is a static address of this host")));
        }

        let is_assigned = interface.assignment == Assignment::Floating;
        let is_same_link =
            previous.is_some_and(|old| (old.index, old.mac) == (interface.index, interface.mac));
        if let Some(participant) = participant
            && is_same_link
            && participant.election.is_holder() == is_assigned
        {
            self.participant = Some(participant);
            return Ok(());
        }

        let socket = NeighborSocket::open(interface, address)
            .context(|| format!("open a socket on {}", interface.name))?;
        let election = Election::new(interface.mac, is_assigned, rand::random(), now);
        self.participant = Some(Participant { socket, election, renewed_at: None });
        Ok(())
    }

    fn advance(&mut self, rules: &Rules, now: Instant) -> Result<()> {
        let address = self.address;
        let Some(interface) = &self.interface else { return Ok(()) };
        let Some(Participant { socket, election, renewed_at }) = &mut self.participant else {
            return Ok(());
        };

        // With two interfaces on one LAN, the host responds to its own probes.
        let mut claimants = socket.receive_claims();
        claimants.retain(|mac| !interface.host_macs.contains(mac));
        let action = election.step(&claimants, rules, now);

        let is_renewal_due = renewed_at.is_none_or(|time| now - time >= RENEW_INTERVAL);
        if election.is_holder() && is_renewal_due {
            interface.assign(address)?;
            *renewed_at = Some(now);
        }

        let sent = match action {
            Action::Wait => Ok(()),
            Action::Probe => socket.probe(),
            Action::Announce => socket.announce().and_then(|()| socket.probe()),
            Action::Acquire => {
                tracing::info!(%address, interface = interface.name, "acquired floating address");
                socket.announce()
            }
            Action::Release => {
                tracing::info!(%address, "released floating address");
                *renewed_at = None;
                return interface::remove_matching(|assigned| assigned == address);
            }
        };

        // A probe that was never sent must not count as one that got no response.
        if sent.is_err() {
            election.restart_probing(now);
        }
        sent.context(|| format!("send on {}", interface.name))
    }
}

/// Removes all floating addresses from the host, when it leaves its cluster.
pub async fn release_all() -> Result<()> {
    tokio::task::spawn_blocking(|| interface::remove_matching(|_| true)).await?
}
