//! Decides whether a port of the routing mesh may receive traffic on this node. Performs no I/O.
//!
//! A service is valid for the whole cluster, so one node cannot reject its port as it would reject
//! a container's. Instead, the port *waits* while an earlier owner covers it. If that owner has only
//! some of the addresses, the port is served on the others. A handover overrides this order.

use std::time::{Duration, Instant};

use super::port_reservation::Reservation;
use crate::port_owner::{PortClaim, PortHandover, PortHolder, PortOwner};

/// Time for which a released port is kept for its earlier owner, which may be restarting.
const RESTART_GRACE: Duration = Duration::from_secs(10);
/// The same after a reboot. It exceeds the 90 seconds that systemd gives a unit to start.
const BOOT_GRACE: Duration = Duration::from_secs(120);

/// The event between the recording of a claim and its restoration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    DaemonRestart,
    /// The earlier owners have stopped too, and may start after the daemon.
    Reboot,
}

#[derive(Debug)]
pub(super) struct IngressClaim {
    claim: PortClaim,
    earlier: Vec<EarlierOwner>,
    /// Whether the claim has been reviewed, by this daemon or a previous one.
    is_reviewed: bool,
    handover: Option<PortHandover>,
    /// Keeps other programs from binding an IPv4 port that has no earlier owner.
    pub reservation: Option<Reservation>,
}

#[derive(Debug)]
struct EarlierOwner {
    owner: PortOwner,
    absent_since: Option<Instant>,
    /// Time for which the owner may be absent.
    grace: Duration,
}

impl EarlierOwner {
    fn new(owner: PortOwner) -> Self {
        let grace = if owner.holder.may_return() { RESTART_GRACE } else { Duration::ZERO };
        Self { owner, absent_since: None, grace }
    }
}

impl IngressClaim {
    pub fn new(claim: PortClaim) -> Self {
        Self { claim, earlier: Vec::new(), is_reviewed: false, handover: None, reservation: None }
    }

    /// Restores a claim with the earlier owners that a previous daemon has recorded.
    pub fn restore(claim: PortClaim, owners: Vec<PortOwner>, interruption: Interruption) -> Self {
        let earlier = owners.into_iter().map(|owner| match interruption {
            Interruption::DaemonRestart => EarlierOwner::new(owner),
            Interruption::Reboot => EarlierOwner { grace: BOOT_GRACE, ..EarlierOwner::new(owner) },
        });
        Self { earlier: earlier.collect(), is_reviewed: true, ..Self::new(claim) }
    }

    /// Starts, changes or ends a handover. At its end, a port that it has served stays served, and
    /// any other is a new claim.
    pub fn set_handover(&mut self, handover: Option<PortHandover>) {
        if handover != self.handover {
            let is_reviewed = handover.is_none() && self.is_served();
            *self = Self { handover, is_reviewed, ..Self::new(self.claim) };
        }
    }

    pub fn earlier_owners(&self) -> impl Iterator<Item = &PortOwner> {
        self.earlier.iter().map(|earlier| &earlier.owner)
    }

    /// Returns whether the port receives traffic on at least some addresses.
    pub fn is_served(&self) -> bool {
        if let Some(handover) = self.handover {
            return handover.serves(self.claim);
        }

        // The relay of an IPv6 port has one socket, which cannot exclude addresses.
        let blocks = |owner: &PortOwner| self.claim.is_ipv6() || owner.claim.covers(&self.claim);
        self.is_reviewed && !self.earlier_owners().any(blocks)
    }

    /// Returns whether the claim needs no further review.
    pub fn is_settled(&self) -> bool {
        let is_exclusive = self.reservation.is_some() || self.claim.is_ipv6();
        self.handover.is_some() || (self.is_reviewed && self.earlier.is_empty() && is_exclusive)
    }

    /// Updates the earlier owners. `present` are the current owners that overlap the claim.
    pub fn review(&mut self, present: &[PortOwner], now: Instant) {
        // Whatever appears after the port was first served is a later claim.
        let accepts_owners = !self.is_served();
        self.is_reviewed = true;

        self.earlier.retain_mut(|earlier| {
            if let Some(owner) = present.iter().find(|owner| owner.claim == earlier.owner.claim) {
                *earlier = EarlierOwner::new(owner.clone());
                return true;
            }
            let absence = now - *earlier.absent_since.get_or_insert(now);
            absence < earlier.grace
        });

        for owner in present {
            let is_known = self.earlier_owners().any(|known| known.claim == owner.claim);
            if accepts_owners && !is_known {
                self.earlier.push(EarlierOwner::new(owner.clone()));
            }
        }
    }

    /// Records that the port is bound by a socket that does not listen, and is therefore not
    /// listed. Docker reserves its ports in this way if its userland proxy is disabled.
    pub fn yield_to_unlisted_socket(&mut self) {
        let owner = PortOwner { claim: self.claim, holder: PortHolder::Process(None) };
        self.earlier.push(EarlierOwner::new(owner));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Protocol;

    fn claim(addresses: &str) -> PortClaim {
        PortClaim { protocol: Protocol::Tcp, port: 80, addresses: addresses.parse().unwrap() }
    }

    fn process(addresses: &str) -> PortOwner {
        PortOwner { claim: claim(addresses), holder: PortHolder::Process(Some("nginx".into())) }
    }

    #[test]
    fn port_waits_only_for_an_owner_that_covers_it() {
        for (requested, earlier, is_served) in [
            ("0.0.0.0/0", "0.0.0.0/0", false),
            ("192.0.2.1/32", "0.0.0.0/0", false),
            ("192.0.2.0/24", "0.0.0.0/0", false),
            ("192.0.2.0/24", "192.0.2.1/32", true),
            ("0.0.0.0/0", "127.0.0.53/32", true),
            ("::/0", "::1/128", false),
        ] {
            let mut port = IngressClaim::new(claim(requested));
            port.review(&[process(earlier)], Instant::now());
            assert_eq!(port.is_served(), is_served, "{requested} after {earlier}");
        }
    }

    #[test]
    fn earlier_owner_keeps_its_port_across_a_restart() {
        let start = Instant::now();
        let owner = [process("0.0.0.0/0")];
        let mut port = IngressClaim::new(claim("0.0.0.0/0"));

        for (seconds, present) in
            [(0, &owner[..]), (5, &[]), (10, &owner[..]), (15, &[]), (20, &[])]
        {
            port.review(present, start + Duration::from_secs(seconds));
            assert!(!port.is_served(), "after {seconds} s");
        }
        port.review(&[], start + Duration::from_secs(25));
        assert!(port.is_served());
    }

    #[test]
    fn earlier_owner_has_two_minutes_to_start_after_a_reboot() {
        let start = Instant::now();
        let owners = vec![process("0.0.0.0/0")];
        let mut port = IngressClaim::restore(claim("0.0.0.0/0"), owners, Interruption::Reboot);

        for (seconds, is_served) in [(0, false), (119, false), (120, true)] {
            port.review(&[], start + Duration::from_secs(seconds));
            assert_eq!(port.is_served(), is_served, "after {seconds} s");
        }
    }

    #[test]
    fn handover_ends_without_changing_the_receiver() {
        for (addresses, handover, is_served) in [
            ("0.0.0.0/0", PortHandover::Overriding, true),
            ("0.0.0.0/0", PortHandover::Withheld, false),
            ("::/0", PortHandover::Overriding, false),
        ] {
            let owner = [process(addresses)];
            let mut port = IngressClaim::new(claim(addresses));
            port.review(&owner, Instant::now());

            port.set_handover(Some(handover));
            assert_eq!((port.is_served(), port.is_settled()), (is_served, true));
            assert_eq!(port.earlier_owners().count(), 0);

            port.set_handover(None);
            assert_eq!(port.is_served(), is_served);
            port.review(&owner, Instant::now());
            assert_eq!((port.is_served(), port.is_settled()), (is_served, false));
        }
    }

    #[test]
    fn process_that_binds_while_the_daemon_is_down_is_a_later_claim() {
        let mut port =
            IngressClaim::restore(claim("0.0.0.0/0"), Vec::new(), Interruption::DaemonRestart);
        port.review(&[process("0.0.0.0/0")], Instant::now());
        assert!(port.is_served());
    }
}
