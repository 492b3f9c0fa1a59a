//! Connects the stubs that `build/services.rs` generates to tonic.
//!
//! tonic implements the protocol, except for the encoding of responses. Its code is generic over the
//! message types, so these modules hide the types from it wherever possible: all unary RPCs share
//! one instantiation, and only the conversion of each message is compiled separately.

pub mod client;
mod codec;
mod response;
pub mod server;
#[cfg(test)]
mod tests;
