//! Network diagnostics for this node and its peers. Each finding has a subject, a problem description and a suggested fix.
//!
//! Failed checks are run a second time, because many problems are transient while tasks start and stop.
//!
//! - `containers`: DNS names, virtual IPs and task addresses, checked from inside containers.
//! - `http_proxy`: the ports and the configuration of the HTTP proxy.
//! - `ports`: published ports, checked from the hosts.
//! - `routes`: the container ports of HTTP routes.
//! - `paths`: connectivity between nodes, probed by [`path_monitor`].
//! - `summary`: abbreviated lists of nodes.

mod containers;
mod http_proxy;
pub mod path_monitor;
mod paths;
mod ports;
mod routes;
mod summary;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::future::BoxFuture;
use prost::Message;
use swarm_api::disk_pressure::Level;
use swarm_api::peer_client::PeerClient;
use swarm_api::time::timestamp;
use swarm_api::{
    DiagnoseNodeRequest, DiagnoseResponse, DiskPressure, Finding, NodeDiagnosis, PeerAssignment,
};
use swarm_ca::Credentials;
use swarm_engine::plugin::PluginError;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::assignment::Assignments;
use crate::describe::NodeInfo;
use crate::doctor::path_monitor::PathMonitor;
use crate::http_proxy::HttpProxy;
use crate::networks::Networks;
use crate::session_state::SessionState;
use crate::tasks::status_queue::{DeliveryProblems, StatusQueue};

/// Delay before failed checks are repeated. Long enough for a change to reach every node.
const RECHECK_DELAY: Duration = Duration::from_millis(700);
/// Timeout for a peer's response. An unhealthy node runs its checks twice, and a slow network extends its probes. An
/// unreachable node is detected earlier, by the timeouts of the connection.
const PEER_TIMEOUT: Duration = Duration::from_secs(45);
/// Number of peers that run their checks concurrently, because each one probes all other nodes.
const MIN_CONCURRENT_PEERS: usize = 12;
/// In a large cluster, the concurrency is raised so that the peers form at most this many groups.
const MAX_PEER_GROUPS: usize = 4;
/// Duration after which failing status reports are flagged. Longer than a leader election.
const STATUS_FAILURE_THRESHOLD: Duration = Duration::from_secs(15);
/// Maximum tolerated clock skew. Larger values complicate log correlation and certificate validation.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(2);

/// Runs diagnostics on this node and its peers. Clones share the same state.
#[derive(Clone)]
pub struct Doctor {
    pub(crate) credentials: Credentials,
    pub(crate) networks: Networks,
    pub(crate) http_proxy: HttpProxy,
    pub(crate) path_monitor: PathMonitor,
    pub(crate) node_info: Arc<NodeInfo>,
    pub(crate) assignments: watch::Receiver<Option<Arc<Assignments>>>,
    pub(crate) session: watch::Receiver<SessionState>,
    pub(crate) disk_pressure: watch::Receiver<DiskPressure>,
    pub(crate) status_queue: StatusQueue,
    pub(crate) manager_check: Arc<OnceLock<ManagerCheck>>,
}

/// Callback that returns the problems known to this node's manager, if it has one.
pub type ManagerCheck = Box<dyn Fn() -> BoxFuture<'static, Vec<Finding>> + Send + Sync>;

/// A peer's diagnosis with its clock skew, or the reason why there is none.
type PeerResult = Result<(NodeDiagnosis, Duration), Finding>;

/// Results of a diagnostic run.
#[derive(Debug, Default)]
struct Findings {
    problems: Vec<Finding>,
    /// Number of checks performed, by kind.
    check_counts: BTreeMap<String, u64>,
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

    fn count_check(&mut self, kind: &str) {
        *self.check_counts.entry(kind.to_owned()).or_default() += 1;
    }

    fn merge(&mut self, other: Self) {
        self.problems.extend(other.problems);
        for (kind, count) in other.check_counts {
            *self.check_counts.entry(kind).or_default() += count;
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
    /// Adds the result of `check` to this node's diagnosis, where workers can read it. Only the first call has an effect.
    pub fn set_manager_check(&self, check: ManagerCheck) {
        self.manager_check.get_or_init(|| check);
    }

    /// Runs diagnostics on this node and requests diagnostics from all peers.
    pub async fn diagnose_cluster(&self) -> DiagnoseResponse {
        let assignments = self.current_assignments();
        let peers = assignments.peers.values().cloned().collect();
        let (mut local, mut results) = tokio::join!(self.diagnose(), self.diagnose_peers(peers));
        let has_findings = |(peer, result): &&(Arc<PeerAssignment>, PeerResult)| {
            !compare_peer(&assignments, &local, peer, result).is_empty()
        };
        let suspects: Vec<String> =
            results.values().filter(has_findings).map(|(peer, _)| peer.id.clone()).collect();
        if !suspects.is_empty() {
            sleep(RECHECK_DELAY).await;
            let current = self.current_assignments();
            results.retain(|id, _| !suspects.contains(id));
            let peers = suspects.iter().filter_map(|id| current.peers.get(id).cloned()).collect();
            let rechecked = self.diagnose_peers(peers).await;
            local.network_digests = network_digests(&self.current_assignments());
            results.extend(rechecked);
        }
        let mut response = DiagnoseResponse::default();
        for (id, (peer, result)) in results {
            if suspects.contains(&id) {
                response.findings.extend(compare_peer(&assignments, &local, &peer, &result));
            }
            match result {
                Ok((diagnosis, _)) => response.nodes.push(diagnosis),
                Err(_) => {
                    response.skipped_checks.push(format!("all checks on node {}", peer.hostname));
                }
            }
        }
        response.nodes.insert(0, local);
        if self.session.borrow().connection.is_none() {
            response.findings.push(finding(
                "managers",
                "no manager is reachable from this node",
                "check that a majority of the managers are running and that their ports are \
                 reachable",
            ));
            let reason =
                "whether the state cached on the nodes is current: no manager is reachable";
            response.skipped_checks.push(reason.into());
        }
        response
    }

    /// Requests the diagnoses of `peers`, a few at a time. Returns them by node ID.
    async fn diagnose_peers(
        &self,
        peers: Vec<Arc<PeerAssignment>>,
    ) -> BTreeMap<String, (Arc<PeerAssignment>, PeerResult)> {
        let concurrency = peers.len().div_ceil(MAX_PEER_GROUPS).max(MIN_CONCURRENT_PEERS);
        let mut requests = Vec::new();
        for peer in peers {
            let doctor = self.clone();
            requests.push(async move {
                let result = doctor.diagnose_peer(&peer).await;
                (peer.id.clone(), (peer, result))
            });
        }
        futures::stream::iter(requests).buffer_unordered(concurrency).collect().await
    }

    /// Runs diagnostics on this node only.
    pub async fn diagnose(&self) -> NodeDiagnosis {
        let mut findings = self.run_checks().await;
        if !findings.problems.is_empty() {
            sleep(RECHECK_DELAY).await;
            findings = self.run_checks().await;
        }
        if let Some(check) = self.manager_check.get() {
            findings.problems.extend(check().await);
        }
        let assignments = self.current_assignments();
        NodeDiagnosis {
            node_id: self.credentials.identity().node_id.clone(),
            hostname: self.node_info.hostname(),
            clock: Some(timestamp(SystemTime::now())),
            findings: findings.problems,
            checks: findings.check_counts.into_iter().collect(),
            repairs: self.networks.sandboxes().repair_counts().into_iter().collect(),
            network_digests: network_digests(&assignments),
        }
    }

    async fn run_checks(&self) -> Findings {
        let assignments = self.current_assignments();
        let mut findings = Findings::default();
        for (name, problem) in self.networks.repair_and_list_problems(&assignments).await {
            findings.add(name, problem, "check the swarmd log on this node");
        }
        for conflict in self.networks.conflicts(&assignments).await {
            findings.add(conflict.subject(), conflict.to_string(), conflict.suggested_fix());
        }
        findings.problems.extend(check_status_reports(
            &self.status_queue.problems(),
            &assignments,
            Instant::now(),
        ));
        assignments.networks.keys().for_each(|_| findings.count_check("networks"));
        findings.problems.extend(check_disk_pressure(&self.disk_pressure.borrow()));
        findings.merge(http_proxy::check(&self.http_proxy.state().borrow().report, &assignments));
        let node_id = self.credentials.identity().node_id.clone();
        // The paths come first, because the tasks behind a broken path are not checked.
        let overlays = async {
            let mut findings = paths::check(&self.path_monitor, &assignments).await;
            findings
                .merge(containers::check(&self.networks, &self.path_monitor, &assignments).await);
            findings
        };
        let (plugin_errors, overlays, ports, routes) = tokio::join!(
            self.node_info.plugins.check_health(),
            overlays,
            ports::check(&assignments, &node_id, &self.node_info.data_path_addr),
            routes::check(&self.networks, &assignments)
        );
        [overlays, ports, routes].into_iter().for_each(|other| findings.merge(other));
        findings.problems.extend(plugin_errors.iter().map(plugin_finding));
        findings
    }

    /// Requests a peer's diagnosis and returns it with the clock skew between the two nodes.
    async fn diagnose_peer(&self, peer: &PeerAssignment) -> PeerResult {
        let (name, addr) = (format!("node {}", peer.hostname), &peer.listen_addr);
        let remedy =
            format!("check that swarmd is running on that node and that TCP {addr} is reachable");
        if !peer.ready {
            return Err(finding(name, "the managers report the node as down", remedy));
        }
        let failed = |reason: String| finding(name.clone(), reason, remedy.clone());
        let channel = self.credentials.peer_channel(addr, &peer.id);
        let mut client = PeerClient::new(channel.map_err(|error| failed(error.to_string()))?);
        let sent = SystemTime::now();
        let response = timeout(PEER_TIMEOUT, client.diagnose_node(DiagnoseNodeRequest {})).await;
        let response =
            response.map_err(|_| failed(format!("no response within {PEER_TIMEOUT:?}")))?;
        let diagnosis =
            response.map_err(|status| failed(status.message().to_owned()))?.into_inner();
        // Use the identity verified by TLS, because the response could claim to be from any node.
        let (node_id, hostname) = (peer.id.clone(), peer.hostname.clone());
        let diagnosis = NodeDiagnosis { node_id, hostname, ..diagnosis };
        let clock = diagnosis.clock.and_then(|clock| clock.try_into().ok()).unwrap_or(sent);
        Ok((diagnosis, clock_skew(clock, sent, SystemTime::now())))
    }

    fn current_assignments(&self) -> Arc<Assignments> {
        self.assignments.borrow().clone().unwrap_or_default()
    }
}

fn plugin_finding(error: &PluginError) -> Finding {
    let remedy = "restart the plugin on that node, or remove its socket or spec file";
    finding(format!("volume plugin {}", error.plugin()), error.to_string(), remedy)
}

fn check_disk_pressure(disk: &DiskPressure) -> Option<Finding> {
    let impact = match disk.level() {
        Level::None => return None,
        Level::Warning => "",
        Level::Critical => "; new images and container logs are no longer stored",
        Level::Full => "; no new data is stored",
    };
    let remedy =
        "free disk space on that node: run 'swarmctl image rm' or delete other files on this disk";
    Some(finding("disk", format!("{}{impact}", disk.available), remedy))
}

/// Returns findings for task status updates that the managers did not accept.
fn check_status_reports(
    problems: &DeliveryProblems,
    assignments: &Assignments,
    now: Instant,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some((since, reason)) = &problems.failing
        && now.duration_since(*since) > STATUS_FAILURE_THRESHOLD
    {
        let elapsed_secs = now.duration_since(*since).as_secs();
        findings.push(finding(
            "task status updates",
            format!(
                "the managers have accepted no update from this node for {elapsed_secs} s: {reason}"
            ),
            "check the swarmd log on this node",
        ));
    }
    let rejected = problems.rejected.iter().filter(|(id, _)| assignments.tasks.contains_key(*id));
    findings.extend(rejected.map(|(id, reason)| {
        let problem = format!("the managers rejected the latest status: {reason}");
        finding(format!("task {id}"), problem, "remove or redeploy the service")
    }));
    findings
}

/// Returns how far the peer's `clock` is outside the interval in which the request was in flight, so that latency is not
/// counted as skew.
fn clock_skew(clock: SystemTime, sent_at: SystemTime, received_at: SystemTime) -> Duration {
    let ahead = clock.duration_since(received_at).unwrap_or_default();
    ahead.max(sent_at.duration_since(clock).unwrap_or_default())
}

fn check_clock_skew(peer: &PeerAssignment, skew: Duration) -> Option<Finding> {
    let subject = format!("clock of node {}", peer.hostname);
    let problem = format!("differs from this node's clock by {:.1} s", skew.as_secs_f64());
    (skew > MAX_CLOCK_SKEW)
        .then(|| finding(subject, problem, "synchronize both nodes with the same time server"))
}

/// Returns the problems that involve both this node and `peer`.
fn compare_peer(
    assignments: &Assignments,
    local: &NodeDiagnosis,
    peer: &PeerAssignment,
    result: &PeerResult,
) -> Vec<Finding> {
    match result {
        Ok((diagnosis, skew)) => {
            let endpoints = compare_endpoints(assignments, local, diagnosis);
            check_clock_skew(peer, *skew).into_iter().chain(endpoints).collect()
        }
        Err(problem) => vec![problem.clone()],
    }
}

/// Returns a finding for each network with different endpoints on the two nodes.
fn compare_endpoints(
    assignments: &Assignments,
    local: &NodeDiagnosis,
    other: &NodeDiagnosis,
) -> Vec<Finding> {
    let differs = |id: &&String| {
        other
            .network_digests
            .get(*id)
            .is_some_and(|digest| local.network_digests.get(*id) != Some(digest))
    };
    let subject = |id: &String| {
        let name = assignments.networks.get(id).map_or(id, |network| &network.name);
        format!("network {name}")
    };
    let to_finding = |id: &String| {
        let problem = format!(
            "{} and {} have different endpoints for this network",
            local.hostname, other.hostname
        );
        finding(
            subject(id),
            problem,
            "check which node has no manager connection: swarmctl node ls",
        )
    };
    local.network_digests.keys().filter(differs).map(to_finding).collect()
}

fn network_digests<M: FromIterator<(String, u64)>>(assignments: &Assignments) -> M {
    assignments.networks.keys().map(|id| (id.clone(), endpoints_digest(assignments, id))).collect()
}

/// Computes a digest of this node's view of a network's endpoints.
fn endpoints_digest(assignments: &Assignments, network_id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    for endpoint in assignments.endpoints_on(network_id) {
        endpoint.encode_to_vec().hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_excludes_request_latency() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(clock_skew(at(11), at(10), at(12)), Duration::ZERO);
        assert_eq!(clock_skew(at(17), at(10), at(12)), Duration::from_secs(5));
        assert_eq!(clock_skew(at(7), at(10), at(12)), Duration::from_secs(3));
        let peer = PeerAssignment { hostname: "w1".into(), ..PeerAssignment::default() };
        assert!(check_clock_skew(&peer, Duration::from_secs(1)).is_none());
        assert_eq!(
            check_clock_skew(&peer, Duration::from_secs(5)).unwrap().problem,
            "differs from this node's clock by 5.0 s"
        );
    }

    #[test]
    fn disk_pressure_finding_describes_impact() {
        let disk = |level: Level| DiskPressure {
            level: level.into(),
            available: "120 MB left on /x".into(),
        };
        assert!(check_disk_pressure(&disk(Level::None)).is_none());
        assert_eq!(
            check_disk_pressure(&disk(Level::Warning)).unwrap().problem,
            "120 MB left on /x"
        );
        let critical = check_disk_pressure(&disk(Level::Critical)).unwrap().problem;
        assert!(critical.starts_with("120 MB left on /x; new images"), "{critical}");
    }

    #[test]
    fn reports_failing_status_updates() {
        let (start, mut assignments) = (Instant::now(), Assignments::default());
        let mut problems =
            DeliveryProblems { failing: Some((start, "no".into())), ..Default::default() };
        assert!(
            check_status_reports(&problems, &assignments, start + STATUS_FAILURE_THRESHOLD)
                .is_empty()
        );
        let findings =
            check_status_reports(&problems, &assignments, start + Duration::from_secs(40));
        assert_eq!(
            findings[0].problem,
            "the managers have accepted no update from this node for 40 s: no"
        );
        problems = DeliveryProblems::default();
        problems.rejected.insert("t1".into(), "too large".into());
        assert!(
            check_status_reports(&problems, &assignments, start).is_empty(),
            "removed task should be ignored"
        );
        assignments.tasks.insert("t1".into(), Arc::default());
        assert_eq!(check_status_reports(&problems, &assignments, start)[0].subject, "task t1");
    }

    #[test]
    fn compares_only_shared_networks() {
        let node = |hostname: &str, digests: &[(&str, u64)]| NodeDiagnosis {
            hostname: hostname.into(),
            network_digests: digests.iter().map(|(id, digest)| ((*id).into(), *digest)).collect(),
            ..NodeDiagnosis::default()
        };
        let (a, b) =
            (node("a", &[("n1", 1), ("n2", 2), ("n3", 3)]), node("b", &[("n1", 1), ("n2", 9)]));
        let findings = compare_endpoints(&Assignments::default(), &a, &b);
        assert_eq!(findings.len(), 1);
        assert_eq!(
            (findings[0].subject.as_str(), findings[0].problem.as_str()),
            ("network n2", "a and b have different endpoints for this network")
        );
    }
}
