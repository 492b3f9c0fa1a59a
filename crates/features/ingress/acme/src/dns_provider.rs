//! TXT records of DNS-01 challenges. Creating an existing record and deleting a missing one both
//! succeed, and other records with the same name are preserved.
//!
//! Each provider has a module here, a kind in `proto/api/certificate.proto`, branches in
//! `dns_provider_handlers` and `certificate::challenge` of `swarm-ingress`, and flags in
//! `commands::acme::dns` of `swarm-ctl`.

mod cloudflare;
mod exchange;
mod propagation;
mod record;
mod rfc2136;
mod tsig;

pub use cloudflare::Cloudflare;
pub use propagation::wait_for_record;
pub use record::Action;
pub use rfc2136::Rfc2136;
