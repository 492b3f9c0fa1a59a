//! Identifies the caller of a request by the certificate of its connection, never by what a message says.

use rustls_pki_types::CertificateDer;
use swarm_api::{ClientRole, NodeRole};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use crate::CaError;

/// Organisational unit of a manager's certificate; also its DNS name.
pub(crate) const MANAGER_UNIT: &str = "swarm-manager";
/// Organisational unit of a worker's certificate.
pub(crate) const WORKER_UNIT: &str = "swarm-worker";
/// Organisational unit of a port on which a node serves Docker's API.
pub(crate) const API_UNIT: &str = "docker-api";
/// Organisational units of clients, by their roles. They are for people who read a certificate: what a client may do is on the
/// managers' list.
pub(crate) const ADMIN_UNIT: &str = "client-admin";
pub(crate) const OPERATOR_UNIT: &str = "client-operator";
pub(crate) const VIEWER_UNIT: &str = "client-viewer";

/// The caller of a request. The server puts it into the request's extensions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// A caller without certificate.
    Anonymous,
    /// Root on this host, through the local socket: may do what a manager may.
    Local,
    /// A member of the cluster.
    Node {
        /// Common name.
        node_id: String,
        /// Organisational unit.
        role: NodeRole,
        /// The certificate's organisation.
        cluster_id: String,
    },
    /// A person or program on another machine. The managers' list says what it may do.
    Client {
        /// Its id on that list.
        client_id: String,
    },
}

/// The organisational unit of `role` in a certificate.
pub(crate) fn node_unit(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Manager => MANAGER_UNIT,
        NodeRole::Worker => WORKER_UNIT,
    }
}

/// The organisational unit of a client with this role.
pub(crate) fn client_unit(role: ClientRole) -> &'static str {
    match role {
        ClientRole::Admin => ADMIN_UNIT,
        ClientRole::Operator => OPERATOR_UNIT,
        ClientRole::Viewer => VIEWER_UNIT,
    }
}

/// Reads the caller from the certificates of a connection. TLS has already verified the chain against the root; this checks
/// that the certificate belongs to `cluster_id`.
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
            format!("is of cluster {}, this is {cluster_id}", subject.cluster_id),
        ));
    }
    Ok(Caller::Node {
        node_id: subject.node_id,
        role: subject.role,
        cluster_id: subject.cluster_id,
    })
}

/// Subject and validity of a node certificate.
pub(crate) struct Subject {
    pub node_id: String,
    pub role: NodeRole,
    pub cluster_id: String,
    /// Seconds since the epoch.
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
            MANAGER_UNIT => NodeRole::Manager,
            WORKER_UNIT => NodeRole::Worker,
            other => {
                let reason = format!("organizational unit '{other}' is no role");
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

/// The text of an attribute of a name; empty without it.
pub(crate) fn attribute_value(
    attribute: Option<&x509_parser::prelude::AttributeTypeAndValue<'_>>,
) -> String {
    attribute.and_then(|a| a.as_str().ok()).unwrap_or_default().to_owned()
}
