//! Certificates and ACME challenge responses for the HTTP proxy.

use std::collections::BTreeMap;

use swarm_api::assignment::Item;
use swarm_api::id::{Id, IdBuf};
use swarm_api::ingress::proxy_node::ExcludedDomains;
use swarm_api::{Assignment, Certificate, CertificateAssignment, ChallengeAssignment, Node};
use swarm_raft_store::{Action, Change, View};

use crate::assignments::{AssignmentKey, Scope, to_assignment};

/// Adds the assignments of the certificates within `scope` that are in use, except for the
/// keys of `excluded` domains. Challenge responses are no secret, so every proxy serves them.
pub(crate) fn add_assignments(
    view: &View,
    node_id: &Id<Node>,
    excluded: &ExcludedDomains<'_>,
    scope: &Scope,
    assignments: &mut BTreeMap<AssignmentKey, Assignment>,
) {
    let certificates: Vec<&Certificate> = if scope.all || scope.http {
        view.all().collect()
    } else {
        scope.certificates.iter().filter_map(|id| view.get::<Certificate>(id)).collect()
    };

    for certificate in certificates {
        let (served, challenge) = assigned(certificate);
        if let Some(served) = served.filter(|_| !is_withheld(certificate, node_id, excluded)) {
            let key = AssignmentKey::Certificate(certificate.id().to_owned());
            assignments.insert(key, to_assignment(Item::Certificate(served)));
        }
        if let Some(challenge) = challenge {
            let key = AssignmentKey::Challenge(IdBuf::new(&challenge.id));
            assignments.insert(key, to_assignment(Item::Challenge(challenge.clone())));
        }
    }
}

/// Returns whether the key must not be sent to the node. It waits until the node is recorded as a
/// holder, so that the key is replaced whenever a node that has it is removed or excluded.
fn is_withheld(
    certificate: &Certificate,
    node_id: &Id<Node>,
    excluded: &ExcludedDomains<'_>,
) -> bool {
    let Some(current) = &certificate.current else { return true };
    let is_unrecorded = current
        .holders
        .as_ref()
        .is_some_and(|holders| !holders.node_ids.iter().any(|id| id == node_id.as_str()));
    is_unrecorded || excluded.withholds_key(certificate.host(), &current.names)
}

fn holders(certificate: &Certificate) -> Option<&[String]> {
    Some(&certificate.current.as_ref()?.holders.as_ref()?.node_ids)
}

/// Returns the parts of a certificate that the proxies receive: the chain to serve, and the
/// response to a pending challenge.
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

/// Returns the ID of the certificate if the change affects its assignment or its challenge.
pub(crate) fn changed_id(change: &Change) -> Option<IdBuf<Certificate>> {
    let new = change.object::<Certificate>()?;
    let is_changed = change.action != Action::Updated
        || change.old().map(assigned) != Some(assigned(new))
        || change.old().map(holders) != Some(holders(new));
    if is_changed { Some(new.id().to_owned()) } else { None }
}
