//! The managers' side of image trust: signing keys, the trust policy and its enforcement for
//! services (`admission`), the scanners, and the vulnerabilities of the images in use.
#![forbid(unsafe_code)]

mod admission;
mod feature;
mod file_replication;
mod key_codec;
mod keys;
mod metrics;
mod policy;
mod rpc;
pub mod scanner;
#[cfg(test)]
mod tests;
mod vulnerability;

pub use admission::ImageVerifier;
pub use feature::Trust;
pub use key_codec::{KeyCodec, KeyMaterial};
