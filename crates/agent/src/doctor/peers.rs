//! Collects the diagnoses of all nodes, and compares them. It needs no manager.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use prost::Message;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::timestamp;
use swarm_api::{Network, Node, PeerAssignment};
use swarm_problem::node::{CLOCK_SKEW, NODE_DOWN, incoming};
use swarm_problem::{
    CHECK_FAILED, DIAGNOSIS_TIMEOUT, Kind, Object, PROBE_TIMEOUT, Problem, Report, Severity,
};
use swarm_rpc::peer_client::PeerClient;
use swarm_rpc::{DiagnoseNodeRequest, DiagnoseResponse, NodeDiagnosis};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Doctor, RECHECK_DELAY};
use crate::assignment::Assignments;

/// Number of peers that run their checks concurrently. There is a limit because each of them needs
/// a connection, and probes all other nodes.
const MAX_CONCURRENT_PEERS: usize = 256;
/// Maximum tolerated clock skew. Larger values complicate log correlation and certificate
/// validation.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(2);
/// Time after which a peer that has not responded is probed. Most have finished by then.
const LIVENESS_DELAY: Duration = Duration::from_secs(3);
/// Maximum size of a peer's response in bytes.
const MAX_RESPONSE_SIZE: usize = 512 << 10;

const NODE_UNREACHABLE: Kind = Kind::new(
    "node-unreachable",
    Severity::Unknown,
    "A node does not respond to the node that runs `doctor`.",
);
const ENDPOINTS_DIFFER: Kind = Kind::new(
    "endpoints-differ",
    Severity::Error,
    "Two nodes have different endpoints for a network.",
);

/// The kinds that [`Doctor::diagnose_cluster`] finds by comparing nodes.
pub const PEER_KINDS: [Kind; 3] = [NODE_UNREACHABLE, CLOCK_SKEW, ENDPOINTS_DIFFER];

/// A peer's diagnosis with its clock skew, or the reason why there is none.
type PeerResult = Result<(NodeDiagnosis, Duration), PeerError>;

/// The reason why a peer provided no diagnosis.
#[derive(Debug, thiserror::Error)]
enum PeerError {
    #[error("the managers report the node as down")]
    Down,
    #[error(transparent)]
    Channel(swarm_ca::CaError),
    #[error("no response within {DIAGNOSIS_TIMEOUT:?}")]
    Timeout,
    /// The request was sent too late for its timeout to be evidence against the peer.
    #[error("the time ran out before the node could finish its checks")]
    OutOfTime,
    #[error("the node is running, but has not finished its checks within {DIAGNOSIS_TIMEOUT:?}")]
    Slow,
    #[error("{}", .0.message())]
    Rpc(tonic::Status),
}

impl Doctor {
    /// Runs diagnostics on this node and requests diagnostics from all peers, for at most
    /// [`DIAGNOSIS_TIMEOUT`].
    pub async fn diagnose_cluster(&self) -> DiagnoseResponse {
        let deadline = Instant::now() + DIAGNOSIS_TIMEOUT;
        let assignments = self.current_assignments();
        let peers = assignments.peers.values().cloned().collect();
        let (mut local, mut results) =
            tokio::join!(self.diagnose(), self.diagnose_peers(peers, deadline));

        // A peer may differ only because a change has not reached both nodes yet. Ask such peers a
        // second time before reporting them.
        let mut suspects: Vec<IdBuf<Node>> = Vec::new();
        for (peer, result) in results.values() {
            if !compare_peer(&assignments, &local, peer, result).is_empty() {
                suspects.push(peer.id().to_owned());
            }
        }
        if !suspects.is_empty() && Instant::now() + RECHECK_DELAY < deadline {
            sleep(RECHECK_DELAY).await;
            let current = self.current_assignments();
            results.retain(|id, _| !suspects.contains(id) || current.peers.contains_key(id));
            let peers = suspects.iter().filter_map(|id| current.peers.get(id).cloned()).collect();
            let mut rechecked = self.diagnose_peers(peers, deadline).await;

            // Without a second result, the first one stands.
            rechecked.retain(|_, (_, result)| !matches!(result, Err(PeerError::OutOfTime)));
            results.extend(rechecked);
        }

        // During an update, two nodes are rarely at the same step when their digests are taken.
        let mut response = DiagnoseResponse::default();
        if !suspects.is_empty() {
            for name in
                remove_changed_networks(&mut local, &assignments, &self.current_assignments())
            {
                let check = format!("whether all nodes have the endpoints of network {name}");
                response.skipped_checks.push(format!("{check}: they are changing"));
            }
        }

        for (id, (peer, result)) in results {
            // A peer that is not a suspect had no problems in the first comparison.
            if suspects.contains(&id) {
                response.problems.extend(compare_peer(&assignments, &local, &peer, &result));
            }
            match result {
                Ok((diagnosis, _)) => response.nodes.push(diagnosis),
                Err(_) => {
                    response.skipped_checks.push(format!("all checks on node {}", peer.hostname));
                }
            }
        }
        for problem in &mut response.problems {
            problem.started_at = Some(timestamp(SystemTime::now()));
        }
        response.nodes.insert(0, local);

        if self.session.borrow().connection.is_none() {
            let reason =
                "whether the state cached on the nodes is current: no manager is reachable";
            response.skipped_checks.push(reason.into());
        }

        response
    }

    /// Requests the diagnoses of `peers`, and waits until `deadline`. Returns them by node ID.
    async fn diagnose_peers(
        &self,
        peers: Vec<Arc<PeerAssignment>>,
        deadline: Instant,
    ) -> BTreeMap<IdBuf<Node>, (Arc<PeerAssignment>, PeerResult)> {
        let mut requests = Vec::new();
        for peer in peers {
            let doctor = self.clone();
            requests.push(async move {
                let result = doctor.diagnose_peer(&peer, deadline).await;
                (peer.id().to_owned(), (peer, result))
            });
        }

        futures::stream::iter(requests).buffer_unordered(MAX_CONCURRENT_PEERS).collect().await
    }

    /// Requests a peer's diagnosis and returns it with the clock skew between the two nodes.
    async fn diagnose_peer(&self, peer: &PeerAssignment, deadline: Instant) -> PeerResult {
        if !peer.ready {
            return Err(PeerError::Down);
        }

        let channel = self.credentials.peer_channel(&peer.listen_addr, &peer.id);
        let channel = channel.map_err(PeerError::Channel)?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);

        let is_late = Instant::now() + PROBE_TIMEOUT > deadline;
        let mut timeout_error = if is_late { PeerError::OutOfTime } else { PeerError::Timeout };

        // A busy node can miss the deadline, but a TLS handshake proves that it is reachable.
        let check_liveness = async {
            sleep(LIVENESS_DELAY).await;
            if !is_late && self.credentials.probe(&peer.listen_addr, &peer.id).await.is_ok() {
                timeout_error = PeerError::Slow;
            }
            std::future::pending::<()>().await;
        };

        let sent = SystemTime::now();
        let response = tokio::select! {
            response = timeout_at(deadline, client.diagnose_node(DiagnoseNodeRequest {})) => response.ok(),
            () = check_liveness => None,
        };
        let received = SystemTime::now();
        let response = response.ok_or(timeout_error)?;
        let diagnosis = response.map_err(PeerError::Rpc)?.into_inner();

        // Use the identity verified by TLS, because the response could claim to be from any node.
        let diagnosis = NodeDiagnosis {
            node_id: peer.id.clone(),
            hostname: peer.hostname.clone(),
            problems: incoming(&diagnosis.problems, peer.id(), received.into()),
            ..diagnosis
        };
        let clock = diagnosis.clock.and_then(|clock| clock.try_into().ok()).unwrap_or(sent);
        Ok((diagnosis, clock_skew(clock, sent, received)))
    }
}

/// Returns how far the peer's `clock` is outside the interval in which the request was in flight,
/// so that latency is not counted as skew.
fn clock_skew(clock: SystemTime, sent_at: SystemTime, received_at: SystemTime) -> Duration {
    let ahead = clock.duration_since(received_at).unwrap_or_default();
    let behind = sent_at.duration_since(clock).unwrap_or_default();
    ahead.max(behind)
}

/// Returns the problems that involve both this node and `peer`.
fn compare_peer(
    assignments: &Assignments,
    local: &NodeDiagnosis,
    peer: &PeerAssignment,
    result: &PeerResult,
) -> Vec<Problem> {
    let mut report = Report::default();
    match result {
        Ok((diagnosis, skew)) => {
            check_clock_skew(peer, *skew, &mut report);
            compare_endpoints(assignments, local, diagnosis, &mut report);
        }
        Err(error @ (PeerError::OutOfTime | PeerError::Slow)) => {
            let object = Object::named("check", format!("of node {}", peer.hostname));
            report.add(&CHECK_FAILED, object, error.to_string(), "run 'swarmctl doctor' on it");
        }
        Err(error) => {
            let kind = if peer.ready { NODE_UNREACHABLE } else { NODE_DOWN };
            let object = Object { id: peer.id.clone(), ..Object::named("node", &peer.hostname) };
            let entry = report.add(&kind, object, error.to_string(), unreachable_remedy(peer));
            // The managers may not have noticed yet that the node is down. A wrong clock on either
            // side fails the TLS handshake.
            if peer.ready {
                entry
                    .caused_by(&NODE_DOWN, &peer.id)
                    .caused_by(&CLOCK_SKEW, &peer.id)
                    .caused_by(&CLOCK_SKEW, &local.node_id);
            }
        }
    }
    report.problems
}

fn unreachable_remedy(peer: &PeerAssignment) -> String {
    // A worker behind a router need not accept connections.
    let condition = if peer.translated && !peer.manager {
        "it can connect to the managers".to_owned()
    } else {
        format!("TCP {} is reachable", peer.listen_addr)
    };
    format!("check that swarmd is running on that node and that {condition}")
}

fn check_clock_skew(peer: &PeerAssignment, skew: Duration, report: &mut Report) {
    if skew > MAX_CLOCK_SKEW {
        let object = Object::named("clock", format!("of node {}", peer.hostname));
        let cause = format!("differs from this node's clock by {:.1} s", skew.as_secs_f64());
        report.add(&CLOCK_SKEW, object, cause, "synchronize both nodes with the same time server");
    }
}

/// Reports each network with different endpoints on the two nodes.
fn compare_endpoints(
    assignments: &Assignments,
    local: &NodeDiagnosis,
    other: &NodeDiagnosis,
    report: &mut Report,
) {
    for (id, digest) in &local.network_digests {
        // The other node has only the networks that it uses.
        let Some(other_digest) = other.network_digests.get(id) else { continue };
        if other_digest == digest {
            continue;
        }

        let name = assignments.networks.get(Id::new(id)).map_or(id, |network| &network.name);
        let cause = format!(
            "{} and {} have different endpoints for this network",
            local.hostname, other.hostname
        );
        let remedy = "check which node has no manager connection: swarmctl node ls";
        report
            .add(&ENDPOINTS_DIFFER, Object::named("network", name), cause, remedy)
            .caused_by(&NODE_DOWN, &other.node_id);
    }
}

/// Removes the digests of the networks whose endpoints have changed between `before`, `local` and
/// `after`. Returns the names of those networks.
fn remove_changed_networks(
    local: &mut NodeDiagnosis,
    before: &Assignments,
    after: &Assignments,
) -> Vec<String> {
    let mut names = Vec::new();
    local.network_digests.retain(|id, digest| {
        let id = Id::new(id);
        let is_stable = [before, after].iter().all(|state| endpoints_digest(state, id) == *digest);
        if !is_stable {
            names.extend(after.networks.get(id).map(|network| network.name.clone()));
        }
        is_stable
    });
    names
}

/// Returns a digest of each network's endpoints, by network ID.
pub(super) fn network_digests<M: FromIterator<(String, u64)>>(assignments: &Assignments) -> M {
    assignments
        .networks
        .keys()
        .map(|id| (id.to_string(), endpoints_digest(assignments, id)))
        .collect()
}

/// Computes a digest of this node's view of a network's endpoints.
fn endpoints_digest(assignments: &Assignments, network_id: &Id<Network>) -> u64 {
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
        let mut report = Report::default();
        check_clock_skew(&peer, Duration::from_secs(1), &mut report);
        check_clock_skew(&peer, Duration::from_secs(5), &mut report);
        assert_eq!(report.problems[0].cause, "differs from this node's clock by 5.0 s");
    }

    #[test]
    fn changing_network_is_not_compared() {
        let assignments = Assignments::default();
        let unchanged = endpoints_digest(&assignments, Id::new("stable"));
        let digests = [("stable".to_owned(), unchanged), ("updating".to_owned(), unchanged ^ 1)];
        let mut local = NodeDiagnosis { network_digests: digests.into(), ..Default::default() };

        remove_changed_networks(&mut local, &assignments, &assignments);
        assert_eq!(local.network_digests.into_keys().collect::<Vec<_>>(), ["stable"]);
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
        let mut report = Report::default();
        compare_endpoints(&Assignments::default(), &a, &b, &mut report);
        let problems = report.problems;
        assert_eq!(problems.len(), 1);
        assert_eq!(
            (problems[0].subject().as_str(), problems[0].cause.as_str()),
            ("network n2", "a and b have different endpoints for this network")
        );
    }
}
