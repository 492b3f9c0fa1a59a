//! Authentication and authorization: node certificates, per-RPC access rules and cluster keys.

pub mod authorize;
pub mod ca;
pub mod cluster_keys;
pub(crate) mod hostname;
pub(crate) mod revoke;
pub(crate) mod root_rotation;
pub(crate) mod temporary_token;
pub(crate) mod tunnel_secret;
