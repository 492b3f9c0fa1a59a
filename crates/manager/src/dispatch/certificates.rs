//! Certificates and ACME challenge responses for the HTTP proxy.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use swarm_api::assignment::Item;
use swarm_api::{Assignment, Certificate, CertificateAssignment, ChallengeAssignment, Node};
use swarm_raft_store::{Action, Change, View};
use tokio::time::timeout;

use super::Shared;
use super::assignments::{AssignmentKey, Scope, to_assignment};
use super::drain::wait_applied;
use super::http::is_proxy_node;

/// Time after which a node that has not acknowledged a challenge no longer delays its validation.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Adds the assignments of all certificates that are in use.
pub(super) fn add_assignments(view: &View, assignments: &mut BTreeMap<AssignmentKey, Assignment>) {
    for certificate in view.all::<Certificate>() {
        let (served, challenge) = assigned(certificate);
        if let Some(served) = served {
            let key = AssignmentKey::Certificate(served.id.clone());
            assignments.insert(key, to_assignment(Item::Certificate(served)));
        }
        if let Some(challenge) = challenge {
            let key = AssignmentKey::Challenge(challenge.id.clone());
            assignments.insert(key, to_assignment(Item::Challenge(challenge.clone())));
        }
    }
}

fn assigned(
    certificate: &Certificate,
) -> (Option<CertificateAssignment>, Option<&ChallengeAssignment>) {
    if certificate.unused_since.is_some() {
        return (None, None);
    }
    let served = certificate.current.as_ref().map(|current| CertificateAssignment {
        id: certificate.id.clone(),
        hosts: vec![certificate.host().to_owned()],
        chain_pem: current.chain_pem.clone(),
        key_pem: current.key_pem.clone(),
    });
    (served, certificate.order.as_ref().and_then(|order| order.response.as_ref()))
}

/// Returns whether the change affects a certificate or challenge of the proxies.
pub(super) fn is_changed_by(change: &Change) -> bool {
    change.object::<Certificate>().is_some_and(|new| {
        change.action != Action::Updated || change.old().map(assigned) != Some(assigned(new))
    })
}

/// Waits until the reachable proxies serve the stored challenges. Returns whether at least one does.
pub(super) async fn publish_challenges(shared: &Shared) -> bool {
    let view = shared.store.view();
    let proxies = view.all::<Node>().filter(|node| is_proxy_node(&view, node));
    let waits: Vec<_> = proxies.map(|node| publish_to(shared, node.id.clone())).collect();
    join_all(waits).await.contains(&true)
}

async fn publish_to(shared: &Shared, node_id: String) -> bool {
    let scope = Scope { certificates: true, ..Scope::default() };
    let is_applied = timeout(ACKNOWLEDGE_TIMEOUT, wait_applied(shared, &node_id, &scope)).await;
    let is_serving = |node: &Node| !node.is_down() && node.http_proxy_error().is_none();
    is_applied.is_ok() && shared.store.view().get::<Node>(&node_id).is_some_and(is_serving)
}
