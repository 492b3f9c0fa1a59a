//! Image trust. Managers hold the signing keys and the trust policy, enforce it for services
//! (`admission`), and scan the images in use for vulnerabilities. Every node signs and verifies
//! images (`signing`), and enforces the policy for its other uses of images ([`node_admission`]).
//!
//! Other parts: `swarm-signature` has the signature formats, and `swarm-scan` runs the scanners.
#![forbid(unsafe_code)]

mod admission;
mod cosign_keys;
mod engine_scanner;
mod engine_verifier;
mod feature;
mod file_replication;
mod key_codec;
mod keys;
mod metrics;
pub mod node_admission;
mod policy;
mod rpc;
pub mod scanner;
mod signing;
#[cfg(test)]
mod tests;
mod vulnerability;

pub use admission::ImageVerifier;
pub use cosign_keys::CosignKeys;
pub use engine_scanner::EngineScanner;
pub use engine_verifier::EngineVerifier;
pub use feature::Trust;
pub use key_codec::{KeyCodec, KeyCodecError, KeyMaterial};
pub use signing::{ManagerSource, SignatureService};
