//! Decides whether this node holds a floating address. Performs no I/O.
//!
//! The holder announces the address every second. If the announcements stop, the other nodes probe
//! for it, and the first whose probes all get no response takes it. A holder keeps the address when
//! another node returns, because every move resets the clients' connections.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::netlink::link::Mac;

/// Interval between the steps of an election, and therefore between probes.
pub const STEP_INTERVAL: Duration = Duration::from_millis(200);

const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a claim after which an announcement counts as missed.
const SILENCE: Duration = Duration::from_millis(1400);
/// Minimum number of probes without a response before the address is taken. Each node adds a random
/// number below [`PROBE_SPREAD`], so that they rarely take it at the same time.
const MIN_PROBES: u8 = 3;
const PROBE_SPREAD: u8 = 4;
/// Time for which a holder waits for a rival to yield. A rival that does not is no node, or its
/// daemon is not running.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for an ineligible rival. It exceeds the lifetime of the rival's address.
const INELIGIBLE_RIVAL_TIMEOUT: Duration = Duration::from_secs(40);
/// Time for which a holder that has become ineligible waits for a successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// This node's right to a floating address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eligibility {
    /// The node must hand the address over.
    None,
    /// The node may keep the address, but not take it.
    Keep,
    Acquire,
}

/// The cluster's input to an election.
#[derive(Clone, Debug)]
pub struct Rules {
    pub eligibility: Eligibility,
    /// The nodes that are replaced even while they respond. A drained node therefore serves the
    /// address until its successor has it.
    pub ineligible: BTreeSet<Mac>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Wait,
    /// Asks whether any machine has the address.
    Probe,
    /// Announces the address, and probes for a duplicate whose daemon is not running.
    Announce,
    Acquire,
    Release,
}

#[derive(Debug)]
pub(super) struct Election {
    mac: Mac,
    required_probes: u8,
    state: State,
}

#[derive(Debug)]
enum State {
    Listening { heard_at: Instant, probes: u8 },
    Holder(Holder),
}

#[derive(Debug, Default)]
struct Holder {
    announced_at: Option<Instant>,
    /// Times of the first and the latest claim of the current rival.
    rivalry: Option<(Instant, Instant)>,
    ineligible_since: Option<Instant>,
}

impl Election {
    /// Creates the election for the interface with address `mac`. `random` is any number.
    pub fn new(mac: Mac, is_holder: bool, random: u8, now: Instant) -> Self {
        let state =
            if is_holder { State::Holder(Holder::default()) } else { State::listening(now) };
        Self { mac, required_probes: MIN_PROBES + random % PROBE_SPREAD, state }
    }

    pub fn is_holder(&self) -> bool {
        matches!(self.state, State::Holder(_))
    }

    /// Forgets the probes that got no response.
    pub fn restart_probing(&mut self, now: Instant) {
        if !self.is_holder() {
            self.state = State::listening(now);
        }
    }

    /// Advances the election. `claimants` are the other machines that have claimed the address
    /// since the last step.
    pub fn step(&mut self, claimants: &BTreeSet<Mac>, rules: &Rules, now: Instant) -> Action {
        let is_claimed = claimants.difference(&rules.ineligible).next().is_some();

        match &mut self.state {
            State::Holder(holder) => {
                let action = holder.step(self.mac, claimants, rules, now);
                if action == Action::Release {
                    self.state = State::listening(now);
                }
                action
            }
            State::Listening { .. } if is_claimed || rules.eligibility != Eligibility::Acquire => {
                self.state = State::listening(now);
                Action::Wait
            }
            State::Listening { heard_at, .. } if now - *heard_at < SILENCE => Action::Wait,
            // Counting probes instead of time keeps a node that was stalled from taking over.
            State::Listening { probes, .. } if *probes < self.required_probes => {
                *probes += 1;
                Action::Probe
            }
            State::Listening { .. } => {
                self.state = State::Holder(Holder::default());
                Action::Acquire
            }
        }
    }
}

impl State {
    fn listening(now: Instant) -> Self {
        Self::Listening { heard_at: now, probes: 0 }
    }
}

impl Holder {
    fn step(&mut self, mac: Mac, rivals: &BTreeSet<Mac>, rules: &Rules, now: Instant) -> Action {
        let best_rival = rivals.difference(&rules.ineligible).next();

        if rules.eligibility == Eligibility::None {
            let waited = now - *self.ineligible_since.get_or_insert(now);
            if best_rival.is_some() || waited >= HANDOVER_TIMEOUT {
                return Action::Release;
            }
        } else {
            self.ineligible_since = None;
        }

        self.rivalry = self.rivalry.filter(|(_, latest)| now - *latest < SILENCE);
        if !rivals.is_empty() {
            let first = self.rivalry.map_or(now, |(first, _)| first);
            self.rivalry = Some((first, now));

            // Of two holders, as after a partition, the one with the lower MAC address stays.
            let timeout =
                if best_rival.is_some() { RIVAL_TIMEOUT } else { INELIGIBLE_RIVAL_TIMEOUT };
            if best_rival.is_some_and(|rival| *rival < mac) || now - first >= timeout {
                return Action::Release;
            }
        }

        // A rival's claim has redirected the neighbors, so it is countered immediately.
        let is_due = self.announced_at.is_none_or(|time| now - time >= ANNOUNCE_INTERVAL);
        if is_due || !rivals.is_empty() {
            self.announced_at = Some(now);
            return Action::Announce;
        }
        Action::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Machines on one link. The index of a machine is its MAC address.
    struct Lan {
        now: Instant,
        machines: Vec<Machine>,
    }

    struct Machine {
        election: Election,
        rules: Rules,
        inbox: BTreeSet<Mac>,
        is_connected: bool,
        is_daemon_running: bool,
    }

    fn mac(index: usize) -> Mac {
        [index as u8; 6]
    }

    impl Lan {
        /// Creates machines that all use the same number of probes, which is the worst case.
        fn new(count: usize, holder: Option<usize>) -> Self {
            let now = Instant::now();
            let machines = (0..count).map(|index| Machine {
                election: Election::new(mac(index), holder == Some(index), PROBE_SPREAD - 1, now),
                rules: Rules { eligibility: Eligibility::Acquire, ineligible: BTreeSet::new() },
                inbox: BTreeSet::new(),
                is_connected: true,
                is_daemon_running: true,
            });
            Self { now, machines: machines.collect() }
        }

        fn holders(&self) -> Vec<usize> {
            let indexes = 0..self.machines.len();
            indexes.filter(|index| self.machines[*index].election.is_holder()).collect()
        }

        /// Steps all machines simultaneously.
        fn step(&mut self) {
            self.now += STEP_INTERVAL;

            let mut announcements = BTreeSet::new();
            let mut probers = Vec::new();
            for (index, machine) in self.machines.iter_mut().enumerate() {
                let inbox = std::mem::take(&mut machine.inbox);
                if !machine.is_daemon_running {
                    continue;
                }
                let action = machine.election.step(&inbox, &machine.rules, self.now);
                if machine.is_connected && matches!(action, Action::Announce | Action::Acquire) {
                    announcements.insert(mac(index));
                }
                if matches!(action, Action::Probe | Action::Announce) {
                    probers.push(index);
                }
            }

            let reachable =
                self.holders().into_iter().filter(|index| self.machines[*index].is_connected);
            let responses: BTreeSet<Mac> = reachable.map(mac).collect();
            for (index, machine) in self.machines.iter_mut().enumerate() {
                if machine.is_connected {
                    machine.inbox.extend(&announcements);
                    machine.inbox.extend(responses.iter().filter(|_| probers.contains(&index)));
                    machine.inbox.remove(&mac(index));
                }
            }
        }

        fn run(&mut self, seconds: u64) {
            let end = self.now + Duration::from_secs(seconds);
            while self.now < end {
                self.step();
            }
        }
    }

    #[test]
    fn simultaneous_candidates_settle_on_one_holder() {
        let mut lan = Lan::new(5, None);
        lan.run(4);
        assert_eq!(lan.holders(), [0]);
    }

    #[test]
    fn holder_keeps_the_address_while_its_daemon_is_down() {
        let mut lan = Lan::new(3, Some(2));
        lan.machines[2].is_daemon_running = false;
        lan.run(20);
        assert_eq!(lan.holders(), [2]);
    }

    #[test]
    fn address_moves_within_three_seconds_and_duplicates_resolve() {
        let mut lan = Lan::new(3, Some(2));
        lan.run(5);
        lan.machines[2].is_connected = false;
        lan.run(3);
        assert!(lan.holders().contains(&0));

        lan.machines[2].is_connected = true;
        lan.run(2);
        assert_eq!(lan.holders(), [0]);
    }

    #[test]
    fn holder_yields_to_a_machine_that_never_yields() {
        let mut lan = Lan::new(2, Some(1));
        lan.machines[1].is_connected = false;
        lan.machines[1].is_daemon_running = false;
        lan.run(5);

        lan.machines[1].is_connected = true;
        lan.run(5);
        assert_eq!(lan.holders(), [1]);
    }

    #[test]
    fn drained_holder_serves_until_its_successor_does() {
        let mut lan = Lan::new(2, Some(0));
        lan.machines[0].rules.eligibility = Eligibility::None;
        lan.machines[1].rules.ineligible.insert(mac(0));
        for _ in 0..20 {
            lan.step();
            assert!(!lan.holders().is_empty());
        }
        assert_eq!(lan.holders(), [1]);
    }

    #[test]
    fn node_that_is_not_ready_does_not_take_the_address() {
        let mut lan = Lan::new(1, None);
        lan.machines[0].rules.eligibility = Eligibility::Keep;
        lan.run(10);
        assert!(lan.holders().is_empty());
    }
}
