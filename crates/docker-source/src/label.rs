//! The labels that a migration puts on Docker's services.

/// Marks a service that a migration has created. Such a service belongs to no stack.
pub const ROLE: &str = "swarm.migration.role";
/// The [`ROLE`] of the service that receives relayed connections.
pub const ROLE_GATEWAY: &str = "gateway";
/// The [`ROLE`] of the temporary service from which secrets are read.
pub const ROLE_SECRETS: &str = "secrets";
/// Marks a service whose spec a migration has replaced.
pub const STATE: &str = "swarm.migration.state";
/// The constraint that `migrate undo` has added, so that a service finds its volumes.
pub const PIN: &str = "swarm.migration.pin";
