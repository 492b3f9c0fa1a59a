//! Selects the route to one peer, and detects that there is none. Performs no I/O and does not read
//! the clock.
//!
//! A route works if a probe that was sent on it is answered. Receiving packets is no evidence,
//! because a firewall may drop only one direction. Probes are sent only in a *check*, which traffic
//! requests, so an idle tunnel costs nothing. A check repeats its probe until one is answered, and
//! escalates with the number of rounds: it tries all other routes, accepts a worse one, and finally
//! reports the peer as unreachable. Rounds are counted instead of timed, so a pause of this process
//! is not mistaken for a failure of the peer.
//!
//! Escalation multiplies the work for both nodes and their relays. If overload is what delays the
//! answers, that would sustain it. As in TCP (RFC 6298), rounds therefore wait for the measured
//! round-trip time, and repeated handshakes back off.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Interval between checks while there is traffic.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// Interval between the rounds of a check.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// Intervals between rounds for an unreachable peer, before and after [`SLOW_ROUND`].
const RECOVERY_INTERVAL: Duration = Duration::from_millis(900);
const SLOW_RECOVERY_INTERVAL: Duration = Duration::from_secs(5);
/// Longest time for which a round waits because earlier answers were slow.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);
/// Lifetime of a measured round-trip time. An idle peer's last answer may date from an overload,
/// which must not delay the detection of a later failure.
const ROUND_TRIP_LIFETIME: Duration = Duration::from_secs(10);

/// The round from which all routes are probed.
const SEARCH_ROUND: u32 = 3;
/// The round from which a worse route replaces the current one.
const FAILOVER_ROUND: u32 = 4;
/// The round from which the peer is unreachable. By then, ten probes on the current route are lost.
const UNREACHABLE_ROUND: u32 = 7;
const SLOW_ROUND: u32 = UNREACHABLE_ROUND + 60;

/// Bounds of the wait before a handshake is repeated. boringtun remembers only the last two in
/// either direction, so a slow one needs a long wait. The maximum is WireGuard's `REKEY_TIMEOUT`.
const MIN_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bounds of the interval between attempts to find a better route. The maximum is below the 30 s
/// for which routers keep an unanswered UDP flow, so the attempts of two nodes behind NAT meet.
const MIN_UPGRADE_INTERVAL: Duration = Duration::from_secs(1);
const MAX_UPGRADE_INTERVAL: Duration = Duration::from_secs(16);
/// Number of preferred relays that every search tries. It also tries one of the others.
pub const PREFERRED_RELAYS: usize = 3;
/// Number of probes whose answers are still accepted.
const MAX_PENDING: usize = 128;

/// The next hop towards a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub address: SocketAddr,
    /// Whether `address` belongs to a relay instead of the peer.
    pub is_relayed: bool,
}

impl Route {
    pub fn direct(address: SocketAddr) -> Self {
        Self { address, is_relayed: false }
    }

    pub fn relayed(address: SocketAddr) -> Self {
        Self { address, is_relayed: true }
    }
}

/// The probes to send in one round of a check.
#[derive(Debug, PartialEq, Eq)]
pub struct Round {
    /// The ID and the route of each probe.
    pub probes: Vec<(u32, Route)>,
    /// Whether to start a new session, because there is none or the peer may have lost it.
    pub needs_handshake: bool,
    /// Whether this is the first round that probes all routes.
    pub starts_search: bool,
}

/// A probe whose answer is still accepted.
#[derive(Clone, Copy, Debug)]
struct PendingProbe {
    id: u32,
    route: Route,
    sent_at: Instant,
}

/// The known routes to a peer, and the state of the one in use.
#[derive(Debug)]
pub struct Routes {
    /// The addresses that the managers list for the peer, best first.
    endpoints: Vec<SocketAddr>,
    current: Option<Route>,
    /// Whether a probe on the current route has ever been answered.
    is_confirmed: bool,
    /// Sources of the latest authenticated datagrams that did not arrive on the current route.
    heard_directly: Option<SocketAddr>,
    heard_through: Option<SocketAddr>,

    needs_check: bool,
    /// Number of rounds since the last answer.
    rounds: u32,
    probed_at: Option<Instant>,
    answered_at: Option<Instant>,
    /// The delays of the last two answers, oldest first.
    round_trips: [Duration; 2],
    handshake_at: Option<Instant>,
    /// Number of handshakes since the last answer.
    handshakes: u32,
    upgrade_at: Option<Instant>,
    upgrade_interval: Duration,
    pending: VecDeque<PendingProbe>,
    last_id: u32,
}

impl Routes {
    pub fn new(endpoints: Vec<SocketAddr>) -> Self {
        Self {
            current: endpoints.first().copied().map(Route::direct),
            endpoints,
            is_confirmed: false,
            heard_directly: None,
            heard_through: None,
            needs_check: false,
            rounds: 0,
            probed_at: None,
            answered_at: None,
            round_trips: [Duration::ZERO; 2],
            handshake_at: None,
            handshakes: 0,
            upgrade_at: None,
            upgrade_interval: MIN_UPGRADE_INTERVAL,
            pending: VecDeque::new(),
            last_id: 0,
        }
    }

    /// Replaces the listed addresses. A route that works stays in use until a better one answers.
    pub fn set_endpoints(&mut self, endpoints: &[SocketAddr]) {
        if self.endpoints == endpoints {
            return;
        }

        self.endpoints = endpoints.to_vec();
        if !self.is_confirmed {
            self.current = endpoints.first().copied().map(Route::direct);
        }
        self.handshakes = 0;
        self.restart_upgrades();
        self.recheck();
    }

    /// Returns the route for outgoing packets.
    pub fn current(&self) -> Option<Route> {
        self.current
    }

    pub fn is_unreachable(&self) -> bool {
        self.rounds >= UNREACHABLE_ROUND
    }

    /// Returns whether packets that bypass the tunnel may not arrive. This precedes a failover by
    /// two rounds.
    pub fn doubts_direct_route(&self) -> bool {
        self.rounds > 1 || self.current.is_none_or(|route| route.is_relayed)
    }

    /// Returns whether [`Self::poll`] must be called again soon.
    pub fn is_checking(&self) -> bool {
        self.needs_check || (1..UNREACHABLE_ROUND).contains(&self.rounds)
    }

    /// Returns the peer's address if it can serve as a relay.
    pub fn relay_address(&self) -> Option<SocketAddr> {
        let route = self.current?;
        let works = self.is_confirmed && self.rounds < SEARCH_ROUND;
        (works && !route.is_relayed).then_some(route.address)
    }

    /// Returns the address to which this node forwards, as a relay, the datagrams for the peer.
    pub fn forwarding_address(&self) -> Option<SocketAddr> {
        let route = self.current?;
        if route.is_relayed { self.heard_directly } else { Some(route.address) }
    }

    /// Returns whether the peer has proven that it sends from `address`.
    pub fn sends_from(&self, address: SocketAddr) -> bool {
        let is_current = self.is_confirmed && self.current == Some(Route::direct(address));
        is_current || self.heard_directly == Some(address)
    }

    /// Requests a check. Returns `false` if one was already requested.
    pub fn request_check(&mut self) -> bool {
        !std::mem::replace(&mut self.needs_check, true)
    }

    /// Requests a check, unless the peer has never been in contact. A node without encrypted
    /// networks does not answer, and must not become unreachable for that reason.
    pub fn recheck(&mut self) {
        self.needs_check |= self.is_confirmed || self.rounds > 0;
    }

    /// Records that an authenticated datagram arrived on `route`. Returns whether that is a reason
    /// for a check.
    pub fn record_arrival(&mut self, route: Route) -> bool {
        let is_failing = self.is_failing();
        if self.current == Some(route) {
            return is_failing;
        }

        let heard =
            if route.is_relayed { &mut self.heard_through } else { &mut self.heard_directly };
        let is_new = heard.replace(route.address) != Some(route.address);

        let is_better = self.is_better(route);
        if is_failing {
            // There is nothing to lose by trying the route before it is confirmed.
            self.current = Some(route);
            self.is_confirmed = false;
            self.restart_upgrades();
        } else if is_better {
            self.upgrade_at = None;
        }
        is_new || is_better || is_failing
    }

    /// Records the answer to a probe. Returns whether the route or the reachability has changed.
    pub fn record_answer(&mut self, id: u32, now: Instant) -> bool {
        let index = self.pending.iter().position(|probe| probe.id == id);
        let probe = index.and_then(|index| self.pending.remove(index));
        let Some(PendingProbe { route, sent_at, .. }) = probe else { return false };

        let is_current = self.current == Some(route);
        if !is_current && !self.is_better(route) && !self.is_failing() {
            return false;
        }

        let has_changed = !is_current || !self.is_confirmed || self.is_unreachable();
        if !is_current {
            self.restart_upgrades();
        }
        self.current = Some(route);
        self.is_confirmed = true;
        self.rounds = 0;
        self.handshakes = 0;
        self.answered_at = Some(now);
        self.round_trips = [self.round_trips[1], now.duration_since(sent_at)];
        has_changed
    }

    /// Returns the next round of a check, if it is due. `relays` lists the addresses of the
    /// possible relays, best first.
    pub fn poll(
        &mut self,
        now: Instant,
        has_session: bool,
        relays: &[SocketAddr],
    ) -> Option<Round> {
        let interval = self.interval()?.max(self.expected_round_trip(now));
        if !has_elapsed(self.probed_at, interval, now) {
            return None;
        }
        self.probed_at = Some(now);
        self.needs_check = false;
        self.rounds = self.rounds.saturating_add(1);

        let mut routes = Vec::from_iter(self.current);
        if self.rounds >= SEARCH_ROUND {
            // This includes the current route again, which makes up for a lossy link.
            routes.extend(self.all(relays));
        } else if has_session && has_elapsed(self.upgrade_at, self.upgrade_interval, now) {
            self.upgrade_at = Some(now);
            self.upgrade_interval = (self.upgrade_interval * 2).min(MAX_UPGRADE_INTERVAL);
            routes.extend(self.all(&[]).into_iter().filter(|route| self.is_better(*route)));
        }

        // In the first round without a session, the handshake that traffic started is under way.
        let handshake_round = if has_session { FAILOVER_ROUND } else { 2 };
        let needs_handshake = self.rounds >= handshake_round
            && has_elapsed(self.handshake_at, self.handshake_timeout(), now);
        if needs_handshake {
            self.handshake_at = Some(now);
            self.handshakes = self.handshakes.saturating_add(1);
        }

        let probes = routes.into_iter().map(|route| self.add_probe(route, now)).collect();
        Some(Round { probes, needs_handshake, starts_search: self.rounds == SEARCH_ROUND })
    }

    /// Returns the routes for a handshake. All are tried unless the current one works.
    pub fn for_handshake(&self, relays: &[SocketAddr]) -> Vec<Route> {
        if self.is_confirmed && self.rounds == 0 {
            return Vec::from_iter(self.current);
        }
        self.all(relays)
    }

    /// Returns every route that may lead to the peer, without duplicates.
    fn all(&self, relays: &[SocketAddr]) -> Vec<Route> {
        let (preferred, others) = relays.split_at(relays.len().min(PREFERRED_RELAYS));
        let other = others.get(self.rounds as usize % others.len().max(1));

        let direct = self.endpoints.iter().chain(&self.heard_directly).copied().map(Route::direct);
        let relays = self.heard_through.iter().chain(preferred).chain(other);

        let mut routes = Vec::new();
        for route in direct.chain(self.current).chain(relays.copied().map(Route::relayed)) {
            if !routes.contains(&route) {
                routes.push(route);
            }
        }
        routes
    }

    fn interval(&self) -> Option<Duration> {
        let is_relayed = self.current.is_some_and(|route| route.is_relayed);
        match self.rounds {
            1..UNREACHABLE_ROUND => Some(ROUND_INTERVAL),
            _ if self.needs_check => Some(CHECK_INTERVAL),
            // A node serves as a relay only on a direct route, so look for one even when idle.
            0 if is_relayed && self.upgrade_interval < MAX_UPGRADE_INTERVAL => {
                Some(self.upgrade_interval)
            }
            0 => None,
            UNREACHABLE_ROUND..SLOW_ROUND => Some(RECOVERY_INTERVAL),
            _ => Some(SLOW_RECOVERY_INTERVAL),
        }
    }

    /// Returns the recent round-trip time, or zero if there is none.
    fn expected_round_trip(&self, now: Instant) -> Duration {
        if has_elapsed(self.answered_at, ROUND_TRIP_LIFETIME, now) {
            return Duration::ZERO;
        }

        // One late answer is no evidence of an overload.
        let [previous, last] = self.round_trips;
        previous.min(last).min(MAX_ROUND_TRIP)
    }

    fn handshake_timeout(&self) -> Duration {
        (MIN_HANDSHAKE_TIMEOUT * self.handshakes)
            .clamp(MIN_HANDSHAKE_TIMEOUT, MAX_HANDSHAKE_TIMEOUT)
    }

    fn is_failing(&self) -> bool {
        !self.is_confirmed || self.rounds >= FAILOVER_ROUND
    }

    fn is_better(&self, route: Route) -> bool {
        self.current.is_none_or(|current| self.rank(route) < self.rank(current))
    }

    /// Orders the routes: the listed addresses, any other address of the peer, and then relays.
    fn rank(&self, route: Route) -> usize {
        if route.is_relayed {
            return usize::MAX;
        }
        let position = self.endpoints.iter().position(|address| *address == route.address);
        position.unwrap_or(self.endpoints.len())
    }

    fn restart_upgrades(&mut self) {
        self.upgrade_at = None;
        self.upgrade_interval = MIN_UPGRADE_INTERVAL;
    }

    fn add_probe(&mut self, route: Route, now: Instant) -> (u32, Route) {
        self.last_id = self.last_id.wrapping_add(1);
        if self.pending.len() == MAX_PENDING {
            self.pending.pop_front();
        }
        self.pending.push_back(PendingProbe { id: self.last_id, route, sent_at: now });
        (self.last_id, route)
    }
}

fn has_elapsed(since: Option<Instant>, interval: Duration, now: Instant) -> bool {
    since.is_none_or(|since| now.duration_since(since) >= interval)
}

#[cfg(test)]
mod tests;
