//! The control API, with one module per object kind and one function per operation.
//!
//! Handlers apply defaults, validate the request, resolve names to IDs and check for conflicts inside the write
//! transaction, so reconcilers can assume that stored specs are valid. Reads are linearizable. Mutating requests are
//! idempotent per request ID. Handlers do not modify tasks; the `reconcile` passes apply the new specs.

use swarm_access::managers::Managers;
use swarm_controller::clock::Clock;
use swarm_problem::Checks;
use swarm_raft_store::{Store, View};

mod acme;
mod age_key;
mod api_client;
pub(crate) mod attachments;
pub(crate) mod audit;
pub mod audit_resource;
mod backup_target;
mod canary;
mod certificate;
mod cluster;
mod config;
pub(crate) mod context;
mod daemon_port;
pub(crate) mod diagnose;
mod dns_provider;
mod dry_run;
mod filter;
pub(crate) mod image_authorization;
mod in_use;
pub mod metrics;
mod network;
pub(crate) mod node;
pub(crate) mod node_proxy;
pub mod node_volumes;
mod notification;
mod operator;
mod rebalance;
mod redact;
pub(crate) mod registry;
pub(crate) mod registry_content;
mod route;
pub(crate) mod route_status;
mod rpc;
pub(crate) mod scanner;
mod secret;
mod secret_config;
pub(crate) mod service;
pub(crate) mod snapshot;
mod sops;
pub(crate) mod stack;
mod stack_quota;
mod status;
mod task;
#[cfg(test)]
mod tests;
mod trust_key;
pub(crate) mod trust_policy;
pub(crate) mod volume;
pub mod watch;

pub use context::ControlContext;
pub use context::{AgeKeyPair, EncryptedFile, KeyCodec, KeyMaterial, Sops, SopsError};

/// Implementation of the gRPC services of the control API.
pub struct Control {
    pub(crate) context: ControlContext,
    checks: Checks<View>,
}

impl Control {
    /// Creates a control service backed by `store`.
    pub fn new(store: Store, managers: Managers, clock: Clock) -> Self {
        Self { context: ControlContext::new(store, managers, clock), checks: Checks::default() }
    }

    /// Sets the checks from which notifications are derived.
    pub(crate) fn with_checks(self, checks: Checks<View>) -> Self {
        Self { checks, ..self }
    }

    /// Sets the sources of evidence for the trust policy.
    pub(crate) fn with_admission(mut self, admission: crate::admission::Admission) -> Self {
        self.context.set_admission(admission);
        self
    }

    /// Enables the decryption of SOPS files.
    pub(crate) fn with_sops(mut self, sops: Option<std::sync::Arc<dyn Sops>>) -> Self {
        self.context.sops = sops;
        self
    }

    /// Enables the creation and import of keys for image signatures.
    pub(crate) fn with_key_codec(mut self, codec: Option<std::sync::Arc<dyn KeyCodec>>) -> Self {
        self.context.key_codec = codec;
        self
    }

    /// Sets the source of the measurements of canary releases.
    pub(crate) fn with_canaries(mut self, canaries: crate::canary::CanaryStatuses) -> Self {
        self.context.canaries = canaries;
        self
    }

    /// Enables the methods that call other nodes.
    pub(crate) fn with_credentials(mut self, credentials: swarm_ca::Credentials) -> Self {
        self.context.credentials = Some(credentials.clone());
        self.context.backup_reader = Some(std::sync::Arc::new(credentials));
        self
    }
}
