//! The certificate of a simulated node, reduced to the digests of its root CAs.

use swarm_api::NodeTlsInfo;
use swarm_ca::Root;
use swarm_rpc::SessionMessage;

use crate::world::World;

/// Probability per heartbeat that a pending renewal completes.
const RENEWAL_PROBABILITY: f64 = 0.15;

#[derive(Default)]
pub struct NodeCertificate {
    /// Digest of the root CA that issued the certificate. Empty before the first session.
    issuer: String,
    /// The session message that requested a certificate from another root CA.
    pending_renewal: Option<SessionMessage>,
    /// `None` until the first renewal, which saves a commit per node in runs without a rotation.
    report: Option<NodeTlsInfo>,
}

impl NodeCertificate {
    pub fn apply(&mut self, message: SessionMessage) {
        if self.issuer.is_empty() {
            self.issuer = message.issuer;
        } else if self.issuer != message.issuer {
            self.pending_renewal = Some(message);
        }
    }

    /// Advances a pending renewal, and returns what the next heartbeat reports.
    pub fn report(&mut self, world: &World) -> Option<NodeTlsInfo> {
        if let Some(message) = self.pending_renewal.take_if(|_| world.chance(RENEWAL_PROBABILITY)) {
            let roots = Root::from_pem_bundle(&message.root_ca_pem).unwrap_or_default();
            self.issuer.clone_from(&message.issuer);
            self.report = Some(NodeTlsInfo {
                trust_roots: roots.iter().map(Root::digest).collect(),
                issuer: message.issuer,
                not_before: 0,
            });
        }
        self.report.clone()
    }
}
