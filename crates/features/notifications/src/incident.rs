//! Decides what to tell a target about the current problems. Pure.
//!
//! A problem is sent once it has lasted, unless another problem that the target selects explains it.
//! It then is an incident of the target, until there is lasting evidence that it has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::time::UnixTime;
use swarm_api::{Incident, Notification, NotificationTarget};
use swarm_problem::list::unexplained;
use swarm_problem::node::NODE_NOT_REPORTING;
use swarm_problem::{CHECK_FAILED, Problem, Severity};
use swarm_raft_store::View;
use tokio::time::Instant;

use crate::finding::{Finding, group, resolution};
use crate::maintenance;

/// Time for which a problem, or its absence, must last. It spans two reports of a node.
pub(crate) const HOLD: Duration = Duration::from_secs(45);
/// The same for a problem that maintenance explains. A host that never returns is still reported.
pub(crate) const MAINTENANCE_HOLD: Duration = Duration::from_secs(30 * 60);
/// Maximum number of fingerprints in a target. Each takes 8 bytes.
const MAX_KNOWN: usize = 10_000;
/// Maximum number of incidents in a target. Further problems are sent, and become incidents later.
const MAX_INCIDENTS: usize = 200;
/// Maximum number of incidents that one node reports about itself, so that it cannot flood a queue.
const MAX_INCIDENTS_PER_NODE: usize = 10;

/// The result of one run of all checks.
pub(crate) struct Scan<'a> {
    pub view: &'a View,
    /// Includes the problems that others explain.
    pub problems: &'a [Problem],
    pub now: UnixTime,
    pub instant: Instant,
}

/// The condition that a timer measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    Present,
    Expected,
    Absent,
}

/// The start of each condition, by the key of its problem. A new leader starts them again.
pub(crate) type Timers = BTreeMap<(u64, Condition), Instant>;

/// The new state of a target.
#[derive(Default)]
pub(crate) struct Decision {
    pub known: BTreeSet<u64>,
    pub incidents: Vec<Incident>,
    pub notifications: Vec<Notification>,
    /// The conditions that have held in this scan.
    pub timers: Timers,
}

/// Compares the target with a scan. `timers` are those of its previous decision.
pub(crate) fn decide(target: &NotificationTarget, scan: &Scan<'_>, timers: &Timers) -> Decision {
    let selected: Vec<Problem> =
        scan.problems.iter().filter(|problem| selects(target, problem)).cloned().collect();
    let visible = unexplained(selected.clone());
    let findings: Vec<Finding<'_>> = selected.iter().map(Finding::new).collect();

    let mut known = BTreeSet::from_iter(target.known_events.iter().copied());
    // The problems of a failed check have not ended, and must not be sent again later.
    if !has_failed_check(scan, "") {
        let current: BTreeSet<u64> = findings.iter().map(|finding| finding.fingerprint).collect();
        known.retain(|fingerprint| current.contains(fingerprint));
    }

    let lasting = findings.iter().filter(|finding| !finding.is_event());
    let mut comparison = Comparison {
        scan,
        previous_timers: timers,
        lasting: lasting.map(|finding| finding.key).collect(),
        announced_objects: BTreeSet::new(),
        decision: Decision { known, incidents: target.incidents.clone(), ..Decision::default() },
    };
    for problem in &visible {
        comparison.observe(&Finding::new(problem));
    }
    comparison.resolve();

    // An event that something else has explained is not sent when that explanation ends.
    let mut decision = comparison.decision;
    for event in findings.iter().filter(|finding| finding.is_event()) {
        if decision.known.len() < MAX_KNOWN {
            decision.known.insert(event.fingerprint);
        }
    }
    decision
}

fn selects(target: &NotificationTarget, problem: &Problem) -> bool {
    let is_notified = match problem.severity() {
        Severity::Note => false,
        Severity::Event => problem.node_id.is_empty(),
        Severity::Error | Severity::Warning | Severity::Unknown => true,
    };
    let is_in_group = group(problem).is_some_and(|group| target.events().any(|own| own == group));

    // The report that a target is failing would reach it only afterward.
    is_notified && (target.events.is_empty() || is_in_group) && problem.object_id() != target.id
}

/// Returns whether a check of the node, or for an empty ID of the cluster, has no result.
fn has_failed_check(scan: &Scan<'_>, node_id: &str) -> bool {
    scan.problems.iter().any(|problem| {
        let is_silent = problem.code == NODE_NOT_REPORTING.code && problem.node_id.is_empty();
        (problem.code == CHECK_FAILED.code && problem.node_id == node_id)
            || (is_silent && problem.object_id() == node_id)
    })
}

struct Comparison<'a> {
    scan: &'a Scan<'a>,
    previous_timers: &'a Timers,
    /// The keys of all current problems that are no events, including the explained ones.
    lasting: BTreeSet<u64>,
    /// The objects about which this scan sends a problem.
    announced_objects: BTreeSet<u64>,
    decision: Decision,
}

impl Comparison<'_> {
    /// Handles a problem that no other explains.
    fn observe(&mut self, finding: &Finding<'_>) {
        let is_known = self.decision.known.contains(&finding.fingerprint);
        let incidents = &self.decision.incidents;

        if let Some(index) = incidents.iter().position(|incident| incident.key == finding.key) {
            if !is_known {
                self.continue_incident(index, finding);
            }
        } else if is_known {
            // The incidents were full, or a leader of version 0.1 has sent the problem.
            if !finding.is_event() {
                self.open(finding);
            }
        } else if self.is_due(finding) && self.has_capacity_for(finding) {
            self.send(finding);
            self.open(finding);
        }
    }

    fn continue_incident(&mut self, index: usize, finding: &Finding<'_>) {
        if finding.differs_from(&self.decision.incidents[index]) {
            if !self.is_due(finding) || !self.has_capacity_for(finding) {
                return;
            }
            self.send(finding);
        }

        if finding.is_occurrence() {
            self.decision.incidents[index].occurrence.clone_from(&finding.problem.occurrence);
        }
        if self.decision.known.len() < MAX_KNOWN {
            self.decision.known.insert(finding.fingerprint);
        }
    }

    fn is_due(&mut self, finding: &Finding<'_>) -> bool {
        if maintenance::explains(self.scan.view, finding.problem, self.scan.now) {
            return self.elapsed(finding.key, Condition::Expected) >= MAINTENANCE_HOLD;
        }
        finding.is_occurrence() || self.elapsed(finding.key, Condition::Present) >= HOLD
    }

    /// Returns whether the target can remember one more problem of this reporter.
    fn has_capacity_for(&self, finding: &Finding<'_>) -> bool {
        let Decision { known, incidents, .. } = &self.decision;
        let node_id = &finding.problem.node_id;
        if node_id.is_empty() {
            return known.len() < MAX_KNOWN;
        }

        let of_node = incidents.iter().filter(|incident| incident.node_id == *node_id);
        known.len() < MAX_KNOWN
            && incidents.len() < MAX_INCIDENTS
            && of_node.count() < MAX_INCIDENTS_PER_NODE
    }

    fn send(&mut self, finding: &Finding<'_>) {
        self.decision.notifications.push(finding.notification(self.scan.view));
        self.decision.known.insert(finding.fingerprint);
        self.announced_objects.insert(finding.object_key);
    }

    /// Starts an incident. An event starts one only for a problem that lasts, as a failed deployment
    /// does for its crash loop.
    fn open(&mut self, finding: &Finding<'_>) {
        if self.lasting.contains(&finding.key) && self.decision.incidents.len() < MAX_INCIDENTS {
            self.decision.incidents.push(finding.incident(self.scan.view));
        }
    }

    /// Ends the incidents whose problem has been absent for long enough.
    fn resolve(&mut self) {
        for incident in std::mem::take(&mut self.decision.incidents) {
            let is_absent = !self.lasting.contains(&incident.key)
                && !has_failed_check(self.scan, &incident.node_id);
            if !is_absent || self.elapsed(incident.key, Condition::Absent) < HOLD {
                self.decision.incidents.push(incident);
            } else if !self.announced_objects.contains(&incident.object_key) {
                // Otherwise, it has turned into another problem, as a low disk does into a full one.
                self.decision.notifications.extend(resolution(self.scan.view, incident));
            }
        }
    }

    /// Records that a condition holds, and returns for how long it has.
    fn elapsed(&mut self, key: u64, condition: Condition) -> Duration {
        let now = self.scan.instant;
        let since = self.previous_timers.get(&(key, condition)).copied().unwrap_or(now);
        self.decision.timers.insert((key, condition), since);
        now.duration_since(since)
    }
}
