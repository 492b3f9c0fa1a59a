//! The effects on data that a request accepts. They are metadata, because any write can have them.
//!
//! A manager rejects a write with other effects, with the reason
//! [`UnacceptedEffects`](crate::ErrorReason::UnacceptedEffects).

/// Metadata key of the accepted names, which are separated by commas.
pub const HEADER: &str = "swarm-accept";
