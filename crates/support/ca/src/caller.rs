//! Identifies the caller of a request from the connection's peer certificate. Message contents are
//! never trusted for this purpose.

use rustls_pki_types::CertificateDer;
use swarm_api::{ClientRole, NodeRole};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use crate::CaError;

/// Organizational unit and DNS name of manager certificates.
pub(crate) const MANAGER_OU: &str = "swarm-manager";
/// Organizational unit of worker certificates.
pub(crate) const WORKER_OU: &str = "swarm-worker";
/// Organizational unit of the server certificates for the Docker API.
pub(crate) const API_OU: &str = "docker-api";
/// Organizational units of client certificates, by role. They are informational only: permissions
/// are defined by the managers' client list.
pub(crate) const ADMIN_OU: &str = "client-admin";
pub(crate) const OPERATOR_OU: &str = "client-operator";
pub(crate) const VIEWER_OU: &str = "client-viewer";

/// The authenticated caller of a request, inserted into the request extensions by the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// A caller without a certificate.
    Anonymous,
    /// The root user on the local socket, with the same permissions as a manager.
    Local,
    /// A cluster member.
    Node {
        /// Node ID, from the common name.
        node_id: String,
        /// Node role, from the organizational unit.
        role: NodeRole,
        /// Cluster ID, from the organization.
        cluster_id: String,
    },
    /// A remote API client. Its permissions are defined by the managers' client list.
    Client {
        /// ID of the client in the client list.
        client_id: String,
    },
}

/// Returns the organizational unit for a node role.
pub(crate) fn node_ou(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Manager => MANAGER_OU,
        NodeRole::Worker => WORKER_OU,
    }
}

/// Returns the organizational unit for a client role.
pub(crate) fn client_ou(role: ClientRole) -> &'static str {
    match role {
        ClientRole::Admin => ADMIN_OU,
        ClientRole::Operator => OPERATOR_OU,
        ClientRole::Viewer => VIEWER_OU,
    }
}

/// Identifies the caller from the peer certificate chain, which TLS has already verified against
/// the root CA. Fails if the certificate does not belong to `cluster_id`.
pub fn identify_caller(
    certificates: Option<&[CertificateDer<'_>]>,
    cluster_id: &str,
) -> Result<Caller, CaError> {
    let Some(leaf) = certificates.and_then(|chain| chain.first()) else {
        return Ok(Caller::Anonymous);
    };

    let subject = Subject::from_der(leaf)?;
    if subject.cluster_id != cluster_id {
        return Err(CaError::malformed(
            "peer certificate",
            format!("belongs to cluster {}, expected {cluster_id}", subject.cluster_id),
        ));
    }

    Ok(Caller::Node {
        node_id: subject.node_id,
        role: subject.role,
        cluster_id: subject.cluster_id,
    })
}

/// Subject and validity period of a node certificate.
pub(crate) struct Subject {
    pub node_id: String,
    pub role: NodeRole,
    pub cluster_id: String,
    /// Seconds since the Unix epoch.
    pub not_before: i64,
    pub not_after: i64,
}

impl Subject {
    pub fn from_der(der: &[u8]) -> Result<Self, CaError> {
        let (_, certificate) = X509Certificate::from_der(der)
            .map_err(|e| CaError::malformed("node certificate", e))?;
        let name = certificate.subject();

        let unit = attribute_value(name.iter_organizational_unit().next());
        let role = match unit.as_str() {
            MANAGER_OU => NodeRole::Manager,
            WORKER_OU => NodeRole::Worker,
            other => {
                let reason = format!("organizational unit '{other}' is not a node role");
                return Err(CaError::malformed("node certificate", reason));
            }
        };

        Ok(Self {
            node_id: common_name(name),
            role,
            cluster_id: attribute_value(name.iter_organization().next()),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
        })
    }
}

fn common_name(name: &X509Name<'_>) -> String {
    attribute_value(name.iter_common_name().next())
}

/// Returns the value of a name attribute, or an empty string if it is missing.
pub(crate) fn attribute_value(
    attribute: Option<&x509_parser::prelude::AttributeTypeAndValue<'_>>,
) -> String {
    attribute.and_then(|attribute| attribute.as_str().ok()).unwrap_or_default().to_owned()
}
