//! The complete configuration of the proxy.

use swarm_api::{CertificateAssignment, ChallengeAssignment, HttpServiceAssignment, HttpSettings};

/// Everything that the proxy serves.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config {
    /// Cluster-wide settings.
    pub settings: HttpSettings,
    /// Routes and endpoints.
    pub services: Vec<HttpServiceAssignment>,
    /// Certificates with their private keys.
    pub certificates: Vec<CertificateAssignment>,
    /// Pending ACME challenges.
    pub challenges: Vec<ChallengeAssignment>,
}

/// An invalid part of a [`Config`]. All other parts take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {item}: {reason}")]
pub struct ConfigError {
    /// Kind and name of the part, such as `route example.com/api of service web`.
    pub item: String,
    /// Description of the problem.
    pub reason: String,
}
