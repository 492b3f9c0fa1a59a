//! Examines the networks, here and on every other node. Each finding says what is wrong, how, and what to do.
//!
//! If something is wrong it is examined twice, because much is wrong for a moment only while tasks come and go.
//!
//! - `containers`: names, virtual addresses and tasks, as seen from containers.
//! - `ports`: published ports, as seen from the hosts.
//! - `paths`: packets between the nodes. [`path_monitor`] sends them.

mod containers;
pub mod path_monitor;
mod paths;
mod ports;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use prost::Message;
use swarm_api::disk_room::Level;
use swarm_api::peer_client::PeerClient;
use swarm_api::time::timestamp;
use swarm_api::{
    DiagnoseNodeRequest, DiagnoseResponse, DiskRoom, Finding, NodeDiagnosis, PeerAssignment,
};
use swarm_ca::Credentials;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::assignment::Assignments;
use crate::describe::NodeFacts;
use crate::doctor::path_monitor::PathMonitor;
use crate::networks::Networks;
use crate::session_state::SessionState;
use crate::tasks::report::{ReportProblems, Reports};

/// Pause before the second examination. A change reaches every node within this time.
const RECHECK: Duration = Duration::from_millis(700);
/// Longest wait for another node's answer. A node where something is wrong examines itself twice, which takes up to five seconds.
const NODE_TIMEOUT: Duration = Duration::from_secs(12);
/// A node whose statuses do not arrive for longer than this has a problem. A change of the leader takes less.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
/// Largest difference between clocks that is not a finding. With more, logs and certificates are hard to follow.
const SKEW_MAX: Duration = Duration::from_secs(2);

/// Examines this node and the others. Clones share everything.
#[derive(Clone)]
pub struct Doctor {
    pub(crate) credentials: Credentials,
    pub(crate) networks: Networks,
    pub(crate) paths: PathMonitor,
    pub(crate) facts: Arc<NodeFacts>,
    pub(crate) assignments: watch::Receiver<Option<Arc<Assignments>>>,
    pub(crate) session: watch::Receiver<SessionState>,
    pub(crate) disk: watch::Receiver<DiskRoom>,
    pub(crate) reports: Reports,
}

/// What an examination has found.
#[derive(Debug, Default)]
struct Findings {
    problems: Vec<Finding>,
    /// How many things of each kind were examined.
    examined: BTreeMap<String, u64>,
}

impl Findings {
    fn add(
        &mut self,
        subject: impl Into<String>,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.problems.push(finding(subject, problem, remedy));
    }

    fn count(&mut self, kind: &str) {
        *self.examined.entry(kind.to_owned()).or_default() += 1;
    }

    fn join(&mut self, other: Self) {
        self.problems.extend(other.problems);
        for (kind, count) in other.examined {
            *self.examined.entry(kind).or_default() += count;
        }
    }
}

fn finding(
    subject: impl Into<String>,
    problem: impl Into<String>,
    remedy: impl Into<String>,
) -> Finding {
    Finding { subject: subject.into(), problem: problem.into(), remedy: remedy.into() }
}

impl Doctor {
    /// Examines this node, and has the others examine themselves.
    pub async fn examine_all(&self) -> DiagnoseResponse {
        let mut response = self.ask_all().await;
        if !response.findings.is_empty() {
            sleep(RECHECK).await;
            response = self.ask_all().await;
        }
        if self.session.borrow().connection.is_none() {
            response.findings.push(finding(
                "managers",
                "none of them answers this node",
                "see that more than half of them run and can be reached on their ports",
            ));
            let why = "whether what the nodes know is still true: no manager answers";
            response.unchecked.push(why.into());
        }
        response
    }

    async fn ask_all(&self) -> DiagnoseResponse {
        let set = self.set();
        let peers = set.peers.values();
        let (own, others) = tokio::join!(self.examine(), join_all(peers.map(|p| self.ask(p))));
        let mut response = DiagnoseResponse::default();
        for (peer, answer) in set.peers.values().zip(others) {
            match answer {
                Ok((diagnosis, skew)) => {
                    response.findings.extend(skewed(peer, skew));
                    response.findings.extend(disagreement(&set, &own, &diagnosis));
                    response.nodes.push(diagnosis);
                }
                Err(problem) => {
                    response.findings.push(problem);
                    response.unchecked.push(format!("anything on node {}", peer.hostname));
                }
            }
        }
        response.nodes.insert(0, own);
        response
    }

    /// Examines this node alone.
    pub async fn examine(&self) -> NodeDiagnosis {
        let mut found = self.look().await;
        if !found.problems.is_empty() {
            sleep(RECHECK).await;
            found = self.look().await;
        }
        let set = self.set();
        NodeDiagnosis {
            node_id: self.credentials.identity().node_id.clone(),
            hostname: self.facts.hostname(),
            clock: Some(timestamp(SystemTime::now())),
            findings: found.problems,
            tried: found.examined.into_iter().collect(),
            repairs: self.networks.repairs().counts().into_iter().collect(),
            knowledge: set.networks.keys().map(|id| (id.clone(), knowledge(&set, id))).collect(),
        }
    }

    async fn look(&self) -> Findings {
        let set = self.set();
        let mut found = Findings::default();
        for (name, problem) in self.networks.inspect(&set).await {
            found.add(name, problem, "see the log of swarmd on this node");
        }
        for conflict in self.networks.conflicts(&set).await {
            found.add(conflict.subject(), conflict.to_string(), conflict.remedy());
        }
        found.problems.extend(unreported(&self.reports.problems(), &set, Instant::now()));
        set.networks.keys().for_each(|_| found.count("networks"));
        found.problems.extend(lack_of_room(&self.disk.borrow()));
        let own = self.credentials.identity().node_id.clone();
        let (inside, ports, ways) = tokio::join!(
            containers::look(&self.networks, &set),
            ports::look(&set, &own, &self.facts.data_path_addr),
            paths::look(&self.paths, &set)
        );
        [inside, ports, ways].into_iter().for_each(|more| found.join(more));
        found
    }

    /// Returns what another node finds, and the difference between its clock and this one's.
    async fn ask(&self, peer: &PeerAssignment) -> Result<(NodeDiagnosis, Duration), Finding> {
        let (name, addr) = (format!("node {}", peer.hostname), &peer.listen_addr);
        let remedy = format!("see that swarmd runs there and that TCP {addr} can be reached");
        if !peer.ready {
            return Err(finding(name, "the managers do not hear it", remedy));
        }
        let failed = |why: String| finding(name.clone(), why, remedy.clone());
        let channel = self.credentials.peer_channel(addr, &peer.id);
        let mut client = PeerClient::new(channel.map_err(|error| failed(error.to_string()))?);
        let sent = SystemTime::now();
        let answer = timeout(NODE_TIMEOUT, client.diagnose_node(DiagnoseNodeRequest {})).await;
        let answer = answer.map_err(|_| failed(format!("no answer within {NODE_TIMEOUT:?}")))?;
        let diagnosis = answer.map_err(|status| failed(status.message().to_owned()))?.into_inner();
        // The TLS connection identifies the peer. Its response could name any node.
        let (node_id, hostname) = (peer.id.clone(), peer.hostname.clone());
        let diagnosis = NodeDiagnosis { node_id, hostname, ..diagnosis };
        let clock = diagnosis.clock.and_then(|clock| clock.try_into().ok()).unwrap_or(sent);
        Ok((diagnosis, distance(clock, sent, SystemTime::now())))
    }

    fn set(&self) -> Arc<Assignments> {
        self.assignments.borrow().clone().unwrap_or_default()
    }
}

fn lack_of_room(disk: &DiskRoom) -> Option<Finding> {
    let stopped = match disk.level() {
        Level::Ample => return None,
        Level::Low => "",
        Level::Short => "; no images and no logs of containers are taken in any more",
        Level::Full => "; nothing new is taken in any more",
    };
    let remedy = "make room there: 'swarmctl image rm', or what others have written to this disk";
    Some(finding("disk", format!("{}{stopped}", disk.left), remedy))
}

/// Problems with the statuses that this node sends to the managers.
fn unreported(problems: &ReportProblems, set: &Assignments, now: Instant) -> Vec<Finding> {
    let mut found = Vec::new();
    if let Some((since, reason)) = &problems.failing
        && now.duration_since(*since) > REPORT_TIMEOUT
    {
        let silent = now.duration_since(*since).as_secs();
        found.push(finding(
            "states of tasks",
            format!("the managers have taken none from this node for {silent} s: {reason}"),
            "see the log of swarmd on this node",
        ));
    }
    let refused = problems.refused.iter().filter(|(id, _)| set.tasks.contains_key(*id));
    found.extend(refused.map(|(id, reason)| {
        let problem = format!("the managers refused its newest state: {reason}");
        finding(format!("task {id}"), problem, "remove its service, or deploy it anew")
    }));
    found
}

/// The distance of `clock` from the time between `from` and `to`.
fn distance(clock: SystemTime, from: SystemTime, to: SystemTime) -> Duration {
    let late = clock.duration_since(to).unwrap_or_default();
    late.max(from.duration_since(clock).unwrap_or_default())
}

fn skewed(peer: &PeerAssignment, skew: Duration) -> Option<Finding> {
    let subject = format!("clock of node {}", peer.hostname);
    let problem = format!("{:.1} s from this node's", skew.as_secs_f64());
    (skew > SKEW_MAX)
        .then(|| finding(subject, problem, "have both set theirs by the same time server"))
}

/// Finds networks of which two nodes know different endpoints.
fn disagreement(set: &Assignments, own: &NodeDiagnosis, other: &NodeDiagnosis) -> Vec<Finding> {
    let differs = |id: &&String| {
        other.knowledge.get(*id).is_some_and(|theirs| own.knowledge.get(*id) != Some(theirs))
    };
    let subject = |id: &String| {
        let name = set.networks.get(id).map_or(id, |network| &network.name);
        format!("network {name}")
    };
    let tell = |id: &String| {
        let problem = format!("{} and {} do not know the same of it", own.hostname, other.hostname);
        finding(subject(id), problem, "see which of them reaches no manager: swarmctl node ls")
    };
    own.knowledge.keys().filter(differs).map(tell).collect()
}

/// A digest of the endpoints on a network, as this node knows them.
fn knowledge(set: &Assignments, network_id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    for endpoint in set.endpoints_on(network_id) {
        endpoint.encode_to_vec().hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_by_what_the_call_does_not_explain() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(distance(at(11), at(10), at(12)), Duration::ZERO);
        assert_eq!(distance(at(17), at(10), at(12)), Duration::from_secs(5));
        assert_eq!(distance(at(7), at(10), at(12)), Duration::from_secs(3));
        let peer = PeerAssignment { hostname: "w1".into(), ..PeerAssignment::default() };
        assert!(skewed(&peer, Duration::from_secs(1)).is_none());
        assert_eq!(
            skewed(&peer, Duration::from_secs(5)).unwrap().problem,
            "5.0 s from this node's"
        );
    }

    #[test]
    fn a_disk_without_room_is_a_finding_that_says_what_has_stopped() {
        let disk =
            |level: Level| DiskRoom { level: level.into(), left: "120 MB left on /x".into() };
        assert!(lack_of_room(&disk(Level::Ample)).is_none());
        assert_eq!(lack_of_room(&disk(Level::Low)).unwrap().problem, "120 MB left on /x");
        let short = lack_of_room(&disk(Level::Short)).unwrap().problem;
        assert!(short.starts_with("120 MB left on /x; no images"), "{short}");
    }

    #[test]
    fn a_node_whose_reports_do_not_arrive_is_not_well() {
        let (begun, mut set) = (Instant::now(), Assignments::default());
        let mut problems =
            ReportProblems { failing: Some((begun, "no".into())), ..Default::default() };
        assert!(unreported(&problems, &set, begun + REPORT_TIMEOUT).is_empty());
        let found = unreported(&problems, &set, begun + Duration::from_secs(40));
        assert_eq!(found[0].problem, "the managers have taken none from this node for 40 s: no");
        problems = ReportProblems::default();
        problems.refused.insert("t1".into(), "too large".into());
        assert!(unreported(&problems, &set, begun).is_empty(), "the task is gone");
        set.tasks.insert("t1".into(), Arc::default());
        assert_eq!(unreported(&problems, &set, begun)[0].subject, "task t1");
    }

    #[test]
    fn nodes_are_compared_by_the_networks_that_both_have() {
        let node = |hostname: &str, knowledge: &[(&str, u64)]| NodeDiagnosis {
            hostname: hostname.into(),
            knowledge: knowledge.iter().map(|(id, digest)| ((*id).into(), *digest)).collect(),
            ..NodeDiagnosis::default()
        };
        let (a, b) =
            (node("a", &[("n1", 1), ("n2", 2), ("n3", 3)]), node("b", &[("n1", 1), ("n2", 9)]));
        let told = disagreement(&Assignments::default(), &a, &b);
        assert_eq!(told.len(), 1);
        assert_eq!(
            (told[0].subject.as_str(), told[0].problem.as_str()),
            ("network n2", "a and b do not know the same of it")
        );
    }
}
