//! Netfilter in one namespace: nftables and connection tracking. It knows how rules are written, not what they are for: that is
//! in `rules`. Why nftables are encoded here is said in `docs/adr/0027-nftables-encoder.md`.
//!
//! - [`nftables`]: this crate's table of a namespace: transactions, and whether anybody else has changed it.
//! - [`batch`], [`rule`]: the messages of a transaction.
//! - [`blocking`]: chains of other programs that let nothing pass.
//! - [`conntrack`]: tracked connections.

pub(crate) mod batch;
pub(crate) mod blocking;
pub(crate) mod conntrack;
mod inventory;
pub(crate) mod nftables;
pub(crate) mod rule;
mod uapi;

/// The one table, of family `ip` (and `ip6` in networks that have IPv6), in every namespace that this crate manages.
const TABLE: &str = "swarmd";
