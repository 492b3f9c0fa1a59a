//! Docker's `TLSInfo`: the trusted root CAs and the certificate issuer of a cluster or node. During
//! root CA rotation, Docker clients compare the two to report progress.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/api/types/swarm/common.go>.

use swarm_api::{NodeTlsInfo, RootCa};

use crate::wire::objects;
use crate::wire::value::Base64;

objects! {
    /// The trusted root CAs and the issuer of a cluster or node.
    pub struct TlsInfo {
        trust_root: String [omitempty],
        cert_issuer_subject: Base64 [omitempty],
        cert_issuer_public_key: Base64 [omitempty],
    }
}

/// Root CAs of a cluster: the current root and, during a rotation, the next one.
#[derive(Debug, Default)]
pub struct RootCas(Vec<RootCert>);

#[derive(Debug)]
struct RootCert {
    digest: String,
    certificate_pem: String,
    subject: Base64,
    public_key: Base64,
}

impl RootCas {
    /// Parses the roots in `ca`, skipping invalid certificates.
    pub fn new(ca: Option<&RootCa>) -> Self {
        let Some(ca) = ca else { return Self::default() };
        let current = RootCert::parse(&ca.digest, &ca.certificate_pem);
        let next = ca.rotation.as_ref();
        let next = next.and_then(|next| RootCert::parse(&next.digest, &next.certificate_pem));
        Self(current.into_iter().chain(next).collect())
    }

    /// Returns the cluster's `TLSInfo`. The newest root issues certificates, while the current root
    /// remains trusted until all nodes have rotated.
    pub(crate) fn cluster_tls_info(&self) -> TlsInfo {
        let trusted_pem = self.0.first().map_or("", |root| &root.certificate_pem);
        tls_info(trusted_pem, self.0.last())
    }

    /// Returns a node's `TLSInfo`. Nodes identify roots by digest.
    pub(crate) fn node_tls_info(&self, tls: &NodeTlsInfo) -> TlsInfo {
        let trusted = tls.trust_roots.iter().filter_map(|digest| self.find(digest));
        let trusted_pem: String = trusted.map(|root| root.certificate_pem.as_str()).collect();
        tls_info(&trusted_pem, self.find(&tls.issuer))
    }

    fn find(&self, digest: &str) -> Option<&RootCert> {
        self.0.iter().find(|root| root.digest == digest)
    }
}

impl RootCert {
    fn parse(digest: &str, certificate: &str) -> Option<Self> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).ok()?;
        let parsed = pem.parse_x509().ok()?;
        Some(Self {
            digest: digest.to_owned(),
            certificate_pem: certificate.to_owned(),
            subject: Base64(parsed.subject().as_raw().to_vec()),
            public_key: Base64(parsed.public_key().raw.to_vec()),
        })
    }
}

fn tls_info(trusted_pem: &str, issuer: Option<&RootCert>) -> TlsInfo {
    TlsInfo {
        trust_root: trusted_pem.to_owned(),
        cert_issuer_subject: issuer.map(|root| root.subject.clone()).unwrap_or_default(),
        cert_issuer_public_key: issuer.map(|root| root.public_key.clone()).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::RootRotation;

    use super::*;

    /// Self-signed P-256 certificates, valid for 100 years.
    const OLD_ROOT_PEM: &str = include_str!("tls/old.pem");
    const NEW_ROOT_PEM: &str = include_str!("tls/new.pem");

    #[test]
    fn node_tls_info_matches_cluster_after_rotation() {
        let next = RootRotation {
            certificate_pem: NEW_ROOT_PEM.into(),
            digest: "new".into(),
            ..RootRotation::default()
        };
        let rotating = RootCa {
            certificate_pem: OLD_ROOT_PEM.into(),
            digest: "old".into(),
            rotation: Some(next),
            ..RootCa::default()
        };
        let rotated = RootCa {
            certificate_pem: NEW_ROOT_PEM.into(),
            digest: "new".into(),
            ..RootCa::default()
        };
        let node = |roots: &[&str], issuer: &str| NodeTlsInfo {
            trust_roots: roots.iter().map(|root| (*root).to_owned()).collect(),
            issuer: issuer.into(),
            ..NodeTlsInfo::default()
        };
        let during = RootCas::new(Some(&rotating));
        let (stale, updated) = (node(&["old"], "old"), node(&["new"], "new"));
        let cluster_info = during.cluster_tls_info();
        assert_eq!(cluster_info.trust_root, OLD_ROOT_PEM);
        assert_eq!(
            cluster_info.cert_issuer_public_key,
            during.node_tls_info(&updated).cert_issuer_public_key
        );
        assert_ne!(
            cluster_info.cert_issuer_subject,
            during.node_tls_info(&stale).cert_issuer_subject
        );
        assert_eq!(
            during.node_tls_info(&node(&["old", "new"], "")).trust_root,
            format!("{OLD_ROOT_PEM}{NEW_ROOT_PEM}")
        );
        let after = RootCas::new(Some(&rotated));
        assert_eq!(after.cluster_tls_info(), after.node_tls_info(&updated));
        assert_ne!(after.cluster_tls_info(), after.node_tls_info(&stale));
    }
}
