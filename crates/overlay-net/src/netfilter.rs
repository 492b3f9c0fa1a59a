//! Netfilter access for one namespace: nftables and connection tracking. This module only encodes
//! rules; the `rules` module defines them. See `docs/adr/0027-nftables-encoder.md` for why the
//! encoding is implemented here.
//!
//! - [`nftables`]: commits transactions to this crate's table and detects external changes.
//! - [`batch`], [`rule`]: transaction message encoding.
//! - [`objects`]: the transaction between two versions of some chains and sets.
//! - [`filter`]: reads and evaluates third-party tables.
//! - [`conntrack`]: connection tracking entries.
//! - [`events`]: notifications of new connections and of logged packets.

pub(crate) mod batch;
pub(crate) mod conntrack;
pub(crate) mod events;
pub(crate) mod filter;
mod inventory;
pub(crate) mod nftables;
pub(crate) mod objects;
pub(crate) mod rule;
mod uapi;

/// Name of the table in every managed namespace, in family `ip` and, for IPv6-enabled networks,
/// `ip6`.
pub(crate) const TABLE: &str = "swarmd";
/// Name of the table that filters packets from the boot of the host until [`TABLE`] exists.
pub(crate) const BOOT_TABLE: &str = "swarmd-boot";
/// Name of the table at both ends of a [`crate::gateway_link`].
const GATEWAY_LINK_TABLE: &str = "swarmd-gateway-link";
/// Name of the table that filters packets while [`TABLE`] is replaced.
const TEMPORARY_TABLE: &str = "swarmd-temporary";
